// Places boxes in layers along their edges, with a layer for the edges' labels between each two.
// The result depends on the arguments alone, so it stays the same while only rates change.

import { arrowhead } from "./layout.js";

/** @import { Box, Point } from "./layout.js" */

/**
 * @typedef {{width: number, height: number}} Size
 * @typedef {{from: number, to: number, label: Size}} LabelledEdge the ends are indexes of boxes
 * @typedef {Size & {boxes: Box[], edges: {path: string, arrow: string, label: Box}[]}} LayeredLayout
 * @typedef {Box & {layer: number, links: Link[]}} Slot a box, a label, or a point that an edge passes
 * @typedef {{other: Slot, weight: number, offset: number}} Link `offset` is from the middle of the slot's side
 * @typedef {{slots: Slot[], label: Slot, links: [Link, Link][]}} Route an edge, from its source to its target
 */

const MARGIN = 20;
/** The least and the greatest distance between two layers. */
const MIN_GAP = 24;
const MAX_GAP = 56;
/** The distance between the slots of a layer, and between the edges at a box's side. */
const SLOT_GAP = 14;
const PORT_GAP = 12;
const SWEEPS = 24;

/**
 * Lays out from left to right, or from top to bottom.
 * @param {Size[]} sizes of the boxes
 * @param {LabelledEdge[]} edges of a cycle, the one that comes last points backwards
 * @param {number} space the length along the flow that the layout should fill
 * @param {boolean} isVertical
 * @returns {LayeredLayout}
 */
export function layOutLayers(sizes, edges, space, isVertical) {
	// The steps below work from left to right, so a vertical layout swaps the axes before and after them.
	/** @type {(size: Size) => Size} */
	const turnSize = ({ width, height }) => (isVertical ? { width: height, height: width } : { width, height });
	/** @type {(point: Point) => Point} */
	const turnPoint = ({ x, y }) => (isVertical ? { x: y, y: x } : { x, y });
	/** @type {(box: Box) => Box} */
	const turnBox = (box) => ({ ...turnPoint(box), ...turnSize(box) });

	const boxes = rank(sizes.length, edges).map((column, index) => slot(2 * column, turnSize(sizes[index])));
	const routes = edges.map(({ from, to, label }) => route(boxes[from], boxes[to], turnSize(label)));
	const slots = [...new Set([...boxes, ...routes.flatMap(({ slots }) => slots)])];
	const count = Math.max(...slots.map(({ layer }) => layer)) + 1;
	const layers = Array.from({ length: count }, (_, index) => slots.filter(({ layer }) => layer === index));

	const size = { width: placeAlong(layers, space), height: placeAcross(layers) };
	boxes.forEach(placePorts);
	return {
		...turnSize(size),
		boxes: boxes.map(turnBox),
		edges: routes.map((route) => {
			const curves = trace(route).map((curve) => curve.map(turnPoint));
			// The line ends where its arrowhead begins.
			const [start, ...rest] = curves.slice(0, -1).flat().map(({ x, y }) => `${x.toFixed(1)},${y.toFixed(1)}`);
			return { path: `M${start}C${rest.join(" ")}`, arrow: arrowhead(curves.flat()), label: turnBox(route.label) };
		}),
	};
}

/** @type {(layer: number, size?: Size) => Slot} */
const slot = (layer, size = { width: 0, height: 0 }) => ({ ...size, x: 0, y: 0, layer, links: [] });

/**
 * Returns the column of each box: the length of the longest path that leads to it.
 * @param {number} count
 * @param {LabelledEdge[]} edges
 */
function rank(count, edges) {
	const ancestors = Array.from({ length: count }, (_, box) => new Set([box]));
	for (const { from, to } of edges) {
		// An edge that would close a cycle has no say.
		if (ancestors[from].has(to)) continue;
		for (const set of ancestors.filter((set) => set.has(to))) ancestors[from].forEach((box) => set.add(box));
	}

	// A box has more ancestors than each of its ancestors, so theirs are ranked before it.
	const columns = ancestors.map(() => 0);
	for (const box of [...columns.keys()].sort((a, b) => ancestors[a].size - ancestors[b].size)) {
		columns[box] = Math.max(...[...ancestors[box]].map((other) => (other === box ? 0 : columns[other] + 1)));
	}
	return columns;
}

/**
 * Gives an edge a slot in each layer between its ends. A loop turns in the layer after its box.
 * @param {Slot} source
 * @param {Slot} target
 * @param {Size} labelSize
 * @returns {Route}
 */
function route(source, target, labelSize) {
	const step = Math.sign(target.layer - source.layer) || 1;
	const count = Math.max(1, Math.abs(target.layer - source.layer) - 1);
	const middle = (count - 1) / 2;
	const between = Array.from({ length: count }, (_, at) =>
		slot(source.layer + step * (at + 1), at === middle ? labelSize : undefined),
	);

	// Short edges keep their boxes in line. Long ones give way, and bend near their ends.
	const slots = [source, ...between, target];
	const links = slots.slice(1).map((after, at) => {
		const weight = count === 1 && source !== target ? 1 : at === 0 || at === count ? 1e-6 : 1e-3;
		/** @type {[Link, Link]} */
		const pair = [{ other: after, weight, offset: 0 }, { other: slots[at], weight, offset: 0 }];
		slots[at].links.push(pair[0]);
		after.links.push(pair[1]);
		return pair;
	});
	return { slots, label: between[middle], links };
}

/**
 * Sets each slot's x, and returns the width of the layout.
 * @param {Slot[][]} layers
 * @param {number} space
 */
function placeAlong(layers, space) {
	const widths = layers.map((layer) => Math.max(0, ...layer.map(({ width }) => width)));
	const free = widths.reduce((rest, width) => rest - width, space - 2 * MARGIN);
	const gap = Math.min(Math.max(Math.floor(free / layers.length), MIN_GAP), MAX_GAP);

	let left = MARGIN;
	for (const [index, layer] of layers.entries()) {
		for (const slot of layer) slot.x = left + widths[index] / 2;
		left += widths[index] + gap;
	}
	return left - gap + MARGIN;
}

/**
 * Sets each slot's y near those of the slots that it is linked to, and returns the height of the layout.
 * @param {Slot[][]} layers
 */
function placeAcross(layers) {
	// The first sweeps look to one side only and order the layers, so that edges rarely cross.
	for (const side of [-1, 1, -1, ...Array(SWEEPS).fill(0)]) {
		for (const layer of side > 0 ? [...layers].reverse() : layers) {
			const wishes = layer.map((slot) => ({ slot, size: slot.height + SLOT_GAP, ...pull(slot, side) }));
			if (side !== 0) wishes.sort((a, b) => Math.round(a.y - b.y));
			spread(wishes).forEach((y, index) => (layer[index] = Object.assign(wishes[index].slot, { y })));
		}
	}

	const slots = layers.flat();
	const top = Math.min(...slots.map(({ y, height }) => y - height / 2));
	for (const slot of slots) slot.y = Math.round(slot.y - top + MARGIN);
	return Math.max(...slots.map(({ y, height }) => y + height / 2)) + MARGIN;
}

/**
 * Returns the y to which a slot's links pull it, and their total weight.
 * @param {Slot} slot
 * @param {number} side -1 for the links to the left, 1 for those to the right, and 0 for all
 */
function pull(slot, side) {
	// The slot's own position decides only if it has no such links.
	let [moment, total] = [slot.y * 1e-9, 1e-9];
	for (const { other, weight } of slot.links) {
		if (other.layer === slot.layer - side) continue;
		moment += other.y * weight;
		total += weight;
	}
	return { y: moment / total, weight: total };
}

/**
 * Returns positions that keep the given order, do not overlap, and are as near as possible to those wished.
 * @param {{y: number, size: number, weight: number}[]} wishes
 */
function spread(wishes) {
	// Items that touch form a run, which moves as one. `shift` is its distance from a tight packing.
	/** @type {{shift: number, weight: number, packed: number[]}[]} */
	const runs = [];
	let end = 0;
	for (const { y, size, weight } of wishes) {
		let run = { shift: y - end - size / 2, weight, packed: [end + size / 2] };
		end += size;
		for (let last = runs.at(-1); last && last.shift > run.shift; last = runs.at(-1)) {
			const total = last.weight + run.weight;
			const shift = (last.shift * last.weight + run.shift * run.weight) / total;
			run = { shift, weight: total, packed: [...last.packed, ...run.packed] };
			runs.pop();
		}
		runs.push(run);
	}
	return runs.flatMap(({ shift, packed }) => packed.map((y) => y + shift));
}

/**
 * Gives each edge of a box its own point on the box's side.
 * @param {Slot} box
 */
function placePorts(box) {
	const reach = box.height / 2 - PORT_GAP;
	for (const layer of [box.layer - 1, box.layer + 1]) {
		const links = box.links.filter(({ other }) => other.layer === layer).sort((a, b) => a.other.y - b.other.y);
		const size = Math.min(PORT_GAP, (2 * reach) / links.length);
		const offsets = spread(links.map(({ other }) => ({ y: other.y - box.y, size, weight: 1 })));
		for (const [index, link] of links.entries()) {
			link.offset = Math.min(Math.max(offsets[index], size * index - reach), reach - size * (links.length - 1 - index));
		}
	}
}

/**
 * Returns an edge's first point, and then the three further points of each of its cubic curves.
 * @param {Route} route
 * @returns {Point[][]}
 */
function trace({ slots, links }) {
	const isLoop = slots[0] === slots.at(-1);
	return links.flatMap(([out, back], at) => {
		const [before, after] = [slots[at], slots[at + 1]];
		const step = after.layer - before.layer;
		const turn = isLoop ? (-step * PORT_GAP) / 2 : 0;
		const start = { x: before.x + (step * before.width) / 2, y: before.y + out.offset + (at === 0 ? 0 : turn) };
		const end = { x: after.x - (step * after.width) / 2, y: after.y + back.offset + (at === 0 ? turn : 0) };

		// The last stretch is straight, to carry the arrowhead.
		const bent = { x: end.x - (at === links.length - 1 ? step * 10 : 0), y: end.y };
		const x = (start.x + bent.x) / 2;
		return [at === 0 ? [start] : [start, start, start], [{ x, y: start.y }, { x, y: end.y }, bent], [bent, bent, end]];
	});
}
