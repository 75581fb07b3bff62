// Draws a network of any size without crossing edges: a tile for each stream,
// group and function, with the peers that take part in it.

import { h } from "./dom.js";
import { counted, integer, largest, nameOf, rate, sum } from "./format.js";
import { isSelected, route } from "./route.js";
import { comparePeers, peerName, rolesOf, store } from "./store.js";
import { groupState, keepingEnd, link, selects, stateName } from "./widgets.js";

/** @import { Child } from "./dom.js" */
/** @import { Kind } from "./route.js" */
/** @import { Group, RemoteFunction, Stream } from "./store.js" */

/** The most peers that one side of a tile shows by name, and as squares. */
const NAME_LIMIT = 4;
const SQUARE_LIMIT = 56;

/**
 * Draws a peer as a chip with its name, or as a square. Squares are left out of
 * the tab order: the catalog and the side panel list the same peers.
 * @param {string} id
 * @param {"chip" | "square"} shape
 * @param {string} style
 */
export function peerMark(id, shape, style = "") {
	const peer = store.peersById.get(id);
	const state = peer?.is_local ? "this node" : peer?.problem ? "no report" : "";
	const notes = [...(peer?.roles ?? []), state, peer?.unready.length && "not ready"].filter(Boolean).join(", ");
	return h(
		"a",
		{
			key: id,
			...selects("peer", id),
			class: `${shape} ${style} ${peer?.is_local ? "local" : state && "bad"}`,
			title: peerName(id) + (notes && ` (${notes})`),
			tabindex: shape === "square" && -1,
		},
		shape === "chip" && keepingEnd(peerName(id)),
	);
}

/**
 * @param {string[]} peers
 * @param {string} style
 */
function side(peers, style = "") {
	if (peers.length === 0) return h("div", { class: "side" }, h("span", { class: "chip none" }, "none"));
	const sorted = [...peers].sort(comparePeers);
	if (peers.length <= NAME_LIMIT) return h("div", { class: "side" }, sorted.map((id) => peerMark(id, "chip", style)));
	const shown = sorted.filter((id, index) => index < SQUARE_LIMIT - 1 || index === peers.length - 1 || id === route.id);
	return h(
		"div",
		{ class: "side block" },
		shown.map((id) => peerMark(id, "square")),
		shown.length < peers.length && h("small", {}, `+${peers.length - shown.length}`),
	);
}

/**
 * Draws the edges that gather from one side of a tile and spread to the other.
 * @param {number} from the number of peers on the left
 * @param {number} to the number of peers on the right
 */
function fan(from, to) {
	// A row of chips is 26 px high, and a block of squares has one edge.
	const rows = (/** @type {number} */ peers) =>
		peers > NAME_LIMIT ? [0] : Array.from({ length: peers }, (_, row) => 26 * (row - (peers - 1) / 2));
	const path = [
		...rows(from).map((y) => `M0,${y}C16,${y} 12,0 28,0`),
		...rows(to).map((y) => `M28,0C42,0 36,${y} 50,${y}h5m-4,-3.5l4,3.5l-4,3.5`),
	];
	return h(
		"svg",
		{ class: "fan", viewBox: "0 -11 57 22", "aria-hidden": "true" },
		h("path", { d: path.join("") }),
		h("circle", { cx: 28, r: 3.5 }),
	);
}

/**
 * @param {Kind} kind
 * @param {Stream | Group | RemoteFunction} subject
 * @param {{figure: Child, from: string[], fromStyle?: string, to: string[], captions: string[]}} content
 */
function tile(kind, subject, { figure, from, fromStyle, to, captions }) {
	const hasSelectedPeer = route.kind === "peer" && rolesOf(route.id).some(({ id }) => id === subject.id);
	const isMarked = hasSelectedPeer || isSelected(kind, subject.id);
	const isDim = route.kind === "peer" && !isMarked;
	return h(
		"article",
		{ key: subject.id, class: `card tile ${kind}${isMarked ? " marked" : ""}${isDim ? " dim" : ""}` },
		h("header", {}, link(kind, subject.id, nameOf(subject)), h("span", { class: "figure" }, figure)),
		h("div", { class: "sides" }, side(from, fromStyle), fan(from.length, to.length), side(to)),
		h("footer", {}, captions.map((caption) => h("span", {}, caption))),
	);
}

/** @param {Stream} stream */
export function streamTile(stream) {
	return tile("stream", stream, {
		figure: rate(stream.rate),
		from: stream.producers.map(({ peer }) => peer),
		to: stream.consumers,
		captions: [counted(stream.producers.length, "producer"), counted(stream.consumers.length, "consumer")],
	});
}

/** @param {Group} group */
export function groupTile(group) {
	const lag = largest(group.members.map((member) => member.lag));
	return tile("group", group, {
		figure: stateName(group) === "online" ? group.kind : groupState(group),
		from: group.leader ? [group.leader] : [],
		fromStyle: "leader",
		to: group.members.map(({ peer }) => peer).filter((peer) => peer !== group.leader),
		captions: [
			group.reported_by ? `${group.leader ? "leader" : "no leader"}, term ${integer(group.term)}` : "no report",
			`${counted(group.members.length, "member")}, lag ${integer(lag)}`,
		],
	});
}

/** @param {RemoteFunction} remote */
export function functionTile(remote) {
	return tile("function", remote, {
		figure: rate(sum(remote.handlers.map((handler) => handler.rate))),
		from: remote.callers,
		to: remote.handlers.map(({ peer }) => peer),
		captions: [counted(remote.callers.length, "caller"), counted(remote.handlers.length, "handler")],
	});
}
