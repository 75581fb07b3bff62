// Describes elements as values and updates the document in place to match.
// Data only ever becomes a text node or an attribute value, never markup.

/** @typedef {Record<string, string | number | boolean | null | undefined>} Attributes */
/** @typedef {{tag: string, attributes: Attributes, children: (View | string)[]}} View */
/** @typedef {View | string | false | null | undefined} Child */

const SVG = "http://www.w3.org/2000/svg";

/**
 * The view that each element was last updated to.
 * @type {WeakMap<Node, View>}
 */
const shown = new WeakMap();

/**
 * Describes an element. The attribute `key` identifies it among its siblings,
 * and a name that begins with `--` sets a CSS property.
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 * @returns {View}
 */
export function h(tag, attributes, ...children) {
	return { tag, attributes, children: present(children.flat()) };
}

/**
 * Updates the children of `parent`. Elements that remain are kept, and with
 * them the focus, the selected text and the scroll position.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, children) {
	updateChildren(parent, present(children));
}

/**
 * Returns the element of `index.html` that has the given id.
 * @param {string} id
 */
export function byId(id) {
	return /** @type {HTMLElement} */ (document.getElementById(id));
}

/** @param {Child[]} children */
function present(children) {
	return /** @type {(View | string)[]} */ (children.filter(Boolean));
}

/**
 * Returns a function that names each of a row of siblings. Those without a key,
 * or with the same key, are told apart by their order.
 */
function siblingNamer() {
	/** @type {Map<string, number>} */
	const counts = new Map();
	return (/** @type {View | string | undefined} */ view) => {
		const name = typeof view === "object" ? `${view.tag} ${view.attributes.key ?? ""}` : "";
		const count = counts.get(name) ?? 0;
		counts.set(name, count + 1);
		return `${count} ${name}`;
	};
}

/**
 * @param {Element} parent
 * @param {(View | string)[]} views
 */
function updateChildren(parent, views) {
	const nodes = matchChildren(parent, views);
	let next = parent.firstChild;
	nodes.forEach((node, index) => {
		update(node, views[index]);
		if (node === next) {
			next = next.nextSibling;
		} else if (node.contains(document.activeElement)) {
			// Moving an element takes its focus, so the others move instead.
			while (next && next !== node) {
				const passed = next;
				next = next.nextSibling;
				passed.remove();
			}
			next = node.nextSibling;
		} else {
			parent.insertBefore(node, next);
		}
	});
}

/**
 * Returns an existing or new node for each view, and removes the other children.
 * @param {Element} parent
 * @param {(View | string)[]} views
 * @returns {ChildNode[]}
 */
function matchChildren(parent, views) {
	const nodes = [];
	for (let node = parent.firstChild; node; node = node.nextSibling) nodes.push(node);
	if (nodes.length === views.length && nodes.every((node, index) => fits(node, views[index]))) {
		return nodes;
	}
	const [oldName, newName] = [siblingNamer(), siblingNamer()];
	const unused = new Map(nodes.map((node) => [oldName(shown.get(node)), node]));
	const matched = views.map((view) => {
		const name = newName(view);
		const node = unused.get(name);
		if (!node || !fits(node, view)) return create(parent, view);
		unused.delete(name);
		return node;
	});
	for (const node of unused.values()) node.remove();
	return matched;
}

/**
 * @param {Node} node
 * @param {View | string} view
 */
function fits(node, view) {
	if (typeof view === "string") return node.nodeType === Node.TEXT_NODE;
	const old = shown.get(node);
	return old?.tag === view.tag && old.attributes.key === view.attributes.key;
}

/**
 * @param {Element} parent
 * @param {View | string} view
 * @returns {ChildNode}
 */
function create(parent, view) {
	if (typeof view === "string") return document.createTextNode(view);
	if (view.tag === "svg" || parent.namespaceURI === SVG) return document.createElementNS(SVG, view.tag);
	return document.createElement(view.tag);
}

/**
 * @param {Node} node
 * @param {View | string} view
 */
function update(node, view) {
	if (typeof view === "string") {
		if (node.nodeValue !== view) node.nodeValue = view;
		return;
	}
	const element = /** @type {HTMLElement} */ (node);
	const old = shown.get(node)?.attributes ?? {};
	for (const name in old) {
		if (!(name in view.attributes)) setAttribute(element, name, null);
	}
	for (const name in view.attributes) {
		if (view.attributes[name] !== old[name]) setAttribute(element, name, view.attributes[name]);
	}
	shown.set(node, view);
	updateChildren(element, view.children);
}

/**
 * @param {HTMLElement} element
 * @param {string} name
 * @param {Attributes[string]} value
 */
function setAttribute(element, name, value) {
	if (name === "key") return;
	if (name.startsWith("--")) element.style.setProperty(name, String(value ?? ""));
	else if (value === false || value == null) element.removeAttribute(name);
	else element.setAttribute(name, String(value));
}
