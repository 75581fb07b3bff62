// Draws a small network: a card for each peer and an arrow for each flow.

import { h } from "./dom.js";
import { latency, nameOf, rate, shortId } from "./format.js";
import { CARD_LIMIT, layOut } from "./layout.js";
import { isSelected, route } from "./route.js";
import { peerName, roleNames, rolesOf, store } from "./store.js";
import { icon, keepingEnd, peerBadges, roleLabel, selects } from "./widgets.js";

/** @import { Box, Layout } from "./layout.js" */
/** @import { Peer, Role } from "./store.js" */

const MIN_WIDTH = 760;
const EDGE_LIMIT = 14;
const PARALLEL_LIMIT = 3;
const ROW_LIMIT = 4;

/** @type {{key: string, layout: Layout} | undefined} */
let cached;

/**
 * Returns the drawing, or null if the network is too large to be read in this form.
 * @param {number} width
 */
export function graph(width) {
	const { peers } = store;
	if (width < MIN_WIDTH || peers.length === 0 || peers.length > CARD_LIMIT) return null;
	const flows = drawnFlows();
	const pairs = flows.map(({ from, to }) => [from, to].sort().join());
	if (flows.length > EDGE_LIMIT) return null;
	if (pairs.some((pair) => pairs.filter((other) => other === pair).length > PARALLEL_LIMIT)) return null;

	// A card lists the roles that no arrow shows.
	const roles = peers.map((peer, index) =>
		rolesOf(peer.id).filter(({ id, role }) =>
			!flows.some(({ stream, from, to }) => stream.id === id && index === (role === "producer" ? from : to)),
		),
	);
	const heights = roles.map(({ length }) => 56 + (length && 12 + 24 * Math.min(length, ROW_LIMIT)));
	const edges = flows.map(({ stream, from, to }) => ({
		from,
		to,
		labelWidth: Math.min(Math.max(20 + 6.6 * nameOf(stream).length, 72), 160),
	}));
	const key = JSON.stringify([width, heights, edges]);
	if (cached?.key !== key) cached = { key, layout: layOut(width, heights, edges) };
	const { layout } = cached;

	const arrows = flows.map(({ key, isDim }, index) =>
		h(
			"g",
			{ key, class: isDim && "dim" },
			h("path", { d: layout.edges[index].path }),
			h("polygon", { points: layout.edges[index].arrow }),
		),
	);
	const labels = flows.map(({ key, isDim, stream, flow }, index) =>
		h(
			"a",
			{
				key,
				...selects("stream", stream.id),
				...position(layout.edges[index].label),
				class: isDim ? "flow dim" : "flow",
				title: `${nameOf(stream)}: ${peerName(flow.producer)} to ${peerName(flow.consumer)}`,
			},
			h("b", {}, nameOf(stream)),
			h("span", {}, rate(flow.rate)),
		),
	);
	return h(
		"div",
		{ key: "graph", class: "card graph", "--height": `${layout.height}px` },
		h("svg", { "aria-hidden": "true" }, arrows),
		peers.map((peer, index) => card(peer, roles[index], layout.cards[index])),
		labels,
	);
}

/** Returns the flows between two different peers of the catalog, in a fixed order. */
function drawnFlows() {
	const ids = store.peers.map((peer) => peer.id);
	return store.streams.flatMap((stream) =>
		stream.flows
			.map((flow) => ({
				key: stream.id + flow.producer + flow.consumer,
				stream,
				flow,
				from: ids.indexOf(flow.producer),
				to: ids.indexOf(flow.consumer),
				isDim: route.kind !== "" && ![stream.id, flow.producer, flow.consumer].includes(route.id),
			}))
			.filter(({ from, to }) => from >= 0 && to >= 0 && from !== to)
			.sort((a, b) => a.from - b.from || a.to - b.to),
	);
}

/**
 * Returns the attributes that place an element in a drawing.
 * @param {Box} box
 */
export function position({ x, y, width, height }) {
	return {
		"--x": `${Math.round(x - width / 2)}px`,
		"--y": `${Math.round(y - height / 2)}px`,
		"--width": `${Math.round(width)}px`,
		"--height": `${height}px`,
	};
}

/**
 * @param {Peer} peer
 * @param {Role[]} roles
 * @param {Box} box
 */
function card(peer, roles, box) {
	const leadersFirst = [...roles].sort((a, b) => Number(b.role === "leader") - Number(a.role === "leader"));
	const kept = leadersFirst.slice(0, roles.length > ROW_LIMIT ? ROW_LIMIT - 1 : ROW_LIMIT);
	const rows = roles
		.filter((role) => kept.includes(role))
		.map(({ kind, id, name, role }) =>
			h("li", { class: isSelected(kind, id) && "marked" }, icon(kind), h("b", {}, name), roleLabel(role)),
		);
	if (kept.length < roles.length) rows.push(h("li", { class: "muted" }, `and ${roles.length - kept.length} more`));
	const isDim = route.kind !== "" && route.kind !== "peer" && !rolesOf(peer.id).some(({ id }) => id === route.id);
	return h(
		"a",
		{
			key: peer.id,
			...selects("peer", peer.id),
			...position(box),
			class: `node${peer.is_local ? " local" : ""}${isDim ? " dim" : ""}`,
		},
		h("div", { class: "title" }, h("b", {}, keepingEnd(peerName(peer.id))), peerBadges(peer)),
		h(
			"div",
			{ class: "subtitle" },
			peer.roles.length > 0
				? h("b", {}, roleNames(peer))
				: h("code", {}, peer.labels.name ? shortId(peer.id) : peer.addresses[0]),
			peer.rtt_ms !== null && h("span", {}, latency(peer.rtt_ms)),
		),
		rows.length > 0 && h("ul", {}, rows),
	);
}
