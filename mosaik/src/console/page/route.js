// Keeps the view, the selection and the search in the URL: `#view/kind/id?q=words`.

/** @typedef {"peer" | "stream" | "group" | "function"} Kind */

const KINDS = ["peer", "stream", "group", "function"];

/** The current route. `kind` and `id` are empty while nothing is selected. */
export const route = { view: "", kind: /** @type {Kind | ""} */ (""), id: "", query: "" };

/**
 * Reads the route from the URL. An unknown view becomes the first of `views`.
 * @param {string[]} views
 */
export function readRoute(views) {
	const [path, search] = location.hash.slice(1).split("?");
	const [view, kind, id = ""] = path.split("/");
	const hasSelection = KINDS.includes(kind) && /^[0-9a-f]{64}$/.test(id);
	route.view = views.includes(view) ? view : views[0];
	route.kind = hasSelection ? /** @type {Kind} */ (kind) : "";
	route.id = hasSelection ? id : "";
	route.query = new URLSearchParams(search).get("q") ?? "";
}

/**
 * Returns the link that selects a subject in the current view, or nothing if `kind` is empty.
 * @param {Kind | ""} kind
 * @param {string} id
 */
export function linkTo(kind = "", id = "") {
	const search = route.query && `?${new URLSearchParams({ q: route.query })}`;
	return `#${route.view}${kind && `/${kind}/${id}`}${search}`;
}

/**
 * Changes the search without adding to the browser's history.
 * @param {string} query
 */
export function setQuery(query) {
	route.query = query;
	history.replaceState(null, "", linkTo(route.kind, route.id));
}

/**
 * @param {Kind} kind
 * @param {string} id
 */
export function isSelected(kind, id) {
	return route.kind === kind && route.id === id;
}

/**
 * Keeps the items whose texts hold every word of the search.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => string[]} textsOf
 */
export function search(items, textsOf) {
	const words = route.query.toLowerCase().split(/\s+/).filter(Boolean);
	if (words.length === 0) return items;
	return items.filter((item) => {
		const text = textsOf(item).join(" ").toLowerCase();
		return words.every((word) => text.includes(word));
	});
}
