// Places the cards of a small network on a ring, and the flows' edges and labels between them.
// The result depends on the arguments alone, so it stays the same while only rates change.

/**
 * @typedef {{x: number, y: number}} Point
 * @typedef {Point & {width: number, height: number}} Box a rectangle, by its centre
 * @typedef {{from: number, to: number, labelWidth: number}} Edge the ends are indexes of cards
 * @typedef {{height: number, cards: Box[], edges: {path: string, arrow: string, label: Box}[]}} Layout
 */

const CARD_WIDTH = 204;
const LABEL_HEIGHT = 38;
const MARGIN = 24;

/** The corners of the ring for each number of cards, as x and y from 0 to 1. */
const RINGS = [
	[],
	[[0.5, 0]],
	[[0.08, 0], [0.92, 0]],
	[[0.04, 0], [0.96, 0], [0.5, 1]],
	[[0.06, 0], [0.94, 0], [0.94, 1], [0.06, 1]],
	[[0, 0.34], [0.5, 0], [1, 0.34], [0.8, 1], [0.2, 1]],
	[[0, 0.5], [0.22, 0], [0.78, 0], [1, 0.5], [0.78, 1], [0.22, 1]],
];

/** The most cards that a layout holds. */
export const CARD_LIMIT = RINGS.length - 1;

/**
 * @param {number} width
 * @param {number[]} heights of the cards
 * @param {Edge[]} edges
 * @returns {Layout}
 */
export function layOut(width, heights, edges) {
	const tallest = Math.max(...heights);
	const rise = (tallest + 104) * [0, 0, 0, 1, 1.15, 1.55, 2][heights.length];
	const top = MARGIN + Math.max(tallest, 32 * edges.length * Number(rise === 0)) / 2;
	const corners = RINGS[heights.length].map(([x, y]) => ({
		x: Math.round(MARGIN + CARD_WIDTH / 2 + x * (width - CARD_WIDTH - 2 * MARGIN)),
		y: Math.round(top + y * rise),
	}));
	const cards = bestOrder(corners, edges).map((at, index) => ({ ...at, width: CARD_WIDTH, height: heights[index] }));
	const curves = edges.map((edge) => curve(edge, edges, cards));
	const arrowheads = curves.map((points) => ({ ...points[points.length - 2], width: 8, height: 8 }));
	const taken = [...cards, ...arrowheads];
	return {
		height: 2 * top + rise,
		cards,
		edges: curves.map((points, index) => {
			const label = placeLabel(points, edges[index].labelWidth, taken, curves);
			taken.push(label);
			return { path: `M${points.slice(0, -1).map(text).join("L")}`, arrow: arrowhead(points), label };
		}),
	};
}

/** @param {Point} point */
const text = ({ x, y }) => `${x.toFixed(1)},${y.toFixed(1)}`;

/**
 * @template T
 * @param {T[]} items
 * @returns {T[][]}
 */
function permutations(items) {
	if (items.length < 2) return [items];
	return items.flatMap((item) => permutations(items.filter((other) => other !== item)).map((rest) => [item, ...rest]));
}

/**
 * Gives each card a corner so that edges rarely cross, have space for their labels,
 * are short, and point right or down.
 * @param {Point[]} corners
 * @param {Edge[]} edges
 */
function bestOrder(corners, edges) {
	/** @type {(a: Point, b: Point, c: Point) => number} */
	const side = (a, b, c) => (b.x - a.x) * (c.y - a.y) - (b.y - a.y) * (c.x - a.x);
	let best = { order: corners, cost: Infinity };
	for (const order of permutations(corners)) {
		const lines = edges.map(({ from, to }) => [order[from], order[to]]);
		let cost = 0;
		for (const [index, [a, b]] of lines.entries()) {
			const isTight = Math.abs(b.x - a.x) < CARD_WIDTH + edges[index].labelWidth + 40 && Math.abs(b.y - a.y) < 170;
			if (isTight) cost += 250;
			cost += Math.hypot(b.x - a.x, b.y - a.y) - (b.x - a.x) / 3 - (b.y - a.y) / 6;
			for (const [c, d] of lines) {
				if (side(a, b, c) * side(a, b, d) < 0 && side(c, d, a) * side(c, d, b) < 0) cost += 300;
			}
		}
		if (cost < best.cost - 1) best = { order, cost };
	}
	return best.order;
}

/**
 * Returns the area that two boxes share if each keeps `gap` clear around it.
 * @param {Box} a
 * @param {Box} b
 * @param {number} gap
 */
function overlap(a, b, gap) {
	const across = (a.width + b.width) / 2 + gap - Math.abs(a.x - b.x);
	const down = (a.height + b.height) / 2 + gap - Math.abs(a.y - b.y);
	return Math.max(0, across) * Math.max(0, down);
}

/** @type {(box: Box, point: Point) => boolean} */
const covers = (box, point) => overlap(box, { ...point, width: 0, height: 0 }, 4) > 0;

/**
 * Returns points along an edge, from the border of one card to that of the other.
 * Edges between the same two cards bend away from each other.
 * @param {Edge} edge
 * @param {Edge[]} edges
 * @param {Box[]} cards
 */
function curve(edge, edges, cards) {
	const [a, b] = [cards[edge.from], cards[edge.to]];
	const ends = [edge.from, edge.to];
	const parallel = edges.filter(({ from, to }) => ends.includes(from) && ends.includes(to));
	const length = Math.hypot(b.x - a.x, b.y - a.y);
	const normal = { x: (a.y - b.y) / length, y: (b.x - a.x) / length };
	const spacing = Math.max(52, Math.abs(normal.x) * 130);
	const bend = (parallel.indexOf(edge) - (parallel.length - 1) / 2) * spacing * Math.sign(edge.to - edge.from);
	const steps = Math.ceil(length / 4);
	return Array.from({ length: steps + 1 }, (_, step) => {
		const t = step / steps;
		const offset = 4 * t * (1 - t) * bend;
		return { x: a.x + (b.x - a.x) * t + normal.x * offset, y: a.y + (b.y - a.y) * t + normal.y * offset };
	}).filter((point) => !covers(a, point) && !covers(b, point));
}

/**
 * Returns the corners of the arrowhead at the end of a line.
 * @param {Point[]} points
 */
export function arrowhead(points) {
	const [before, tip] = points.slice(-2);
	const angle = Math.atan2(tip.y - before.y, tip.x - before.x);
	const wings = [angle - 0.42, angle + 0.42].map((a) => ({ x: tip.x - 11 * Math.cos(a), y: tip.y - 11 * Math.sin(a) }));
	return [tip, ...wings].map(text).join(" ");
}

/**
 * Finds the place on an edge, near its middle, where its label hides the least.
 * The label of an edge that is too short for it goes above or below the edge.
 * @param {Point[]} points
 * @param {number} width
 * @param {Box[]} taken
 * @param {Point[][]} curves
 */
function placeLabel(points, width, taken, curves) {
	const others = curves.filter((other) => other !== points).flat();
	const places = points.flatMap((point, index) =>
		[0, -22, 22, -34, 34].map((shift) => {
			const box = { x: Math.round(point.x), y: Math.round(point.y + shift), width, height: LABEL_HEIGHT };
			const hidden = taken.reduce((area, other) => area + overlap(box, other, 6), 0);
			const crossed = others.filter((other) => covers(box, other)).length;
			return { box, cost: hidden + 8 * crossed + 3 * Math.abs(shift) + Math.abs(index - points.length / 2) };
		}),
	);
	return places.reduce((best, place) => (place.cost < best.cost ? place : best)).box;
}
