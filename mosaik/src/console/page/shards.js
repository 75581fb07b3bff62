// Draws each sharded service: a row for each host, and in it a square for each shard.

import { h } from "./dom.js";
import { counted, integer } from "./format.js";
import { comparePeers, isBroken, peerName, store } from "./store.js";
import { badge, peerLink, selects } from "./widgets.js";

/** @import { Group, Host, Sharded } from "./store.js" */

/** The states of a square, by their CSS classes. */
const STATES = { leads: "leads", holds: "holds", arrives: "moves here", leaves: "moves away", lost: "does not respond" };

/** @typedef {keyof typeof STATES} State */

export function shardsView() {
	const groups = new Map(store.groups.map((group) => [group.id, group]));
	const legend = Object.entries(STATES).map(([state, text]) => h("span", {}, h("i", { class: `shard ${state}` }), text));
	return [...store.sharded.map((service) => serviceCard(service, groups)), h("p", { class: "note shard-legend" }, legend)];
}

/**
 * @param {Sharded} service
 * @param {Map<string, Group>} groups
 */
function serviceCard(service, groups) {
	const { name, online, moving, hosts } = service;
	const shards = service.shards.map((id) => groups.get(id ?? ""));
	const reports = new Map(hosts.map((host) => [host.peer, host]));
	// A host that is down has no report, and is still a member of its shards.
	const members = shards.flatMap((group) => group?.members.map(({ peer }) => peer) ?? []);
	const peers = [...new Set([...reports.keys(), ...members])].sort(comparePeers);

	const faults = hosts.flatMap(({ peer, founding, stuck_mail }) => [
		...(founding.Err ? [`${peerName(peer)}: ${founding.Err}`] : []),
		...stuck_mail,
	]);
	const remarks = hosts.flatMap(({ peer, refusal, paused }) => [
		refusal !== null && `${peerName(peer)} ${refusal}`,
		paused !== null && `A new host gets no share while ${paused}`,
	]);

	return h(
		"section",
		{ key: service.id, class: "card sharded", "aria-label": name },
		h(
			"h2",
			{},
			name,
			badge(`${integer(online)} of ${counted(shards.length, "shard")} online`, online === shards.length ? "good" : "bad"),
			moving !== 0 && badge(moving === null ? "no directory" : `${integer(moving)} moving`, "warning"),
		),
		faults.map((text) => h("p", { class: "problem" }, text)),
		remarks.map((text) => text && h("p", { class: "caution" }, text)),
		peers.map((peer) => hostRow(name, peer, reports.get(peer), shards)),
	);
}

/**
 * @param {string} service
 * @param {string} peer
 * @param {Host | undefined} host
 * @param {(Group | undefined)[]} shards
 */
function hostRow(service, peer, host, shards) {
	const planned = host?.planned && new Set(host.planned);
	const squares = shards.map((group, shard) => {
		const state = stateOf(peer, group, planned?.has(shard));
		if (!state) return h("i", { class: "shard" });
		const title = `${service}/${shard}: ${peerName(peer)} ${STATES[state]}`;
		const attributes = { class: `shard ${state}`, title, "aria-label": title };
		return group ? h("a", { ...selects("group", group.id), ...attributes }) : h("i", attributes);
	});

	const share = host ? `${integer(host.held.length)} held, ${integer(host.led.length)} led` : "no report";
	return h(
		"div",
		{ key: peer, class: "host" },
		h("div", {}, peerLink(peer), h("small", { class: "muted" }, share)),
		h("div", { class: "squares" }, squares),
	);
}

/**
 * @param {string} peer
 * @param {Group | undefined} group
 * @param {boolean | undefined} isPlanned undefined if the host has no plan
 * @returns {State | null}
 */
function stateOf(peer, group, isPlanned) {
	const member = group?.members.find((member) => member.peer === peer);
	if (!member) return isPlanned ? "arrives" : null;
	if (isBroken(member.status)) return "lost";
	if (isPlanned === false || member.role === "evicted") return "leaves";
	return member.role === "leader" ? "leads" : member.role === "voter" ? "holds" : "arrives";
}
