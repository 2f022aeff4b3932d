// Keeps the page current by fetching it again and replacing the report. All
// rendering happens on the server.

const refreshDelayMs = 700;
const requestTimeoutMs = 10_000;

let lastUpdate = new Date();

function currentReport() {
	return document.getElementById("report");
}

function setNotice(text) {
	// Screen readers announce every assignment, even of the same text.
	const notice = document.getElementById("notice");
	if (notice.textContent !== text) {
		notice.textContent = text;
	}
}

function hasSelection() {
	const selection = getSelection();
	return !selection.isCollapsed && currentReport().contains(selection.anchorNode);
}

async function fetchPage() {
	const response = await fetch(location.href, { signal: AbortSignal.timeout(requestTimeoutMs) });
	const page = new DOMParser().parseFromString(await response.text(), "text/html");
	if (!page.getElementById("report")) {
		throw new Error("the response has no report"); // a proxy's error page, perhaps
	}
	return page;
}

function show(page) {
	const focused = document.activeElement;
	currentReport().replaceWith(page.getElementById("report"));
	document.title = page.title;
	lastUpdate = new Date();

	if (!focused.isConnected) {
		document.getElementById(focused.id)?.focus({ preventScroll: true });
	}
}

async function refresh() {
	let page;
	try {
		page = await fetchPage();
	} catch {
		setNotice(`The server is not responding. Last updated at ${lastUpdate.toLocaleTimeString()}.`);
		return;
	}

	if (hasSelection()) {
		setNotice("Not refreshing while text is selected.");
		return;
	}
	show(page);
	setNotice("");
}

async function poll() {
	const began = performance.now();
	if (!document.hidden) {
		await refresh();
	}

	// A huge queue is slow to scan, so leave the server idle most of the time.
	const elapsedMs = performance.now() - began;
	setTimeout(poll, Math.max(refreshDelayMs, 5 * elapsedMs));
}

setTimeout(poll, refreshDelayMs);
