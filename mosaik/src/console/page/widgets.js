// The parts that several views share: links, badges, tables and the list of events.

import { h } from "./dom.js";
import { UNKNOWN, clock, counted, integer, sum } from "./format.js";
import { isSelected, linkTo, route } from "./route.js";
import { eventKey, isBroken, peerName, store } from "./store.js";

/** @import { Child } from "./dom.js" */
/** @import { Kind } from "./route.js" */
/** @import { DeclaredRole, Group, LogEvent, Peer, RemoteFunction, Version } from "./store.js" */

/**
 * A column of a table. `style` holds CSS classes: `number` aligns right,
 * `wide` widens, and `extra`, `minor` and `spare` hide the column, in this order, as space runs out.
 * @template T
 * @typedef {{title: string, style?: string, cell: (item: T) => Child | Child[]}} Column
 */

const PAGE_SIZE = 100;

/**
 * The number of items shown of each list that the user has extended.
 * @type {Map<string, number>}
 */
const limits = new Map();

/**
 * Cuts a list to the length shown. Returns it with a button for more, if there is more.
 * @template T
 * @param {string} list
 * @param {T[]} items
 * @returns {[T[], Child]}
 */
export function paged(list, items, size = PAGE_SIZE) {
	const limit = limits.get(list) ?? size;
	const button = { key: "more", class: "more", "data-list": list, "data-limit": limit + PAGE_SIZE };
	return [
		items.slice(0, limit),
		items.length > limit && h("button", button, `Show more (${integer(limit)} of ${integer(items.length)})`),
	];
}

/**
 * Extends the list that a button from `paged` belongs to.
 * @param {HTMLElement} button
 */
export function showMore(button) {
	limits.set(button.dataset.list ?? "", Number(button.dataset.limit));
}

/**
 * Returns the attributes of a link that selects a subject.
 * @param {Kind} kind
 * @param {string} id
 */
export function selects(kind, id) {
	return { href: linkTo(kind, id), "aria-current": isSelected(kind, id) && "true" };
}

/**
 * @param {Kind} kind
 * @param {string} id
 * @param {string} name
 */
export function link(kind, id, name) {
	return h("a", { ...selects(kind, id), class: "name", title: name }, icon(kind), name);
}

/** @param {string} id */
export function peerLink(id) {
	return h("a", { ...selects("peer", id), title: peerName(id) }, peerName(id));
}

/** @param {Kind} kind */
export function icon(kind) {
	return h("i", { class: `icon ${kind}` });
}

/**
 * @param {string} text
 * @param {"" | "local" | "good" | "warning" | "bad" | "leader"} tone
 */
export function badge(text, tone = "") {
	return h("span", { class: `badge ${tone}` }, text);
}

/** @param {string} role */
export function roleLabel(role) {
	if (isBroken(role)) return badge(role, "bad");
	return role === "leader" ? badge(role, "leader") : h("span", { class: "muted" }, role);
}

/**
 * Returns the tone for a role: a warning if fewer nodes are ready than wanted, and bad if none is.
 * @param {DeclaredRole} role
 */
export function roleTone({ wanted, ready }) {
	if (ready.length === 0) return wanted > 0 ? "bad" : "";
	return ready.length < wanted ? "warning" : "good";
}

/** @param {Peer} peer */
export function peerBadges(peer) {
	return [
		peer.is_local && badge("this node", "local"),
		peer.labels.role === "observer" && badge("observer"),
		peer.problem !== null && badge(peer.is_silent ? "unreachable" : "no report", "bad"),
		peer.unready.length > 0 && badge("not ready", "warning"),
	];
}

/**
 * Returns true if a group accepts no commands, has failed on a node, or has a fault in its results.
 * @param {Group} group
 */
export function isDown({ status, results }) {
	return status === "offline" || status === "failed" || Object.values(results).some(({ problem }) => problem !== null);
}

/**
 * Returns a group's status, or a word for its results if they need attention.
 * @param {Group} group
 */
export function stateName(group) {
	const results = Object.values(group.results);
	if (group.status === "offline" && results.some(({ is_closed }) => is_closed)) return "closed";
	if (group.status !== "online") return group.status;
	if (isDown(group)) return "fault";
	return results.some(({ differs_at }) => differs_at !== null) ? "differs" : "online";
}

/** @param {Group} group */
export function groupState(group) {
	const name = stateName(group);
	return badge(name, isDown(group) ? "bad" : name === "online" ? "good" : name === "differs" ? "warning" : "");
}

/**
 * Says how many more failures a group tolerates.
 * @param {Group} group
 */
export function tolerance({ tolerated_failures: count, critical_domain: domain }) {
	if (count && domain) return badge(`${counted(count, "failure")}, but not the loss of ${domain}`, "warning");
	return count === null ? UNKNOWN : count === 0 ? badge("no failure", "warning") : counted(count, "failure");
}

/** @param {Version} version */
export function versionName({ number, types }) {
	return `${number} (${types})`;
}

/**
 * Shows the version in which a group works, and whether it waits to switch.
 * @param {Group} group
 */
export function groupVersion({ upgrade }) {
	return upgrade ? h("span", {}, versionName(upgrade.agreed), " ", upgrade.holds.length > 0 && badge("upgrading", "warning")) : UNKNOWN;
}

/**
 * Shows a number of calls that have gone wrong.
 * @param {number | null} count
 */
export function errorCount(count) {
	return count ? badge(integer(count), "bad") : integer(count);
}

/**
 * Adds up the errors of a function's handlers: those that it returned, or the calls without a response.
 * @param {RemoteFunction} remote
 * @param {"returned" | "failed"} kind
 */
export function errorsOf({ errors }, kind) {
	return errorCount(sum(errors.map((handler) => handler[kind])));
}

/** @param {Group} group */
export function groupLeader(group) {
	return group.leader ? peerLink(group.leader) : group.reported_by ? "none" : "unknown";
}

/** @param {string} text */
export function note(text) {
	return h("p", { class: "note" }, text);
}

/**
 * Says that a list is empty, or that the search has emptied it.
 * @param {string} subjects
 */
export function nothing(subjects) {
	return note(route.query ? `No ${subjects} match the search.` : `There are no ${subjects} yet.`);
}

/**
 * @template T
 * @param {string} name identifies the table, and labels it for screen readers
 * @param {T[]} items
 * @param {(item: T) => string} keyOf
 * @param {Column<T>[]} columns
 */
export function table(name, items, keyOf, columns, size = PAGE_SIZE) {
	const [rows, more] = paged(name, items, size);
	const titles = columns.map(({ title, style }) => h("th", { class: style, scope: "col" }, title));
	const row = (/** @type {T} */ item) =>
		h("tr", { key: keyOf(item) }, columns.map(({ style, cell }) => h("td", { class: style }, cell(item))));
	return h(
		"div",
		{ key: name, class: "table" },
		h("table", { "aria-label": name }, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, rows.map(row))),
		more,
	);
}

/**
 * Draws the latest rates of a stream, from zero to the highest of them.
 * @param {string} stream
 */
export function sparkline(stream) {
	const rates = store.history.get(stream) ?? [];
	const top = Math.max(...rates) || 1;
	const points = rates.map((rate, index) => `${index},${(19 - (rate / top) * 17).toFixed(1)}`).join(" ");
	const end = Math.max(rates.length - 1, 1);
	return h(
		"svg",
		{ class: "sparkline", viewBox: `0 0 ${end} 20`, preserveAspectRatio: "none", "aria-hidden": "true" },
		rates.length > 1 && [h("polygon", { points: `0,20 ${points} ${end},20` }), h("polyline", { points })],
	);
}

/** @param {LogEvent[]} events */
export function eventList(events) {
	const item = (/** @type {LogEvent} */ event) =>
		h(
			"li",
			{ key: eventKey(event), "data-kind": event.kind },
			h("time", { title: new Date(event.time_ms).toString() }, clock(event.time_ms)),
			h("span", { class: "kind" }, event.kind),
			h("span", { class: "text" }, event.text),
		);
	return h("ol", { class: "events" }, events.map(item));
}

/**
 * Splits a name so that it is cut before its end, where those of a role's nodes differ.
 * @param {string} name
 */
export function keepingEnd(name) {
	const letters = Array.from(new Intl.Segmenter().segment(name), (part) => part.segment);
	return [h("span", { class: "name-start" }, letters.slice(0, -3).join("")), h("span", { class: "name-end" }, letters.slice(-3).join(""))];
}
