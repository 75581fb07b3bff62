// Follows the tap of one stream or the values of one collection while it is shown.

import { RECONNECT_MS, SILENCE_MS } from "./store.js";

/**
 * @typedef {{producer: string, time_ms: number, text: string}} Item
 * @typedef {{name: string, kind: string, len: number, columns: string[], entries: string[][]}} Field
 */

const ITEM_LIMIT = 50;

/** @param {string} url */
function emptyFeed(url) {
	return {
		url,
		isPaused: false,
		isLost: false,
		refusal: /** @type {string | null} */ (null),
		/** The reason why the node has nothing to send at present. */
		problem: /** @type {string | null} */ (null),
		/** The latest items, newest first. */
		items: /** @type {(Item & {key: number})[]} */ ([]),
		received: 0,
		missed: 0,
		values: /** @type {{version: number, fields: Field[]} | null} */ (null),
	};
}

/** The data that the followed URL has sent. */
export let feed = emptyFeed("");

/** @type {EventSource | null} */
let source = null;
/** Reconnects a lost source, or gives up a silent one. */
let timer = 0;

/**
 * Follows `url`, or nothing if it is empty. The connection is open only while
 * the page is visible and the feed is neither paused nor refused.
 * @param {string} url
 * @param {() => void} onChange
 */
export function follow(url, onChange) {
	if (url !== feed.url) {
		close();
		feed = emptyFeed(url);
	}
	if (!url || document.hidden || feed.isPaused || feed.refusal !== null) close();
	else if (!source) open(onChange);
}

function close() {
	clearTimeout(timer);
	source?.close();
	source = null;
}

/** @param {() => void} onChange */
function open(onChange) {
	const opened = (source = new EventSource(feed.url));
	const lose = () => {
		feed.isLost = true;
		opened.close();
		clearTimeout(timer);
		timer = setTimeout(open, RECONNECT_MS, onChange);
		onChange();
	};
	timer = setTimeout(lose, SILENCE_MS);
	opened.addEventListener("error", lose);
	/** @type {(name: string, receive: (data: any) => void) => void} */
	const on = (name, receive) =>
		opened.addEventListener(name, (event) => {
			clearTimeout(timer);
			timer = setTimeout(lose, SILENCE_MS);
			receive(event.data && JSON.parse(event.data));
			onChange();
		});
	on("open", () => Object.assign(feed, { isLost: false, problem: null }));
	on("alive", () => {});
	on("problem", (text) => (feed.problem = text));
	on("values", (values) => (feed.values = values));
	on("datums", (/** @type {{missed: number, values: Item[]}} */ { missed, values }) => {
		const items = values.map((item) => ({ ...item, key: feed.received++ }));
		feed.items = [...items.reverse(), ...feed.items].slice(0, ITEM_LIMIT);
		feed.missed += missed;
	});
	on("refused", ({ text }) => {
		feed.refusal = text;
		close();
	});
}
