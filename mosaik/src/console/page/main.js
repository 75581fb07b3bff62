// Starts the page, draws the current view after each change, and handles input.

import { details, feedUrl } from "./details.js";
import { byId, h, render } from "./dom.js";
import { feed, follow } from "./feeds.js";
import { flowView } from "./flow.js";
import { integer, shortId } from "./format.js";
import {
	catalogView, collections, collectionsView, eventsView, functionsView, groupsView, pipelinesView, streamsView,
} from "./lists.js";
import { linkTo, readRoute, route, setQuery } from "./route.js";
import { shardsView } from "./shards.js";
import { connect, peerName, plainGroups, shownRoles, store } from "./store.js";
import { startTheme } from "./theme.js";
import { summary, topologyView } from "./topology.js";
import { note, showMore } from "./widgets.js";

/** @import { Child } from "./dom.js" */

/**
 * The views by their name in the URL. A view with a `hint` has a search.
 * @type {Record<string, {title: string, draw: (width: number) => Child[], items?: () => unknown[], hint?: string}>}
 */
const VIEWS = {
	flow: { title: "Flow", draw: flowView },
	topology: { title: "Topology", draw: topologyView },
	catalog: { title: "Catalog", draw: catalogView, items: () => store.peers, hint: "name, id, address, label or role" },
	streams: { title: "Streams", draw: streamsView, items: () => store.streams, hint: "name or id" },
	groups: { title: "Groups", draw: groupsView, items: plainGroups, hint: "name, id, kind or state" },
	shards: { title: "Shards", draw: shardsView, items: () => store.sharded },
	collections: { title: "Collections", draw: collectionsView, items: collections, hint: "name, id, kind or state" },
	functions: { title: "Functions", draw: functionsView, items: () => store.functions, hint: "name or id" },
	pipelines: { title: "Pipelines", draw: pipelinesView, items: () => store.pipelines, hint: "name, source or stage" },
	events: { title: "Events", draw: eventsView, hint: "kind or text" },
};

const CONNECTION_TEXTS = { connecting: "Connecting", live: "Live", lost: "Disconnected" };
const LOST_TEXT =
	"The connection to the node is lost, so this page is out of date. Connecting again… " +
	"If the node has restarted, open the address that it has printed.";

const view = byId("view");
const panel = byId("panel");
const searchBox = /** @type {HTMLInputElement} */ (byId("search"));

let isScheduled = false;
/** The views when the route was last read. They change when roles or shards appear or vanish. */
let knownViews = "";
/**
 * The link that gets the focus back when the panel closes.
 * @type {HTMLElement | null}
 */
let opener = null;

/** Returns the names of the views that this network has. The first is shown if the URL names none. */
function viewNames() {
	const lacking = [shownRoles().length === 0 && "flow", store.sharded.length === 0 && "shards"];
	return Object.keys(VIEWS).filter((name) => !lacking.includes(name));
}

/** Draws before the next frame, once for any number of changes. A hidden page has no frames. */
function schedule() {
	if (isScheduled) return;
	isScheduled = true;
	requestAnimationFrame(() => {
		isScheduled = false;
		if (viewNames().join() === knownViews) draw();
		else navigate();
	});
}

function draw() {
	follow(feedUrl(), schedule);
	drawHeader();
	if (!store.isLoaded) return render(view, [note("Waiting for the node's first report…")]);
	const isDrawing = route.view === "flow" || route.view === "topology";
	const hasSummary = isDrawing && !route.kind;
	panel.hidden = !route.kind && !hasSummary;
	panel.classList.toggle("selection", !hasSummary);
	panel.classList.toggle("narrow", isDrawing);
	const content = VIEWS[route.view].draw(view.clientWidth);
	render(view, [h("div", { key: route.view, "data-view": route.view }, content)]);
	render(panel, [!panel.hidden && h("div", { key: route.kind + route.id }, hasSummary ? summary() : details())]);
}

function drawHeader() {
	const { connection, node, isLoaded } = store;
	const network = /^[0-9a-f]{64}$/.test(node.network) ? shortId(node.network) : node.network;
	const title = [VIEWS[route.view].title, network, "mosaik"].filter(Boolean).join(" · ");
	if (document.title !== title) document.title = title;
	if (document.body.dataset.connection !== connection) document.body.dataset.connection = connection;
	render(byId("connection"), [CONNECTION_TEXTS[connection]]);
	render(byId("lost"), [connection === "lost" && LOST_TEXT]);
	render(byId("identity"), [
		node.id && h("span", { title: node.network }, h("small", {}, "network"), network),
		node.id && h("span", { title: node.id }, h("small", {}, "node"), peerName(node.id)),
	]);
	const tabs = viewNames().map((name) => {
		const { title, items } = VIEWS[name];
		return h(
			"a",
			{ key: name, href: `#${name}`, "aria-current": name === route.view && "page" },
			title,
			isLoaded && items && h("small", {}, integer(items().length)),
		);
	});
	render(byId("tabs"), tabs);
}

/** Shows the route in the URL, and moves the focus into the panel or back out of it. */
function navigate() {
	const before = { ...route };
	const focused = document.activeElement;
	readRoute(viewNames());
	knownViews = viewNames().join();
	const { title, hint } = VIEWS[route.view];
	byId("heading").textContent = title;
	searchBox.hidden = !hint;
	searchBox.placeholder = `Search by ${hint}`;
	searchBox.value = route.query;
	draw();
	if (route.view !== before.view) {
		scrollTo(0, 0);
	} else if (route.id && route.id !== before.id) {
		if (focused instanceof HTMLElement && view.contains(focused)) opener = focused;
		panel.scrollTop = 0;
		panel.focus({ preventScroll: true });
	} else if (!route.id && before.id) {
		(opener?.isConnected ? opener : view).focus({ preventScroll: true });
	}
}

/** @param {MouseEvent} event */
function onClick({ target }) {
	if (!(target instanceof HTMLButtonElement)) return;
	if (target.id === "skip") view.focus();
	if (target.id === "pause") feed.isPaused = !feed.isPaused;
	if (target.dataset.list) showMore(target);
	schedule();
}

/** @param {KeyboardEvent} event */
function onKey(event) {
	const { key, target } = event;
	if (event.ctrlKey || event.metaKey || event.altKey || !(target instanceof Element)) return;
	const row = target.closest("tbody tr");
	if (key === "Escape" && route.id && !(target === searchBox && route.query)) {
		location.hash = linkTo();
	} else if (key === "/" && target !== searchBox) {
		if (searchBox.hidden) {
			history.pushState(null, "", "#catalog");
			navigate();
		}
		searchBox.focus();
	} else if (key === "ArrowDown" && (row || target === searchBox)) {
		(row ? row.nextElementSibling : view)?.querySelector("a")?.focus();
	} else if (key === "ArrowUp" && row) {
		row.previousElementSibling?.querySelector("a")?.focus();
	} else {
		return;
	}
	event.preventDefault();
}

startTheme(byId("theme"));
connect(schedule);
navigate();
addEventListener("hashchange", navigate);
addEventListener("resize", schedule);
addEventListener("click", onClick);
addEventListener("keydown", onKey);
document.addEventListener("visibilitychange", () => {
	connect(schedule);
	follow(feedUrl(), schedule);
});
searchBox.addEventListener("input", () => {
	setQuery(searchBox.value);
	schedule();
});
