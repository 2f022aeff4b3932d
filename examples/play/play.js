// Buttons post to the server, which sends the page again whenever it changes.

const slideTiming = { duration: 500, easing: "ease-in-out" };

// update copies the live regions that have changed, leaving the focus alone.
function update(html) {
	const page = new DOMParser().parseFromString(html, "text/html");
	for (const next of page.querySelectorAll("[data-live]")) {
		const current = document.getElementById(next.id);
		if (current.innerHTML !== next.innerHTML) {
			current.replaceChildren(...next.childNodes);
		}
	}
}

function locateItems() {
	return [...document.querySelectorAll(".item")].map((element) => ({
		element,
		name: element.textContent,
		region: element.closest("[data-live]"),
		rect: element.getBoundingClientRect(),
	}));
}

// slideItems animates each item from its previous location. An item can appear
// in several regions, so a location in the same region is preferred.
function slideItems(previous) {
	for (const to of locateItems()) {
		const candidates = previous.filter(({ name }) => name === to.name);
		const from = candidates.find(({ region }) => region === to.region) ?? candidates.at(-1);
		if (!from || from.element === to.element) {
			continue;
		}
		const offset = `${from.rect.x - to.rect.x}px ${from.rect.y - to.rect.y}px`;
		to.element.animate({ translate: [offset, "none"] }, slideTiming);
	}
}

addEventListener("submit", (event) => {
	event.preventDefault();
	const body = new URLSearchParams(new FormData(event.target));
	fetch(event.submitter.formAction, { method: "POST", body });
});

const events = new EventSource("/events");

events.onmessage = (event) => {
	const previous = locateItems();
	update(event.data);
	if (!matchMedia("(prefers-reduced-motion: reduce)").matches) {
		slideItems(previous);
	}
};

events.onerror = () => {
	document.getElementById("caption").textContent = "The program has stopped.";
};
