// The views that list one kind of subject: peers, streams, groups, functions, pipelines or events.

import { h } from "./dom.js";
import { UNKNOWN, age, bytesRate, integer, largest, latency, nameOf, rate, shortId, sum } from "./format.js";
import { search } from "./route.js";
import { peerName, plainGroups, roleNames, rolesOf, store } from "./store.js";
import {
	badge, errorCount, errorsOf, eventList, groupLeader, groupState, groupVersion, link, nothing, paged, peerBadges,
	peerLink, sparkline, stateName, table, tolerance,
} from "./widgets.js";

/** @import { Column } from "./widgets.js" */
/** @import { Group, Peer, Pipeline } from "./store.js" */

/**
 * @template {{id: string}} T
 * @param {string} subjects
 * @param {T[]} items
 * @param {Column<T>[]} columns
 */
function list(subjects, items, columns) {
	const content = items.length ? table(subjects, items, (item) => item.id, columns) : nothing(subjects);
	return [h("div", { class: "card list" }, content)];
}

/** @param {Peer} peer */
function labelsOf(peer) {
	return Object.entries(peer.labels).map(([name, value]) => `${name}=${value}`);
}

/** @param {Peer} peer */
function roleSummary(peer) {
	const names = [...new Set(rolesOf(peer.id).map((role) => role.name))];
	return names.join(", ") || UNKNOWN;
}

export function catalogView() {
	const peers = search(store.peers, (peer) => [
		peer.id,
		...labelsOf(peer),
		...peer.addresses,
		...peer.tags,
		store.roles.length > 0 ? roleNames(peer) : "",
		...rolesOf(peer.id).flatMap(({ name, role }) => [name, role]),
		peer.problem === null ? "" : `no report ${peer.problem}`,
		peer.unready.length > 0 ? "not ready" : "",
	]);
	const labels = (/** @type {Peer} */ peer) => labelsOf(peer).filter((label) => !label.startsWith("name="));
	/** @type {Column<Peer>[]} */
	const roles = store.roles.length > 0 ? [{ title: "Roles", cell: roleNames }] : [];
	return list("peers", peers, [
		{ title: "Peer", style: "wide", cell: (peer) => [link("peer", peer.id, peerName(peer.id)), ...peerBadges(peer)] },
		...roles,
		{ title: "Id", style: "id", cell: (peer) => shortId(peer.id) },
		{ title: "Address", style: "minor mono", cell: (peer) => peer.addresses[0] ?? UNKNOWN },
		{ title: "Labels", style: "extra muted", cell: (peer) => labels(peer).join(", ") || UNKNOWN },
		{ title: "Takes part in", style: "minor wide muted", cell: roleSummary },
		{ title: "Uptime", style: "extra number", cell: (peer) => age(peer.started_ms) },
		{ title: "RTT", style: "number", cell: (peer) => latency(peer.rtt_ms) },
	]);
}

export function streamsView() {
	const streams = search(store.streams, (stream) => [stream.id, nameOf(stream)]);
	return list("streams", streams, [
		{ title: "Stream", style: "wide", cell: (stream) => link("stream", stream.id, nameOf(stream)) },
		{ title: "Producers", style: "minor number", cell: (stream) => integer(stream.producers.length) },
		{ title: "Consumers", style: "minor number", cell: (stream) => integer(stream.consumers.length) },
		{ title: "Recent rate", style: "spare trend", cell: (stream) => sparkline(stream.id) },
		{ title: "Items", style: "number", cell: (stream) => rate(stream.rate) },
		{ title: "Traffic", style: "minor number", cell: ({ flows }) => bytesRate(sum(flows.map((f) => f.bytes_rate))) },
		{ title: "Max lag", style: "number", cell: ({ flows }) => integer(largest(flows.map((flow) => flow.lag))) },
	]);
}

/**
 * @param {string} subjects
 * @param {string} title
 * @param {Group[]} all
 */
function groupList(subjects, title, all) {
	const groups = search(all, (group) => [group.id, nameOf(group), group.kind, group.status, stateName(group)]);
	return list(subjects, groups, [
		{ title, style: "wide", cell: (group) => link("group", group.id, nameOf(group)) },
		{ title: "Kind", style: "minor muted", cell: (group) => group.kind },
		{ title: "State", style: "state", cell: groupState },
		{ title: "Leader", cell: groupLeader },
		{ title: "Tolerates", style: "minor", cell: tolerance },
		{ title: "Version", style: "extra", cell: groupVersion },
		{ title: "Members", style: "extra number", cell: (group) => integer(group.members.length) },
		{ title: "Term", style: "extra number", cell: (group) => integer(group.term) },
		{ title: "Committed", style: "minor number", cell: (group) => integer(group.committed) },
		{ title: "Max lag", style: "number", cell: ({ members }) => integer(largest(members.map((m) => m.lag))) },
	]);
}

export function groupsView() {
	return groupList("groups", "Group", plainGroups());
}

export function collections() {
	return store.groups.filter((group) => group.is_collection);
}

export function collectionsView() {
	return groupList("collections", "Collection", collections());
}

export function functionsView() {
	const functions = search(store.functions, (remote) => [remote.id, nameOf(remote)]);
	return list("functions", functions, [
		{ title: "Function", style: "wide", cell: (remote) => link("function", remote.id, nameOf(remote)) },
		{ title: "Handlers", style: "number", cell: (remote) => integer(remote.handlers.length) },
		{ title: "Callers", style: "spare number", cell: (remote) => integer(remote.callers.length) },
		{ title: "Calls", style: "number", cell: ({ handlers }) => rate(sum(handlers.map((handler) => handler.rate))) },
		{ title: "Errors", style: "number", cell: (remote) => errorsOf(remote, "returned") },
		{ title: "Failed", style: "minor number", cell: (remote) => errorsOf(remote, "failed") },
	]);
}

/** @param {Pipeline} pipeline */
function pipelinePath({ stages, group }) {
	const steps = stages.map((stage) => link("function", stage.id, stage.name));
	if (group) steps.push(link("group", ...group));
	return steps.flatMap((step, at) => (at === 0 ? [step] : [" → ", step]));
}

/** @param {Pipeline} pipeline */
function pipelineWait({ stages, waits_for, is_stalled, unusable }) {
	const missing = stages.find((stage) => stage.handlers === 0);
	if (unusable) return [badge("unusable", "bad"), ` ${unusable}`];
	if (is_stalled) return [badge("stalled", "bad"), ` ${waits_for}`];
	if (missing) return [badge("no handler", "bad"), ` ${missing.name}`];
	return waits_for ?? UNKNOWN;
}

export function pipelinesView() {
	const all = store.pipelines.map((pipeline, at) => ({ ...pipeline, id: String(at) }));
	const pipelines = search(all, ({ name, source, stages }) => [name, peerName(source), ...stages.map(nameOf)]);
	return list("pipelines", pipelines, [
		{ title: "Pipeline", cell: (pipeline) => pipeline.name },
		{ title: "Source", style: "minor", cell: (pipeline) => peerLink(pipeline.source) },
		{ title: "Path", style: "minor wrapped", cell: pipelinePath },
		{ title: "Waits for", style: "wide wrapped", cell: pipelineWait },
		{ title: "Window", style: "number", cell: (pipeline) => integer(pipeline.window) },
		{ title: "Oldest", style: "extra number", cell: ({ oldest_ms }) => `${integer(Math.floor(oldest_ms / 1000))} s` },
		{ title: "Retries", style: "extra number", cell: (pipeline) => integer(pipeline.retries) },
		{ title: "Failed", style: "minor number", cell: (pipeline) => errorCount(pipeline.failed) },
	]);
}

export function eventsView() {
	const [events, more] = paged("events", search([...store.log].reverse(), (event) => [event.kind, event.text]));
	return [h("div", { class: "card log" }, events.length ? eventList(events) : nothing("events"), more)];
}
