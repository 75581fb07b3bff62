// Formats ids, numbers and times for display.

/** Stands for a value that is not known or not measured yet. */
export const UNKNOWN = "–";

const integers = new Intl.NumberFormat("en");

/** Orders names so that `node-2` comes before `node-10`. */
export const compareText = new Intl.Collator("en", { numeric: true }).compare;

/** @param {string} id */
export function shortId(id) {
	return id.slice(0, 10);
}

/** @param {{id: string, name: string | null, title?: string}} subject */
export function nameOf(subject) {
	return subject.title || subject.name || shortId(subject.id);
}

/** @param {number | null} value */
export function integer(value) {
	return value === null ? UNKNOWN : integers.format(value);
}

/**
 * @param {number} count
 * @param {string} one
 * @param {string} many
 */
export function counted(count, one, many = `${one}s`) {
	return `${integer(count)} ${count === 1 ? one : many}`;
}

/**
 * Rounds a value to about three digits in the largest unit that fits.
 * @param {number} value
 * @param {string[]} units each a thousand times the one before
 */
function scaled(value, units) {
	let unit = 0;
	for (; value >= 999.5 && unit < units.length - 1; unit++) value /= 1000;
	return value.toFixed(value === 0 || value >= 99.95 ? 0 : 1) + units[unit];
}

/** @param {number | null} perSecond */
export function rate(perSecond) {
	return perSecond === null ? UNKNOWN : scaled(perSecond, ["/s", "k/s", "M/s"]);
}

/** @param {number | null} perSecond */
export function bytesRate(perSecond) {
	return perSecond === null ? UNKNOWN : scaled(perSecond, [" B/s", " kB/s", " MB/s", " GB/s"]);
}

/** @param {number | null} ms */
export function latency(ms) {
	return ms === null ? UNKNOWN : scaled(ms, [" ms", " s"]);
}

/** @param {number} sinceMs */
export function age(sinceMs) {
	const seconds = Math.max(0, Math.floor((Date.now() - sinceMs) / 1000));
	if (seconds < 60) return `${seconds} s`;
	if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
	if (seconds < 172800) return `${Math.floor(seconds / 3600)} h`;
	return `${Math.floor(seconds / 86400)} d`;
}

/**
 * Formats the local time of day.
 * @param {number} ms
 */
export function clock(ms) {
	const time = new Date(ms);
	return [time.getHours(), time.getMinutes(), time.getSeconds()]
		.map((part) => String(part).padStart(2, "0"))
		.join(":");
}

/**
 * Adds up the values that are known. Returns null if none is.
 * @param {(number | null)[]} values
 */
export function sum(values) {
	return values.reduce((total, value) => (value === null ? total : (total ?? 0) + value), null);
}

/**
 * Returns the largest of the values that are known, or null if none is.
 * @param {(number | null)[]} values
 */
export function largest(values) {
	return values.reduce((most, value) => (value === null ? most : Math.max(most ?? value, value)), null);
}
