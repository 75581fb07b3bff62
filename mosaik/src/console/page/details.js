// The side panel: everything that is known of the selected subject.

import { h } from "./dom.js";
import { feed } from "./feeds.js";
import { age, bytesRate, clock, counted, integer, latency, nameOf, rate, shortId, sum } from "./format.js";
import { linkTo, route } from "./route.js";
import { comparePeers, peerName, rolesOf, store } from "./store.js";
import {
	errorCount, errorsOf, groupLeader, groupState, groupVersion, icon, link, note, peerBadges, peerLink, roleLabel,
	sparkline, table, tolerance, versionName,
} from "./widgets.js";

/** @import { Child } from "./dom.js" */
/** @import { Field } from "./feeds.js" */
/** @import { Group, Peer, PeerRate, RemoteFunction, Results, Services, Stream, Upgrade } from "./store.js" */

/** The number of rows that a table in the panel shows at first. */
const ROWS = 12;

/** @type {<T extends {id: string}>(subjects: T[]) => T | undefined} */
const selectedOf = (subjects) => subjects.find(({ id }) => id === route.id);

/** Returns the URL of the tap or the values that the panel shows, or "" if it shows neither. */
export function feedUrl() {
	if (route.kind === "stream" && selectedOf(store.streams)) return `tap?stream=${route.id}`;
	if (route.kind === "group" && selectedOf(store.groups)?.is_collection) return `values?group=${route.id}`;
	return "";
}

/** @returns {Child[]} */
export function details() {
	const peer = route.kind === "peer" && selectedOf(store.peers);
	const stream = route.kind === "stream" && selectedOf(store.streams);
	const group = route.kind === "group" && selectedOf(store.groups);
	const remote = route.kind === "function" && selectedOf(store.functions);
	if (peer) return [heading(peerName(peer.id), peerBadges(peer)), ...peerDetails(peer)];
	if (stream) return [heading(nameOf(stream)), ...streamDetails(stream)];
	if (group) return [heading(nameOf(group), [groupState(group)]), ...groupDetails(group)];
	if (remote) return [heading(nameOf(remote)), ...functionDetails(remote)];
	return [heading(shortId(route.id)), note(`This ${route.kind} is not in the network now.`)];
}

/** @type {(name: string, badges?: Child[]) => Child} */
const heading = (name, badges = []) =>
	h(
		"header",
		{},
		h("h2", {}, route.kind && icon(route.kind), name, badges),
		h("a", { class: "close", href: linkTo(), "aria-label": "Close the details", title: "Close (Esc)" }, "×"),
		h("p", { class: "full-id" }, route.id),
	);

/** @type {(title: string, ...content: (Child | Child[])[]) => Child} */
const section = (title, ...content) => h("section", { key: title }, h("h3", {}, title), ...content);

/** @type {(pairs: [string, Child][]) => Child} */
const facts = (pairs) =>
	h("dl", {}, pairs.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));

/** @type {(title: string, texts: string[]) => Child} */
const lines = (title, texts) =>
	texts.length > 0 && section(title, h("ul", { class: "lines" }, texts.map((text) => h("li", {}, text))));

/** @type {(text: string, key?: string) => Child} */
const problem = (text, key = "problem") => h("p", { key, class: "problem" }, text);

/** @type {<T extends {peer: string}>(items: T[]) => T[]} */
const byPeer = (items) => [...items].sort((a, b) => comparePeers(a.peer, b.peer));

/** @type {(title: string, unit: string, peers: PeerRate[]) => Child} */
const peerRates = (title, unit, peers) =>
	peers.length > 0 &&
	section(title, table(title, byPeer(peers), ({ peer }) => peer, [
		{ title: "Peer", cell: ({ peer }) => peerLink(peer) },
		{ title: unit, style: "number", cell: (peer) => rate(peer.rate) },
	], ROWS));

/** @type {(title: string, peers: string[]) => Child} */
const peerList = (title, peers) =>
	peers.length > 0 &&
	section(title, table(title, [...peers].sort(comparePeers), String, [{ title: "Peer", cell: peerLink }], ROWS));

/** @param {Peer} peer */
function peerDetails(peer) {
	const roles = rolesOf(peer.id);
	return [
		peer.problem !== null && problem(peer.problem),
		peer.unready.length > 0 && problem(`Not ready: ${peer.unready.join("; ")}`),
		facts([["Uptime", age(peer.started_ms)], ["Round trip", latency(peer.rtt_ms)]]),
		lines("Roles", peer.roles),
		roles.length > 0 &&
			section("Takes part in", table("Roles", roles, ({ kind, id }) => kind + id, [
				{ title: "Name", cell: ({ kind, id, name }) => link(kind, id, name) },
				{ title: "Role", style: "state", cell: ({ role }) => roleLabel(role) },
			], ROWS)),
		lines("Addresses", peer.addresses),
		lines("Labels", Object.entries(peer.labels).map(([name, value]) => `${name}=${value}`)),
		lines("Tags", peer.tags.map(shortId)),
	];
}

/** @param {Stream} stream */
function streamDetails(stream) {
	const flows = [...stream.flows].sort(
		(a, b) => comparePeers(a.producer, b.producer) || comparePeers(a.consumer, b.consumer),
	);
	const served = new Set(flows.map((flow) => flow.consumer));
	return [
		facts([
			["Items", rate(stream.rate)],
			["Traffic", bytesRate(sum(flows.map((flow) => flow.bytes_rate)))],
			["Recent rate", sparkline(stream.id)],
		]),
		tap(stream),
		flows.length > 0 &&
			section("Flows", table("Flows", flows, (flow) => flow.producer + flow.consumer, [
				{ title: "Producer", cell: (flow) => peerLink(flow.producer) },
				{ title: "Consumer", cell: (flow) => peerLink(flow.consumer) },
				{ title: "Items", style: "number", cell: (flow) => rate(flow.rate) },
				{ title: "Lag", style: "number", cell: (flow) => integer(flow.lag) },
			], ROWS)),
		peerRates("Producers", "Items", stream.producers),
		peerList("Consumers without a flow", stream.consumers.filter((peer) => !served.has(peer))),
	];
}

/** Says why the feed sends nothing. */
function feedProblem() {
	if (feed.refusal !== null) return problem(feed.refusal);
	if (feed.isPaused) return false;
	if (feed.isLost) return problem("The connection is lost. Connecting again…");
	return feed.problem !== null && problem(`Trying again: ${feed.problem}`);
}

/** @param {Stream} stream */
function tap(stream) {
	const isOpen = feed.refusal === null;
	const isWorking = isOpen && feed.problem === null;
	const items = feed.items.map(({ key, producer, time_ms, text }) =>
		h("li", { key }, h("small", {}, `${clock(time_ms)} · ${peerName(producer)}`), h("code", {}, text)),
	);
	return section(
		"Live tap",
		isOpen && h("button", { id: "pause" }, feed.isPaused ? "Resume" : "Pause"),
		feedProblem(),
		isWorking && stream.flows.length === 0 &&
			note("This stream has no flows. A tap is passive, and a producer without consumers sends nothing."),
		isWorking && stream.flows.length > 0 && items.length === 0 && !feed.isPaused && note("Waiting for an item…"),
		items.length > 0 && h("ol", { class: "tap", tabindex: 0, "aria-label": "Items, newest first" }, items),
		feed.missed > 0 && h("p", { key: "missed", class: "note" }, `A sample: ${counted(feed.missed, "item")} left out.`),
	);
}

/** @param {Group} group */
function groupDetails(group) {
	const reasons = byPeer(group.members).filter(({ peer }) => peer in group.reasons);
	const results = byPeer(Object.entries(group.results).map(([peer, report]) => ({ peer, ...report })));
	return [
		...reasons.map(({ peer, status }) => problem(`${peerName(peer)} (${status}): ${group.reasons[peer]}`, peer)),
		...results.flatMap(resultAlerts),
		facts([
			["Kind", group.kind],
			["Leader", groupLeader(group)],
			["Tolerates", tolerance(group)],
			["Term", integer(group.term)],
			["Committed", integer(group.committed)],
			["Version", groupVersion(group)],
		]),
		...(group.upgrade ? upgradeDetails(group.upgrade) : []),
		...(group.services ? serviceDetails(group.services) : []),
		group.is_collection && values(),
		section("Members", table("Members", byPeer(group.members), ({ peer }) => peer, [
			{ title: "Peer", cell: ({ peer }) => peerLink(peer) },
			{ title: "Role", style: "state", cell: ({ role }) => roleLabel(role) },
			{ title: "Status", cell: ({ status }) => roleLabel(status) },
			{ title: "Lag", style: "number", cell: ({ lag }) => integer(lag) },
		], ROWS)),
		!group.is_collection && results.length > 0 &&
			section("Builds", table("Builds", results, ({ peer }) => peer, [
				{ title: "Peer", cell: ({ peer }) => peerLink(peer) },
				{ title: "Build", style: "mono", cell: ({ build }) => h("span", { title: build }, build) },
				{ title: "Results", cell: (it) => (it.differs_at !== null ? "differs" : it.is_confirmed ? "confirmed" : "unconfirmed") },
				{ title: "Loads", style: "number", cell: ({ loads }) => integer(loads) },
			], ROWS)),
	];
}

/**
 * Shows the fault in a member's results, or else its difference, and the commands that were computed anew.
 * @param {Results & {peer: string}} results
 */
function resultAlerts({ peer, problem: fault, differs_at, is_other_build, recomputed }) {
	const warning = (/** @type {string} */ text) => h("p", { key: peer, class: "caution" }, `${peerName(peer)}: ${text}`);
	const advice = is_other_build
		? "It runs another build, so this is expected during a rollout: finish it or roll back. " +
			"Programs that share a group for good name one --build-id."
		: "It loads the leader's state.";
	return [
		fault !== null && problem(`The group on ${peerName(peer)} ${fault}`, peer),
		fault === null && differs_at !== null && warning(`differs after command ${differs_at}. ${advice}`),
		recomputed !== null &&
			warning(`commands ${recomputed.join(" to ")} were computed anew. Their results may not be the acknowledged ones.`),
	];
}

/** @param {Upgrade} upgrade */
function upgradeDetails({ others, holds }) {
	const versions = byPeer(Object.entries(others).map(([peer, version]) => ({ peer, version })));
	return [
		lines("The switch is held back", byPeer(holds).map(({ peer, text }) => `${peerName(peer)} ${text}`)),
		lines("Members with another version", versions.map(({ peer, version }) => `${peerName(peer)}: ${versionName(version)}`)),
	];
}

/** @param {Services} services */
function serviceDetails({ client_requests, keys, timers, outboxes }) {
	return [
		lines("Services", [
			`${counted(client_requests, "request", "requests")} of clients at the leader`,
			`${counted(keys, "key", "keys")} of once`,
			...timers.map(([name, due]) => `Timer ${name}: ${due === null ? "no deadline" : `due ${due}`}`),
		]),
		...outboxes.map(({ name, len, subscribers, lags }) => lines(name ? `Items of ${name}` : "Items", [
			`${integer(len)} kept, ${counted(subscribers, "subscriber", "subscribers")}`,
			...lags.map(([subscriber, lag]) => `${subscriber}: ${integer(lag)} behind`),
		])),
	];
}

function values() {
	return section(
		"Values",
		feedProblem(),
		feed.values ? feed.values.fields.map(field) : feed.refusal === null && feed.problem === null && note("Reading the values…"),
		feed.values && h("p", { key: "version", class: "note" }, `Version ${feed.values.version}`),
	);
}

/** @param {Field} field */
function field({ name, kind, len, columns, entries }) {
	const cells = columns.map((title, index) => ({ title, cell: (/** @type {string[]} */ entry) => entry[index] }));
	const cut = entries.length < len ? `, the first ${entries.length} of them here` : "";
	return h(
		"div",
		{ key: name, class: "values" },
		h("h4", {}, name && h("b", {}, name), `${kind}, ${counted(len, "entry", "entries")}${cut}`),
		entries.length > 0 && table(`Values ${name}`.trim(), entries, (entry) => entry[0], cells, 2 * ROWS),
	);
}

/** @param {RemoteFunction} remote */
function functionDetails(remote) {
	const { handlers, callers } = remote;
	const errors = byPeer(remote.errors).filter(({ returned, failed }) => returned || failed);
	return [
		facts([
			["Calls", rate(sum(handlers.map((handler) => handler.rate)))],
			["Errors returned", errorsOf(remote, "returned")],
			["Failed calls", errorsOf(remote, "failed")],
			["Handlers", integer(handlers.length)],
			["Callers", integer(callers.length)],
		]),
		peerRates("Handlers", "Calls", handlers),
		errors.length > 0 &&
			section("Errors since each handler's start", table("Errors", errors, ({ peer }) => peer, [
				{ title: "Peer", cell: ({ peer }) => peerLink(peer) },
				{ title: "Returned", style: "number", cell: ({ returned }) => errorCount(returned) },
				{ title: "Failed", style: "number", cell: ({ failed }) => errorCount(failed) },
			], ROWS)),
		peerList("Callers", callers),
	];
}
