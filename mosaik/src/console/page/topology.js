// The topology view, and the summary that stands beside it and the flow view while nothing is selected.

import { h } from "./dom.js";
import { bytesRate, compareText, integer, rate, sum } from "./format.js";
import { graph } from "./graph.js";
import { route } from "./route.js";
import { roleNames, rolesOf, shownRoles, store } from "./store.js";
import { functionTile, groupTile, peerMark, streamTile } from "./tiles.js";
import { eventList, isDown, note, paged, roleTone } from "./widgets.js";

/** @import { Child } from "./dom.js" */
/** @import { Peer } from "./store.js" */

const TILE_WIDTH = 290;
const TILE_ROWS = 2;
const RECENT_EVENTS = 8;

/**
 * @param {number} width in CSS pixels
 * @returns {Child[]}
 */
export function topologyView(width) {
	const drawing = graph(width);
	const size = Math.max(6, TILE_ROWS * Math.floor(width / TILE_WIDTH));
	// A service's shards have their own view, and a tile only while they are down.
	const groups = store.groups.filter((group) => !group.sharded_service || isDown(group)).map((group) => ({
		id: group.id,
		weight: isDown(group) ? Number.MAX_SAFE_INTEGER : group.members.length,
		draw: () => groupTile(group),
	}));
	const functions = store.functions.map((remote) => ({
		id: remote.id,
		weight: remote.handlers.length + remote.callers.length,
		draw: () => functionTile(remote),
	}));
	if (drawing) return [drawing, tiles("Groups and functions", [...groups, ...functions], size)];
	const streams = store.streams.map((stream) => ({
		id: stream.id,
		weight: stream.producers.length + stream.consumers.length,
		draw: () => streamTile(stream),
	}));
	return [mosaic(width), tiles("Streams", streams, size), tiles("Groups", groups, size), tiles("Functions", functions, size)];
}

/**
 * Draws every peer, by name while the names fit in a few rows, and under its roles if the network has any.
 * @param {number} width
 */
function mosaic(width) {
	const shape = store.peers.length <= Math.max(12, width / 16) ? "chip" : "square";
	const hasHub = route.kind !== "" && route.kind !== "peer";
	const mark = (/** @type {Peer} */ { id }) =>
		peerMark(id, shape, hasHub && rolesOf(id).some((role) => role.id === route.id) ? "marked" : "");
	const marks = [...new Set(store.peers.map(roleNames))].sort(compareText).flatMap((name) => [
		store.roles.length > 0 && h("h3", { key: name }, name),
		...store.peers.filter((peer) => roleNames(peer) === name).map(mark),
	]);
	/** @type {(style: string, text: string) => Child} */
	const key = (style, text) => h("span", {}, h("i", { class: `square ${style}` }), text);
	return h(
		"section",
		{ key: "peers" },
		h(
			"h2",
			{},
			"Peers",
			h("span", { class: "legend" }, hasHub && key("marked", "takes part"), key("local", "this node"), key("bad", "no report")),
		),
		h("div", { class: `card mosaic ${shape}s` }, marks),
	);
}

/**
 * Draws a section of tiles. If there are too many, it keeps those of the selection and
 * those with the greatest weight: the offline groups, then whatever has the most peers.
 * @param {string} title
 * @param {{id: string, weight: number, draw: () => Child}[]} all
 * @param {number} size the number of tiles shown at first
 */
function tiles(title, all, size) {
	const [heaviest, more] = paged(title, [...all].sort((a, b) => b.weight - a.weight), size);
	const kept = new Set([route.id, ...[...heaviest, ...rolesOf(route.id)].map(({ id }) => id)]);
	const shown = all.filter(({ id }) => kept.has(id)).map(({ draw }) => draw());
	return shown.length > 0 && h("section", { key: title }, h("h2", {}, title), h("div", { class: "tiles" }, shown), more);
}

/** @returns {Child[]} */
export function summary() {
	const { peers, streams, groups, log } = store;
	const reporting = peers.filter((peer) => peer.has_reported).length;
	const online = groups.filter((group) => group.status === "online").length;
	/** @type {(name: string, value: string, isBad?: boolean) => Child} */
	const figure = (name, value, isBad) => h("div", {}, h("dt", {}, name), h("dd", { class: isBad && "bad" }, value));
	const short = shownRoles().filter(({ wanted, ready }) => ready.length < wanted);
	return [
		...short.map((role) =>
			h(
				"p",
				{ key: role.name, class: roleTone(role) === "bad" ? "problem" : "caution" },
				`Role ${role.name}: ${integer(role.ready.length)} of ${integer(role.wanted)} ready`,
			),
		),
		h(
			"dl",
			{ key: "figures", class: "figures" },
			figure("Nodes reporting", `${integer(reporting)} of ${integer(peers.length)}`, peers.some((peer) => peer.problem !== null)),
			figure("Groups online", `${integer(online)} of ${integer(groups.length)}`, groups.some(isDown)),
			figure("Items", rate(sum(streams.map((stream) => stream.rate)))),
			figure("Stream traffic", bytesRate(sum(streams.flatMap(({ flows }) => flows.map((flow) => flow.bytes_rate))))),
		),
		h(
			"section",
			{ key: "events" },
			h("h3", {}, "Recent events"),
			log.length > 0 ? eventList(log.slice(-RECENT_EVENTS).reverse()) : note("There are no events yet."),
		),
	];
}
