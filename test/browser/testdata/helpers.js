// Loaded into every page under test, before the page's own scripts.

// findVisualDefects describes whatever makes the page hard to read or to click.
function findVisualDefects() {
	return [...overflowDefects(), ...targetDefects(), ...contrastDefects()];
}

function describe(element) {
	return `<${element.localName}> "${element.textContent.trim().slice(0, 30)}"`;
}

function* overflowDefects() {
	const { scrollWidth, clientWidth } = document.documentElement;
	if (scrollWidth > clientWidth) {
		yield `the page scrolls horizontally by ${scrollWidth - clientWidth}px`;
	}
}

function* targetDefects() {
	const minWidth = 10;
	const minHeight = 16;
	const minSpacing = 24; // between the centers of stacked targets
	const centerY = (rect) => rect.top + rect.height / 2;

	const targets = [...document.querySelectorAll("a, button, label")];
	for (const [i, target] of targets.entries()) {
		const a = target.getBoundingClientRect();
		if (a.width < minWidth || a.height < minHeight) {
			yield `${describe(target)} is only ${a.width}×${a.height}px`;
		}
		if (a.left < 0 || a.right > innerWidth) {
			yield `${describe(target)} extends beyond the viewport`;
		}

		for (const other of targets.slice(i + 1)) {
			const b = other.getBoundingClientRect();
			const sameColumn = a.left < b.right && b.left < a.right;
			const sameRow = a.top < b.bottom && b.top < a.bottom;
			const crowded = Math.abs(centerY(a) - centerY(b)) < minSpacing;
			if (sameColumn && (sameRow || crowded)) {
				yield `${describe(target)} is too close to ${describe(other)}`;
			}
		}
	}
}

// contrastDefects applies the contrast ratios of WCAG 2, level AA.
function* contrastDefects() {
	const minForText = 4.5;
	const minForGraphics = 3;
	const isText = (node) => node.nodeType === Node.TEXT_NODE && node.data.trim() !== "";

	for (const element of document.body.querySelectorAll("*")) {
		if (!element.checkVisibility()) {
			continue;
		}
		if (element.matches("path")) {
			yield* checkContrast(element, getComputedStyle(element).fill, minForGraphics);
		} else if (element.matches("[placeholder]")) {
			yield* checkContrast(element, getComputedStyle(element, "::placeholder").color, minForText);
		} else if ([...element.childNodes].some(isText)) {
			yield* checkContrast(element, getComputedStyle(element).color, minForText);
		}
	}
}

function* checkContrast(element, color, minRatio) {
	const luminances = [luminance(color), luminance(backgroundOf(element))];
	const ratio = (Math.max(...luminances) + 0.05) / (Math.min(...luminances) + 0.05);
	if (ratio < minRatio) {
		yield `${describe(element)} has contrast ${ratio.toFixed(2)}, want at least ${minRatio}`;
	}
}

function backgroundOf(element) {
	const transparent = "rgba(0, 0, 0, 0)";
	const color = getComputedStyle(element).backgroundColor;
	return color === transparent ? backgroundOf(element.parentElement) : color;
}

// luminance returns the relative luminance of an opaque color.
function luminance(color) {
	const channels = color.match(/^rgb\((\d+), (\d+), (\d+)\)$/).slice(1);
	const [r, g, b] = channels
		.map((c) => c / 255)
		.map((c) => (c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4));
	return 0.2126 * r + 0.7152 * g + 0.0722 * b;
}

// findInjectedMarkup describes anything in the debug page that its template
// cannot have produced.
function findInjectedMarkup() {
	const templateElements = `html, head, meta, title, noscript, style, script, body,
		header, nav, main, section, footer, div, h1, h2, h3, p, ul, li, a, span, small,
		code, samp, bdi, form, label, input, button, table, thead, tbody, tr, th, td,
		figure, figcaption, svg, path`;
	const activeAttribute = /^(on.*|style|src|srcdoc|action)$/;
	const queryOnlyURL = /^\?[-\w.%+=&]*$/;
	const invisibleCharacter = /(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Cs}]/u;

	const defects = [];
	for (const element of document.querySelectorAll("*")) {
		if (!element.matches(templateElements) || element.matches("bdi *")) {
			defects.push(`unexpected element ${describe(element)}`);
		}
		for (const { name, value } of element.attributes) {
			if (activeAttribute.test(name) || (name === "href" && !queryOnlyURL.test(value))) {
				defects.push(`unexpected attribute ${name}="${value}"`);
			}
		}
	}
	if (document.scripts.length !== 1) {
		defects.push(`got ${document.scripts.length} scripts, want 1`);
	}
	if (invisibleCharacter.test(document.body.innerText)) {
		defects.push("the text contains an invisible character");
	}
	return defects;
}
