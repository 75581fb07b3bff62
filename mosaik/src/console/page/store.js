// Holds the state of the network as the node reports it on `events`.

import { compareText, nameOf, shortId } from "./format.js";

/**
 * @typedef {{id: string, is_local: boolean, addresses: string[], labels: Record<string, string>,
 *   tags: string[], roles: string[], started_ms: number, rtt_ms: number | null, has_reported: boolean,
 *   problem: string | null, is_silent: boolean, unready: string[]}} Peer
 * @typedef {{peer: string, rate: number | null}} PeerRate
 * @typedef {{producer: string, consumer: string, rate: number | null,
 *   bytes_rate: number | null, lag: number}} Flow
 * @typedef {{id: string, name: string | null, producers: PeerRate[], consumers: string[],
 *   flows: Flow[], rate: number | null}} Stream
 * @typedef {{peer: string, role: string, lag: number | null, status: string}} Member
 * @typedef {{number: number, types: string}} Version
 * @typedef {{agreed: Version, others: Record<string, Version>, holds: {peer: string, text: string}[]}} Upgrade
 * @typedef {{name: string, len: number, subscribers: number, lags: [string, number][]}} Outbox
 * @typedef {{client_requests: number, keys: number, timers: [string, string | null][], outboxes: Outbox[]}} Services
 * @typedef {{build: string, is_confirmed: boolean, is_other_build: boolean, differs_at: number | null,
 *   loads: number, recomputed: [number, number] | null, is_closed: boolean, problem: string | null}} Results
 * @typedef {{id: string, name: string | null, title: string, kind: string, is_collection: boolean,
 *   sharded_service: string | null,
 *   leader: string | null, term: number, committed: number, is_online: boolean,
 *   members: Member[], reported_by: string | null, status: string,
 *   tolerated_failures: number | null, critical_domain: string | null,
 *   reasons: Record<string, string>, upgrade: Upgrade | null,
 *   services: Services | null, results: Record<string, Results>}} Group
 * @typedef {{peer: string, founding: {Ok?: string, Err?: string}, held: number[], led: number[],
 *   planned: number[] | null, refusal: string | null, stuck_mail: string[], paused: string | null}} Host
 * @typedef {{id: string, name: string, shards: (string | null)[], online: number,
 *   tolerated_failures: number | null, moving: number | null, hosts: Host[]}} Sharded
 * @typedef {{peer: string, returned: number | null, failed: number}} HandlerErrors
 * @typedef {{id: string, name: string | null, handlers: PeerRate[], callers: string[],
 *   errors: HandlerErrors[]}} RemoteFunction
 * @typedef {{source: string, name: string, stages: {id: string, name: string, handlers: number}[],
 *   group: [string, string] | null, window: number, oldest_ms: number, waits_for: string | null,
 *   is_stalled: boolean, unusable: string | null, submitted: number, retries: number, failed: number}} Pipeline
 * @typedef {{seq: number, time_ms: number, kind: string, text: string}} LogEvent
 * @typedef {{kind: "stream" | "group" | "function", id: string, name: string, role: string}} Role
 * @typedef {{name: string, wanted: number, nodes: string[], ready: string[]}} DeclaredRole
 * @typedef {{from: string, to: string, kind: string, name: string, rate: number | null, is_gone?: boolean}} RoleFlow
 */

const LOG_LIMIT = 500;
const HISTORY_LIMIT = 60;
/** Stands for the nodes without a role at an end of a flow. */
export const NO_ROLE = "no role";
export const RECONNECT_MS = 2000;
/** The node sends an event at least every 15 s. */
export const SILENCE_MS = 35_000;

/** The latest report. Its lists are ordered by name, and the log from old to new. */
export const store = {
	connection: /** @type {"connecting" | "live" | "lost"} */ ("connecting"),
	/** True once every part of the first report has arrived. */
	isLoaded: false,
	node: { network: "", id: "" },
	peers: /** @type {Peer[]} */ ([]),
	peersById: /** @type {Map<string, Peer>} */ (new Map()),
	streams: /** @type {Stream[]} */ ([]),
	groups: /** @type {Group[]} */ ([]),
	sharded: /** @type {Sharded[]} */ ([]),
	functions: /** @type {RemoteFunction[]} */ ([]),
	pipelines: /** @type {Pipeline[]} */ ([]),
	/** The roles that the program declares, in its order. */
	roles: /** @type {DeclaredRole[]} */ ([]),
	flows: /** @type {RoleFlow[]} */ ([]),
	log: /** @type {LogEvent[]} */ ([]),
	/** The latest rates of each stream, by its id. */
	history: /** @type {Map<string, number[]>} */ (new Map()),
};

/** @type {Map<string, Role[]> | null} */
let rolesByPeer = null;

/** @type {Record<string, (data: any) => void>} */
const receivers = {
	alive() {},
	node(node) {
		if (node.id !== store.node.id) store.log = [];
		store.node = node;
	},
	peers(/** @type {Peer[]} */ peers) {
		store.peersById = new Map(peers.map((peer) => [peer.id, peer]));
		store.peers = peers.sort((a, b) => Number(b.is_local) - Number(a.is_local) || comparePeers(a.id, b.id));
	},
	streams(/** @type {Stream[]} */ streams) {
		store.streams = sortByName(streams);
		store.history = new Map(
			streams.map(({ id, rate }) => {
				const rates = store.history.get(id) ?? [];
				return [id, rate === null ? rates : [...rates, rate].slice(-HISTORY_LIMIT)];
			}),
		);
	},
	groups(groups) {
		store.groups = sortByName(groups);
	},
	sharded(sharded) {
		store.sharded = sharded;
	},
	pipelines(pipelines) {
		store.pipelines = pipelines;
	},
	roles(roles) {
		store.roles = roles;
	},
	flows(/** @type {RoleFlow[]} */ flows) {
		// The flows of a role that has no ready node stay, so that the drawing shows where the flow is broken.
		const current = new Set(flows.map(flowKey));
		const down = new Set(shownRoles().filter(({ ready }) => ready.length === 0).map(({ name }) => name));
		const gone = store.flows.filter((flow) => !current.has(flowKey(flow)) && (down.has(flow.from) || down.has(flow.to)));
		store.flows = [...flows, ...gone.map((flow) => ({ ...flow, rate: null, is_gone: true }))];
	},
	functions(functions) {
		store.functions = sortByName(functions);
		store.isLoaded = true;
	},
	log(/** @type {LogEvent[]} */ events) {
		// A node that restarts under the same id counts from the start again.
		const known = new Set(store.log.map(eventKey));
		store.log = [...store.log, ...events.filter((event) => !known.has(eventKey(event)))].slice(-LOG_LIMIT);
	},
};

/** @type {EventSource | null} */
let source = null;
/** Reconnects a lost source, or gives up a silent one. */
let timer = 0;

/**
 * Follows the node's reports, and connects again whenever the connection ends. A hidden page
 * disconnects instead, since a browser allows all tabs together six connections to the node.
 * @param {() => void} onChange
 */
export function connect(onChange) {
	clearTimeout(timer);
	source?.close();
	if (document.hidden) {
		store.connection = "connecting";
		return onChange();
	}
	source = new EventSource("events");
	const lose = () => {
		clearTimeout(timer);
		// The browser's own retries end at the first response with an error status.
		source?.close();
		timer = setTimeout(connect, RECONNECT_MS, onChange);
		store.connection = "lost";
		onChange();
	};
	timer = setTimeout(lose, SILENCE_MS);
	for (const [name, receive] of Object.entries(receivers)) {
		source.addEventListener(name, (event) => {
			clearTimeout(timer);
			timer = setTimeout(lose, SILENCE_MS);
			receive(JSON.parse(event.data));
			rolesByPeer = null;
			store.connection = "live";
			onChange();
		});
	}
	source.addEventListener("error", lose);
}

/** @param {LogEvent} event */
export function eventKey(event) {
	return `${event.seq}@${event.time_ms}`;
}

/** @param {RoleFlow} flow */
export function flowKey({ from, to, kind, name }) {
	return JSON.stringify([from, to, kind, name]);
}

/** Returns the declared roles, without the optional ones that no node runs. */
export function shownRoles() {
	return store.roles.filter(({ wanted, nodes }) => wanted > 0 || nodes.length > 0);
}

/** Returns the groups that are no part of a sharded service. */
export function plainGroups() {
	return store.groups.filter((group) => !group.sharded_service);
}

/**
 * Names the declared roles that a peer runs, as the end of a flow does.
 * @param {Peer} peer
 */
export function roleNames({ roles }) {
	return roles.join("+") || NO_ROLE;
}

/**
 * Returns a peer's `name` label, or its short id if it has none or is not in the catalog.
 * @param {string} id
 */
export function peerName(id) {
	return store.peersById.get(id)?.labels.name || shortId(id);
}

/**
 * Orders peer ids by name, with the named peers first.
 * @param {string} a
 * @param {string} b
 */
export function comparePeers(a, b) {
	const [first, second] = [a, b].map((id) => store.peersById.get(id)?.labels.name ?? "");
	return Number(!first) - Number(!second) || compareText(first, second) || compareIds(a, b);
}

/**
 * Returns the parts that a peer has in groups, streams and functions.
 * @param {string} peer
 */
export function rolesOf(peer) {
	rolesByPeer ??= indexRoles();
	return rolesByPeer.get(peer) ?? [];
}

/**
 * Returns true for the status of a member that takes no part in its group.
 * @param {string} status
 */
export function isBroken(status) {
	return ["failed", "refused", "unreachable"].includes(status);
}

function indexRoles() {
	/** @type {Map<string, Role[]>} */
	const index = new Map();
	/** @type {(peer: string, kind: Role["kind"], subject: Stream | Group | RemoteFunction, role: string) => void} */
	const add = (peer, kind, subject, role) => {
		if (!index.has(peer)) index.set(peer, []);
		index.get(peer)?.push({ kind, id: subject.id, name: nameOf(subject), role });
	};
	for (const group of store.groups) {
		for (const { peer, role, status } of group.members) add(peer, "group", group, isBroken(status) ? status : role);
	}
	for (const stream of store.streams) {
		for (const { peer } of stream.producers) add(peer, "stream", stream, "producer");
		for (const peer of stream.consumers) add(peer, "stream", stream, "consumer");
	}
	for (const remote of store.functions) {
		for (const { peer } of remote.handlers) add(peer, "function", remote, "handler");
		for (const peer of remote.callers) add(peer, "function", remote, "caller");
	}
	return index;
}

/** @type {(a: string, b: string) => number} */
const compareIds = (a, b) => Number(a > b) - Number(a < b);

/**
 * @template {{id: string, name: string | null}} T
 * @param {T[]} subjects
 */
function sortByName(subjects) {
	return subjects.sort(
		(a, b) => Number(!a.name) - Number(!b.name) || compareText(a.name ?? "", b.name ?? "") || compareIds(a.id, b.id),
	);
}
