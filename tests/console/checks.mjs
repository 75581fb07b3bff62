// The checks of the page, in the order in which they run.

import assert from "node:assert/strict";
import { DESKTOP, PHONE, VIEWS, openConsole, select, show, until } from "./harness.mjs";

const MARKUP_NAME = "<img src=x onerror=alert(1)>";

const peerLink = (page, scope, id) => page.locator(`${scope} a[href*="/peer/${id}"]`).first();
const rows = (page) => page.locator("#view tbody tr");
const peerCount = (page, count) => page.locator('#tabs a[href="#catalog"] small').getByText(String(count), { exact: true });
const hasFocus = (locator) => locator.evaluate((element) => element === document.activeElement);

async function assertNoMarkup(page) {
	assert.equal(await page.locator("img, .tap b").count(), 0, "a user's text became an element");
}

async function assertNoOverflow(page, where) {
	const width = await page.evaluate(() => document.documentElement.scrollWidth);
	assert.ok(width <= PHONE.viewport.width, `${where} is ${width} px wide`);
	const excess = await page.locator("#panel").evaluate((panel) => panel.scrollWidth - panel.clientWidth);
	assert.ok(excess <= 0, `the panel of ${where} is ${excess} px too wide`);
}

async function tabTo(page, locator) {
	await locator.waitFor();
	for (let presses = 0; !(await hasFocus(locator)); presses++) {
		assert.ok(presses < 200, `the Tab key does not reach ${locator}`);
		await page.keyboard.press("Tab");
	}
}

/** Waits until the page shows a new report, by the text of the side panel. */
async function nextUpdate(page) {
	const before = await page.locator("#panel").textContent();
	await until(page, "the panel changes", async () => (await page.locator("#panel").textContent()) !== before);
}

/** Hides or shows a page as a change of tabs does. A headless browser shows all of them. */
function setHidden(page, value) {
	return page.evaluate((value) => {
		Object.defineProperty(document, "hidden", { value, configurable: true });
		document.dispatchEvent(new Event("visibilitychange"));
	}, value);
}

const GROUP = {
	...{ id: "ab".repeat(32), name: null, kind: "group", is_collection: false, leader: null, term: 0, committed: 0 },
	...{ is_online: false, members: [], reported_by: null, status: "unknown", tolerated_failures: null, reasons: {} },
	upgrade: null,
	services: null,
	results: {},
};

const peerWith = (id, roles) => ({
	...{ id, roles, is_local: false, addresses: [], labels: {}, tags: [], started_ms: 0, rtt_ms: null },
	...{ has_reported: true, problem: null, is_silent: false, unready: [] },
});

/** Opens a page that gets these sections in place of the node's. */
async function openWith(browser, fixture, given) {
	const opened = await openConsole(browser, fixture.url, DESKTOP);
	const sections = { peers: [], streams: [], groups: [], functions: [], log: [], ...given };
	const body = Object.entries(sections).map(([name, data]) => `event: ${name}\ndata: ${JSON.stringify(data)}\n\n`);
	await opened.page.route("**/events", (route) => route.fulfill({ contentType: "text/event-stream", body: body.join("") }));
	await opened.page.reload();
	return opened;
}

/** Clicks as a mouse does: on whatever lies on top at the element's middle. */
async function clickAt(page, locator) {
	await locator.scrollIntoViewIfNeeded();
	const { x, y, width, height } = await locator.boundingBox();
	await page.mouse.click(x + width / 2, y + height / 2);
}

export const checks = {
	async "the topology shows every node and marks this one"({ page, peers }) {
		await page.locator("#connection", { hasText: "Live" }).waitFor();
		const marks = page.locator(".graph .node, .mosaic a");
		await until(page, `${peers} nodes are drawn`, async () => (await marks.count()) === peers);
		assert.equal(await marks.and(page.locator(".local")).count(), 1);
		await page.locator(".flow, .tile.stream", { hasText: /\d\/s/ }).first().waitFor();
		await page.locator(".tile.group .leader").first().waitFor();
	},

	async "a group without a report is not shown as offline"({ browser, fixture }) {
		const { page, close } = await openWith(browser, fixture, { groups: [GROUP] });
		await page.locator(".tile.group .badge", { hasText: "unknown" }).waitFor();
		assert.equal(await page.locator("#view .badge.bad, #panel dd.bad").count(), 0);
		await close();
	},

	async "a failed group shows its cause, and a function its errors"({ browser, fixture }) {
		const [peer, id] = ["cd".repeat(32), "ef".repeat(32)];
		const serving = { ...GROUP, is_online: true, reported_by: peer, tolerated_failures: 0 };
		const members = [{ peer, role: "none", lag: null, status: "failed" }];
		const groups = [
			{ ...serving, name: "broken", status: "failed", members, reasons: { [peer]: "its snapshot is damaged" } },
			{ ...serving, id, name: "sound", status: "online", tolerated_failures: 2 },
		];
		const errors = [{ peer, returned: 41, failed: 7 }];
		const functions = [{ id, name: "divide", handlers: [{ peer, rate: 1 }], callers: [], errors }];
		const { page, close } = await openWith(browser, fixture, { groups, functions });
		await page.locator("#panel dd.bad", { hasText: "1 of 2" }).waitFor();
		await select(page, "groups", "broken");
		await page.locator("#panel .problem", { hasText: "(failed): its snapshot is damaged" }).waitFor();
		await rows(page).filter({ hasText: /broken.*failed.*no failure/ }).waitFor();
		await rows(page).filter({ hasText: /sound.*online.*2 failures/ }).waitFor();
		await select(page, "functions", "divide");
		await rows(page).locator(".badge.bad", { hasText: "41" }).waitFor();
		await page.locator('table[aria-label="Errors"] tr', { hasText: "417" }).waitFor();
		await close();
	},

	async "a pipeline shows its path, and what it waits for"({ browser, fixture }) {
		const stages = [{ id: "ef".repeat(32), name: "check", handlers: 0 }];
		const counts = { window: 0, oldest_ms: 0, submitted: 9, retries: 0, failed: 0 };
		const state = { waits_for: null, is_stalled: false, unusable: null };
		const idle = { source: "cd".repeat(32), name: "idle", stages, group: [GROUP.id, "chain"], ...counts, ...state };
		const stalled = { ...idle, name: "admit", window: 7, is_stalled: true, waits_for: "a retry of check: <b>down</b>" };
		const { page, close } = await openWith(browser, fixture, { pipelines: [stalled, idle] });
		await show(page, "pipelines");
		await rows(page).filter({ hasText: /admit.*check → chain.*stalled a retry of check: <b>down<.b>7/ }).waitFor();
		await rows(page).filter({ hasText: /idle.*no handler check/ }).waitFor();
		await clickAt(page, page.locator('#tabs a[href="#catalog"]'));
		await page.locator("[data-view=catalog]").waitFor();
		await close();
	},

	async "a mouse reaches each view, and the first subject in it"({ page }) {
		for (const view of VIEWS) {
			await clickAt(page, page.locator(`#tabs a[href="#${view}"]`));
			await page.locator(`[data-view=${view}]`).waitFor();

			const subject = page.locator("#view a.name").first();
			if ((await subject.count()) === 0) continue;
			const target = await subject.getAttribute("href");
			await clickAt(page, subject);
			await until(page, `the subject in ${view} opens`, async () => page.url().endsWith(target));
		}
		await show(page, "topology");
	},

	async "a long name of a node is cut before its end"({ browser, fixture }) {
		const peer = peerWith("ab".repeat(32), ["api"]);
		const peers = [{ ...peer, labels: { name: `${"sequencer".repeat(9)}-12` } }];
		const roles = [{ name: "api", wanted: 1, nodes: [peer.id], ready: [peer.id] }];
		const { page, close } = await openWith(browser, fixture, { peers, roles, flows: [] });

		for (const view of ["topology", "flow"]) {
			await show(page, view);
			const link = peerLink(page, "#view", peer.id);
			const [whole, end] = [await link.boundingBox(), await link.getByText("-12", { exact: true }).boundingBox()];
			assert.ok(end.width > 0 && end.x + end.width <= whole.x + whole.width, view);
		}
		await close();
	},

	async "only a network with roles has the flow view, which draws cycles and warns of missing nodes"({ page: plain, browser, fixture }) {
		assert.equal(await plain.locator('#tabs a[href="#flow"]').count(), 0);

		const [api, both, bare] = ["ab", "cd", "ef"].map((byte) => byte.repeat(32));
		const peers = [peerWith(api, ["api"]), peerWith(both, ["store", MARKUP_NAME]), peerWith(bare, [])];
		const roles = [
			{ name: "api", wanted: 2, nodes: [api], ready: [api] },
			{ name: "store", wanted: 1, nodes: [both], ready: [both] },
			{ name: MARKUP_NAME, wanted: 0, nodes: [both], ready: [both] },
			{ name: "mailer", wanted: 1, nodes: [], ready: [] },
			{ name: "auditor", wanted: 0, nodes: [], ready: [] },
		];
		const mixed = `store+${MARKUP_NAME}`;
		const flows = [
			{ from: mixed, to: "api", kind: "outbox", name: "shop", rate: null },
			{ from: "api", to: mixed, kind: "client", name: "shop", rate: 2 },
			{ from: "api", to: "api", kind: "call", name: MARKUP_NAME, rate: 0 },
			...["a", "b", "c", "d"].map((name) => ({ from: "no role", to: "api", kind: "stream", name, rate: 10 })),
		];
		const { page, problems, close } = await openWith(browser, fixture, { peers, roles, flows });
		await page.locator(".flow", { hasText: /4 flows.*40\.0\/s/ }).waitFor();
		assert.deepEqual(await page.locator(".role > b").allTextContents(), ["api", "mailer", "no role", mixed]);
		assert.deepEqual(await page.locator(".role .badge.warning, .role .badge.bad").allTextContents(), ["1 of 2 ready", "0 of 1 ready"]);
		await page.locator("#panel .problem", { hasText: "Role mailer" }).waitFor();
		assert.equal(await rows(page).count(), flows.length);
		await assertNoMarkup(page);

		const left = async (id) => (await peerLink(page, ".role", id).boundingBox()).x;
		assert.ok((await left(bare)) < (await left(api)) && (await left(api)) < (await left(both)), "the flow runs from left to right");
		await tabTo(page, peerLink(page, ".role", both));
		await page.keyboard.press("Enter");
		await page.locator("#panel li", { hasText: MARKUP_NAME }).waitFor();

		await page.setViewportSize(PHONE.viewport);
		await until(page, "the flow runs downwards", async () => (await page.locator(".graph").boundingBox()).width < 2 * PHONE.viewport.width);
		await assertNoOverflow(page, "flow");
		assert.deepEqual(problems, []);
		await close();
	},

	async "a group shows its version, and who holds its switch back"({ browser, fixture }) {
		const [old, next] = ["cd".repeat(32), "ef".repeat(32)];
		const upgrade = {
			agreed: { number: 1, types: "0123456789" },
			others: { [next]: { number: 2, types: "9876543210" } },
			holds: [{ peer: old, reason: "other-types", text: "runs other types" }],
		};
		const { page, close } = await openWith(browser, fixture, { groups: [{ ...GROUP, name: "mixed", upgrade }] });
		await select(page, "groups", "mixed");
		await page.locator("#panel dd", { hasText: "1 (0123456789) upgrading" }).waitFor();
		await page.locator("#panel li", { hasText: /^cdcd.* runs other types/ }).waitFor();
		await page.locator("#panel li", { hasText: /^efef.*: 2 \(9876543210\)/ }).waitFor();
		await close();
	},

	async "a problem with results is a fault, and a rollout is none"({ browser, fixture }) {
		const [peer, id] = ["cd".repeat(32), "ef".repeat(32)];
		const serving = { ...GROUP, is_online: true, reported_by: peer, status: "online" };
		const differing = {
			...{ build: MARKUP_NAME, is_confirmed: false, is_other_build: false, differs_at: 7, loads: 2 },
			...{ recomputed: null, is_closed: false, problem: null },
		};
		const groups = [
			{ ...serving, name: "random", results: { [peer]: { ...differing, problem: MARKUP_NAME } } },
			{ ...serving, id, name: "rolling", results: { [peer]: { ...differing, is_other_build: true, recomputed: [3, 5] } } },
		];
		const { page, close } = await openWith(browser, fixture, { groups });
		await page.locator(".tile.group .badge.bad", { hasText: "fault" }).waitFor();
		await select(page, "groups", "random");
		await page.locator("#panel .problem", { hasText: MARKUP_NAME }).waitFor();
		await page.locator('table[aria-label="Builds"] tr', { hasText: `${MARKUP_NAME}differs2` }).waitFor();
		await assertNoMarkup(page);
		await select(page, "groups", "rolling");
		await page.locator("#panel .caution", { hasText: /after command 7.*finish it or roll back/ }).waitFor();
		await page.locator("#panel .caution", { hasText: "commands 3 to 5 were computed anew" }).waitFor();
		assert.equal(await page.locator("#panel :is(.problem, .bad)").count(), 0);
		await close();
	},

	async "a group shows its timers, and how far its subscribers are behind"({ browser, fixture }) {
		const outboxes = [{ name: "sold", len: 12, subscribers: 1, lags: [["<b>mailer", 7]] }];
		const services = { client_requests: 3, keys: 1, timers: [["close_lots", null]], outboxes };
		const { page, close } = await openWith(browser, fixture, { groups: [{ ...GROUP, name: "house", services }] });
		await select(page, "groups", "house");
		await page.locator("#panel li", { hasText: "Timer close_lots: no deadline" }).waitFor();
		await page.locator("#panel li", { hasText: "<b>mailer: 7 behind" }).waitFor();
		await close();
	},

	async "a service shows which host holds and leads each shard, and its moves"({ browser, fixture }) {
		const [ada, ben, cleo, dead] = ["a1", "b2", "c3", "d4"].map((digits) => digits.repeat(32));
		const member = (peer, role, status = "online") => ({ peer, role, status, lag: 0 });
		const members = [member(ada, "leader"), member(ben, "voter"), member(dead, "voter", "unreachable")];
		const shard = { ...GROUP, name: "wallet/0", status: "online", sharded_service: "cd".repeat(32), members };
		const host = (peer, held, planned) => ({
			...{ peer, held, planned, led: [], founding: { Ok: "1" }, refusal: null, stuck_mail: [], paused: null },
		});
		const hosts = [host(ada, [0], [0]), host(ben, [0], []), { ...host(cleo, [], [0]), stuck_mail: [MARKUP_NAME] }];
		const sharded = [{ id: shard.sharded_service, name: "wallet", shards: [shard.id, null], online: 1, moving: 1, hosts }];

		const { page, close } = await openWith(browser, fixture, { sharded, groups: [shard] });
		await page.locator('#tabs a[href="#groups"] small', { hasText: "0" }).waitFor();
		await show(page, "shards");
		await page.locator(".sharded h2", { hasText: "1 of 2 shards online1 moving" }).waitFor();
		const states = await page.locator(".squares > :first-child").evaluateAll((all) => all.map((it) => it.className));
		assert.deepEqual(states, ["shard leads", "shard leaves", "shard arrives", "shard lost"]);
		await page.locator(".sharded .problem", { hasText: MARKUP_NAME }).waitFor();
		await assertNoMarkup(page);
		await page.locator(".squares .leads").click();
		await page.locator("#panel h2", { hasText: "wallet/0" }).waitFor();
		await close();
	},

	async "a connection that stays silent is shown as lost"({ browser, fixture }) {
		const { page, close } = await openConsole(browser, fixture.url, DESKTOP);
		await page.clock.install();
		await page.route("**/events", () => {});
		await page.reload();
		await page.locator("#connection", { hasText: "Connecting" }).waitFor();
		await page.clock.runFor(36_000);
		await page.locator("#connection", { hasText: "Disconnected" }).waitFor({ timeout: 5000 });
		await close();
	},

	async "hidden tabs give up their connections, and catch up when shown"({ browser, fixture }) {
		const { page, problems, close } = await openConsole(browser, fixture.url, DESKTOP);
		await select(page, "streams", "sensors.temperature");
		// A browser allows six connections to one host, and each of these tabs opens two.
		let tab = page;
		for (let hidden = 0; hidden < 6; hidden++) {
			await setHidden(tab, true);
			tab = await page.context().newPage();
			await tab.goto(page.url());
			await tab.locator(".tap code").first().waitFor();
		}
		await page.locator("#connection", { hasText: "Connecting" }).waitFor();
		await setHidden(page, false);
		await page.locator("#connection", { hasText: "Live" }).waitFor();
		await nextUpdate(page);
		assert.deepEqual(problems, []);
		await close();
	},

	async "a feed tells proxies not to buffer it"({ page }) {
		const [response] = await Promise.all([page.waitForResponse("**/events"), page.reload()]);
		assert.equal(response.headers()["x-accel-buffering"], "no");
		assert.match(response.headers()["cache-control"], /no-transform/);
	},

	async "a node joins and leaves"({ page, fixture, peers }) {
		const id = await fixture.command("join");
		await peerLink(page, "#view", id).click();
		await page.locator("#panel dt", { hasText: "Uptime" }).waitFor();
		await peerCount(page, peers + 1).waitFor();
		assert.equal(await fixture.command("leave"), id);
		await peerLink(page, "#view", id).waitFor({ state: "detached" });
		await page.locator("#panel", { hasText: "not in the network" }).waitFor();
		await show(page, "events");
		await page.locator("#view [data-kind=joined]").first().waitFor();
		await page.locator("#view [data-kind=left]", { hasText: `node-${peers}` }).first().waitFor();
	},

	async "the search narrows the catalog and survives a reload"({ page }) {
		await show(page, "catalog");
		const id = await rows(page).last().locator("td.id").textContent();
		await page.locator("#search").fill(id.toUpperCase());
		await until(page, "one peer is listed", async () => (await rows(page).count()) === 1);
		await page.reload();
		await until(page, "one peer is listed again", async () => (await rows(page).count()) === 1);
		assert.equal(await rows(page).locator("td.id").textContent(), id);
		await page.locator("#search").fill("no such peer anywhere");
		await page.getByText("No peers match").waitFor();
	},

	async "markup in a name stays text"({ page }) {
		await select(page, "catalog", MARKUP_NAME);
		await assertNoMarkup(page);
		for (const view of VIEWS) {
			await show(page, view);
			await assertNoMarkup(page);
		}
	},

	async "a group shows its lag and a change of its leader"({ page, fixture }) {
		await select(page, "groups", "bank.ledger");
		const members = page.locator('table[aria-label="Members"] tbody tr');
		await members.filter({ hasText: /voteronline\d/ }).nth(1).waitFor();
		const leader = await fixture.command("step-down");
		await peerLink(page, "#panel dl", leader).waitFor();
		await rows(page).filter({ hasText: "bank.ledger" }).locator(`a[href*="${leader}"]`).waitFor();
		await members.filter({ hasText: "leader" }).locator(`a[href*="${leader}"]`).waitFor();
		await show(page, "events");
		await page.locator("#view [data-kind=leader]", { hasText: "bank.ledger" }).first().waitFor();
	},

	async "a tap shows datums as text, and is open only while it is shown"({ page, feeds }) {
		await select(page, "streams", "sensors.temperature");
		await rows(page).filter({ hasText: /sensors\.temperature.*\d\/s/ }).waitFor();
		await page.locator(".tap code", { hasText: /"sensor":\s*"<b>roof<\/b>"/ }).first().waitFor();
		await assertNoMarkup(page);
		assert.equal(feeds.size, 1);
		await page.locator("#pause").click();
		await until(page, "the paused tap is closed", () => feeds.size === 0);
		await page.locator("#pause").click();
		await until(page, "the tap is open again", () => feeds.size === 1);
		await show(page, "streams");
		await until(page, "the hidden tap is closed", () => feeds.size === 0);
	},

	async "a tap whose connection is silent is opened again"({ browser, fixture }) {
		const { page, problems, feeds, close } = await openConsole(browser, fixture.url, DESKTOP);
		await page.clock.install();
		// The first request gets no response.
		await page.route(/\/tap\?/, () => {}, { times: 1 });
		await select(page, "streams", "sensors.temperature");
		await until(page, "the tap is requested", () => feeds.size === 1);
		await page.clock.fastForward(35_000);
		await page.locator(".tap code").first().waitFor();
		assert.deepEqual(problems, []);
		await close();
	},

	async "a collection shows its values and their change"({ page, fixture, feeds }) {
		await select(page, "collections", "game.scores");
		await page.locator(".values tr", { hasText: /alice"?3/ }).waitFor();
		assert.equal(await fixture.command("score"), "ok");
		await page.locator(".values tr", { hasText: /bob"?7/ }).waitFor();
		await show(page, "collections");
		await until(page, "the hidden values are closed", () => feeds.size === 0);
	},

	async "a function shows its handlers"({ page }) {
		await select(page, "functions", "math.add");
		await page.locator('table[aria-label="Handlers"] a').first().waitFor();
	},

	async "the keyboard is enough, and the focus survives updates"({ page }) {
		await show(page, "topology");
		await page.reload();
		await tabTo(page, page.locator('#tabs a[href="#streams"]'));
		await page.keyboard.press("Enter");
		await page.locator("[data-view=streams]").waitFor();
		await page.keyboard.press("/");
		await page.keyboard.type("sensors.temperature");
		const link = rows(page).first().locator("a", { hasText: "sensors.temperature" });
		await link.waitFor();
		await page.keyboard.press("ArrowDown");
		assert.ok(await hasFocus(link), "the arrow key does not lead from the search to the list");
		await page.keyboard.press("Enter");
		const producer = page.locator('table[aria-label="Flows"] a').first();
		await tabTo(page, producer);
		await nextUpdate(page);
		assert.ok(await hasFocus(producer), "an update took the focus");
		await page.keyboard.press("Escape");
		await page.locator("#panel").waitFor({ state: "hidden" });
		assert.ok(await hasFocus(link), "the focus did not return to the list");
	},

	async "the theme follows the system and the toggle"({ page }) {
		const isDark = () =>
			page.evaluate(() => Number(getComputedStyle(document.documentElement).backgroundColor.match(/\d+/)[0]) < 128);
		assert.equal(await isDark(), false);
		await page.emulateMedia({ colorScheme: "dark" });
		await until(page, "the page is dark", isDark);
		await page.locator("#theme").click();
		assert.equal(await isDark(), false);
		await page.reload();
		assert.equal(await isDark(), false, "the chosen theme was forgotten");
		await page.locator("#theme").click();
		assert.equal(await isDark(), true);
	},

	async "every view fits a phone"({ browser, fixture }) {
		const { page, problems, close } = await openConsole(browser, fixture.url, PHONE);
		for (const view of VIEWS) {
			await show(page, view);
			await assertNoOverflow(page, view);
		}
		const selections = [
			["catalog", MARKUP_NAME, "dl"],
			["streams", "sensors.temperature", ".tap"],
			["collections", "game.scores", ".values"],
		];
		for (const [view, name, content] of selections) {
			await select(page, view, name);
			await page.locator(`#panel ${content}`).waitFor();
			await assertNoOverflow(page, name);
			await page.locator("#panel .close").tap();
		}
		assert.deepEqual(problems, []);
		await close();
	},
};

/** Ends the fixture, and checks that the page says so. */
export async function checkLostConnection(browser, fixture) {
	const { page, problems, close } = await openConsole(browser, fixture.url, DESKTOP);
	await fixture.stop();
	await page.locator("#lost", { hasText: "connection to the node is lost" }).waitFor();
	assert.deepEqual(problems.filter((problem) => !problem.includes("Failed to load resource")), []);
	await close();
}
