// The flow view: a box for each role, and an arrow for the data that passes from one to another.

import { h } from "./dom.js";
import { compareText, counted, integer, nameOf, rate, sum } from "./format.js";
import { position } from "./graph.js";
import { layOutLayers } from "./layers.js";
import { NO_ROLE, comparePeers, flowKey, shownRoles, store } from "./store.js";
import { peerMark } from "./tiles.js";
import { badge, roleTone, selects, table } from "./widgets.js";

/** @import { Child } from "./dom.js" */
/** @import { LayeredLayout } from "./layers.js" */
/** @import { Box } from "./layout.js" */
/** @import { DeclaredRole, RoleFlow } from "./store.js" */

/**
 * The nodes of one role, those that run the same several roles, or those without any.
 * @typedef {{name: string, roles: DeclaredRole[], nodes: string[], rows: number}} RoleBox
 */

/**
 * The kinds of flows, each with the kind of subject that it names.
 * @type {Map<string, "stream" | "group" | "function" | null>}
 */
const KINDS = new Map([
	["pipeline", null],
	["stream", "stream"],
	["client", "group"],
	["call", "function"],
	["reader", "group"],
	["outbox", "group"],
]);

/** The most nodes that a box lists, and the most flows from one box to another that get an arrow each. */
const ROW_LIMIT = 6;
const PARALLEL_LIMIT = 3;
/** The drawing shrinks at most to this scale. Beyond it, it runs from top to bottom, and then it scrolls. */
const MIN_ZOOM = 0.75;

/** @type {{key: string, layout: LayeredLayout} | undefined} */
let cached;

/**
 * @param {number} width in CSS pixels
 * @returns {Child[]}
 */
export function flowView(width) {
	const boxes = roleBoxes();
	const flows = orderedFlows(boxes);
	const list = table("Flows between roles", flows, flowKey, [
		{ title: "Flow", cell: (flow) => h("a", { ...target(flow), title: flow.name }, flow.name) },
		{ title: "Kind", style: "spare state muted", cell: (flow) => flow.kind },
		{ title: "From", cell: (flow) => flow.from },
		{ title: "To", cell: (flow) => flow.to },
		{ title: "Rate", style: "number", cell: (flow) => rate(flow.rate) },
	]);

	// The card's border takes two pixels.
	return [drawing(boxes, bundle(flows), width - 2), flows.length > 0 && h("div", { class: "card list" }, list)];
}

/** Returns the boxes in the order in which their roles are declared. */
function roleBoxes() {
	const ends = new Set(store.flows.flatMap(({ from, to }) => [from, to]));
	const roles = shownRoles();
	const mixed = [...ends].filter((end) => !roles.some(({ name }) => name === end)).sort(compareText).map(mixedBox);

	// A role needs no box of its own if no arrow ends there and other boxes hold all its nodes.
	const covered = new Set(mixed.flatMap(({ nodes }) => nodes));
	const single = roles
		.filter(({ name, nodes }) => ends.has(name) || nodes.length === 0 || nodes.some((id) => !covered.has(id)))
		.map((role) => ({ name: role.name, roles: [role], nodes: role.nodes, rows: Math.max(role.wanted, role.nodes.length) }));
	return [...single, ...mixed];
}

/**
 * Returns the box for an end of a flow that names several roles, or none.
 * @param {string} name
 * @returns {RoleBox}
 */
function mixedBox(name) {
	const names = name === NO_ROLE ? [] : name.split("+");
	const peers = store.peers.filter(({ roles }) => roles.length === names.length && roles.every((role) => names.includes(role)));
	const roles = store.roles.filter((role) => names.includes(role.name));
	return { name, roles, nodes: peers.map(({ id }) => id), rows: peers.length };
}

/**
 * Returns the flows in a fixed order. The last flow of a cycle points backwards in the drawing,
 * so outboxes come last, and before them the flows to a role that is declared earlier.
 * @param {RoleBox[]} boxes
 */
function orderedFlows(boxes) {
	const [kinds, names] = [[...KINDS.keys()], boxes.map(({ name }) => name)];
	/** @type {(flow: RoleFlow) => number} */
	const lateness = ({ from, to, kind }) => (kind === "outbox" ? 2 : Number(names.indexOf(to) < names.indexOf(from)));
	return [...store.flows].sort(
		(a, b) =>
			lateness(a) - lateness(b) ||
			kinds.indexOf(a.kind) - kinds.indexOf(b.kind) ||
			names.indexOf(a.from) - names.indexOf(b.from) ||
			names.indexOf(a.to) - names.indexOf(b.to) ||
			compareText(a.name, b.name),
	);
}

/**
 * Merges the flows of each kind wherever too many run from one box to another.
 * @param {RoleFlow[]} flows
 * @returns {RoleFlow[]}
 */
function bundle(flows) {
	return flows.flatMap((flow) => {
		const parallel = flows.filter(({ from, to }) => from === flow.from && to === flow.to);
		const alike = parallel.filter(({ kind }) => kind === flow.kind);
		if (parallel.length <= PARALLEL_LIMIT || alike.length === 1) return [flow];

		const merged = { ...flow, name: counted(alike.length, "flow"), rate: sum(alike.map(({ rate }) => rate)) };
		return flow === alike[0] ? [merged] : [];
	});
}

/**
 * Returns the attributes of a link to the subject of a flow, if the page knows it.
 * @param {RoleFlow} flow
 */
function target({ kind, name }) {
	if (store.pipelines.some((pipeline) => kind === "pipeline" && pipeline.name === name)) return searches("pipelines", name);

	const subjectKind = KINDS.get(kind);
	const subject = subjectKind && store[`${subjectKind}s`].find((subject) => nameOf(subject) === name);
	return subject ? selects(subjectKind, subject.id) : {};
}

/** @type {(view: string, words: string) => {href: string}} */
const searches = (view, words) => ({ href: `#${view}?${new URLSearchParams({ q: words })}` });

/**
 * @param {RoleBox[]} boxes
 * @param {RoleFlow[]} flows
 * @param {number} width
 */
function drawing(boxes, flows, width) {
	const layout = layOut(boxes, flows, width);
	const arrows = flows.map((flow, index) =>
		h(
			"g",
			{ key: flowKey(flow), "data-flow": flow.kind, class: flow.is_gone && "dim" },
			h("path", { d: layout.edges[index].path }),
			h("polygon", { points: layout.edges[index].arrow }),
		),
	);
	const labels = flows.map((flow, index) =>
		h(
			"a",
			{
				key: flowKey(flow),
				...target(flow),
				...position(layout.edges[index].label),
				"data-flow": flow.kind,
				class: flow.is_gone ? "flow dim" : "flow",
				title: `${flow.name}: ${flow.from} to ${flow.to}`,
			},
			h("b", {}, flow.name),
			h("span", {}, h("small", {}, flow.kind), " ", rate(flow.rate)),
		),
	);

	const zoom = Math.min(Math.max(Math.floor((100 * width) / layout.width) / 100, MIN_ZOOM), 1);
	return h(
		"div",
		{ key: "drawing", class: "card canvas" },
		h(
			"div",
			{ class: "graph", "--width": `${layout.width}px`, "--height": `${layout.height}px`, "--zoom": zoom },
			h("svg", { "aria-hidden": "true" }, arrows),
			boxes.map((box, index) => card(box, layout.boxes[index])),
			labels,
		),
	);
}

/**
 * @param {RoleBox[]} boxes
 * @param {RoleFlow[]} flows
 * @param {number} width
 */
function layOut(boxes, flows, width) {
	const names = boxes.map(({ name }) => name);
	const sizes = boxes.map((box) => ({
		width: Math.min(Math.max(120, 24 + 9 * box.name.length, ...box.roles.map((role) => 36 + 7 * readyText(role, box).length)), 240),
		height: 42 + 22 * box.roles.length + 26 * Math.min(box.rows, ROW_LIMIT),
	}));
	const edges = flows.map(({ from, to, name }) => ({
		from: names.indexOf(from),
		to: names.indexOf(to),
		label: { width: Math.min(Math.max(14 + 7 * name.length, 98), 160), height: 40 },
	}));

	const key = JSON.stringify([width, sizes, edges]);
	if (cached?.key !== key) {
		const wide = layOutLayers(sizes, edges, width, false);
		const tall = wide.width * MIN_ZOOM > width && layOutLayers(sizes, edges, 0, true);
		cached = { key, layout: tall && tall.width < wide.width ? tall : wide };
	}
	return cached.layout;
}

/**
 * @param {RoleBox} box
 * @param {Box} bounds
 */
function card(box, bounds) {
	const tones = box.roles.map(roleTone);
	const tone = ["bad", "warning"].find((tone) => tones.some((other) => other === tone)) ?? "";
	return h(
		"section",
		{ key: box.name, ...position(bounds), class: `node role ${tone}`, "aria-label": box.name },
		h("b", { title: box.name }, box.name),
		box.roles.map((role) => badge(readyText(role, box), roleTone(role))),
		h("div", { class: "side" }, nodeRows(box)),
	);
}

/**
 * Says how many nodes of a role are ready. It names the role if the box has several.
 * @param {DeclaredRole} role
 * @param {RoleBox} box
 */
function readyText({ name, wanted, ready }, box) {
	const count = wanted > 0 ? `${integer(ready.length)} of ${integer(wanted)}` : integer(ready.length);
	return box.roles.length > 1 ? `${name}: ${count} ready` : `${count} ready`;
}

/**
 * Lists a box's nodes, and a gap for each that is missing. A list that is cut keeps those that are not ready.
 * @param {RoleBox} box
 */
function nodeRows({ name, roles, nodes, rows }) {
	const isReady = (/** @type {string} */ id) => roles.every(({ ready }) => ready.includes(id));
	const chip = (/** @type {string} */ id) => peerMark(id, "chip", isReady(id) ? "" : "unready");
	const sorted = [...nodes].sort(comparePeers);
	if (nodes.length <= ROW_LIMIT) {
		const gaps = Array.from({ length: Math.min(rows, ROW_LIMIT) - nodes.length }, () => h("span", { class: "chip none" }, "missing"));
		return [...sorted.map(chip), ...gaps];
	}

	const kept = sorted.sort((a, b) => Number(isReady(a)) - Number(isReady(b))).slice(0, ROW_LIMIT - 1);
	const more = `${integer(nodes.length - kept.length)} more`;
	return [...kept.map(chip), h("a", { ...searches("catalog", name.replaceAll("+", " ")), class: "chip none" }, more)];
}
