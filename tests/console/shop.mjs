// Tests the example `shop`: Chromium buys seats while nodes are killed and a fix is rolled out.
//
//     node tests/console/shop.mjs target/debug [PICTURE]
//
// The build without the fix is `shop-7`, which the test `guide::tutorial::each_step_runs` builds. PICTURE
// receives the README's screenshot, from a run that has the fix throughout.
// The exit codes are those of `browser.mjs`.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { copyFile, mkdtemp, readFile, rename, rm } from "node:fs/promises";
import { get } from "node:http";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { TIMEOUT_MS, findChromium, launchChromium, until, within } from "./harness.mjs";

const STREAMS = 5000;
const MARKUP = `<img src=x onerror="alert(1)">`;
const MAIL = "mailer-1 | mail ";
const NAMES = ["Ada", "Bob", "Cy", "Zoë", "Eve"];

const [folder, picture] = process.argv.slice(2);
const chromium = findChromium();
if (!chromium) {
	console.error("skipped: Chromium is not installed; put it on PATH or set CHROMIUM");
	process.exit(77);
}
const cwd = await mkdtemp(join(tmpdir(), "shop-"));
const env = { ...process.env, MOSAIK_NETWORK: crypto.randomUUID(), MOSAIK_OFFLINE: "true", MOSAIK_CONSOLE: "false" };

/** @param {string} example */
async function install(example) {
	await copyFile(resolve(folder, "examples", example), join(cwd, "next"));
	await rename(join(cwd, "next"), join(cwd, "shop"));
}

/** @type {(command: string) => Promise<string>} */
const mosaik = (command) =>
	new Promise((done) => execFile(resolve(folder, "mosaik-command"), [command], { env }, (_, output) => done(output)));

const leader = async () => /\((server-\d)\) +leader/.exec(await mosaik("groups"))[1];

await install(picture ? "shop" : "shop-7");
// With the usual limit on open files, which an API node must raise. It then has 5,130 event streams at most.
const demo = spawn("sh", ["-c", "ulimit -Sn 1024 && ulimit -Hn 7600 && exec ./shop demo"], { cwd, env, detached: true, stdio: ["ignore", "pipe", "pipe"] });
/** @type {string[]} */
const lines = [];
createInterface({ input: demo.stdout }).on("line", (line) => lines.push(line.replace(/ +\| /, " | ")));
createInterface({ input: demo.stderr }).on("line", (line) => lines.push(line) && console.error(line));
/** @type {(prefix: string) => string | undefined} */
const printed = (prefix) => lines.findLast((line) => line.startsWith(prefix))?.slice(prefix.length);
/** @type {(name: string) => number} */
const pid = (name) => Number(printed(`${name} is process `));

let browser;
try {
	browser = await launchChromium(chromium);
	const page = await browser.newPage({ viewport: { width: 1000, height: 490 } });
	page.setDefaultTimeout(TIMEOUT_MS);
	/** @type {string[]} */
	const problems = [];
	page.on("pageerror", (error) => problems.push(error.message));
	page.on("dialog", (dialog) => problems.push(dialog.message()) && dialog.dismiss());
	await page.addInitScript(() => {
		window.received = [];
		window.EventSource = class extends EventSource {
			constructor(/** @type {string} */ url) {
				super(url);
				for (const type of ["state", "message", "reset"]) {
					this.addEventListener(type, (event) => received.push(`${type} ${event.lastEventId.split("-")[1]}`));
				}
			}
		};
	});
	// The first response to each purchase is lost, so that the page repeats it.
	const keys = new Set();
	await page.route("**/orders", async (route) => {
		const key = route.request().headers()["idempotency-key"];
		if (keys.has(key)) return route.continue();
		keys.add(key);
		await route.fetch().catch(() => {});
		await route.abort();
	});
	await until(page, "the demo prints its address", () => printed("the shop is at "));
	const url = printed("the shop is at ");
	await page.goto(url);

	/** @type {{id: string, seat: number, total: string, buyer: string}[]} */
	const bought = [];
	const seats = page.locator("#seats button");
	const nextSeat = () => ((bought.length * 37) % 96) + 1;
	const hold = async (/** @type {string} */ buyer) => {
		await page.locator("#buyer").fill(buyer);
		await seats.nth(nextSeat() - 1).click();
		await page.getByText(`Seat ${nextSeat()} is held`).waitFor();
		await seats.nth(nextSeat() - 1).and(page.locator(".held")).waitFor();
	};
	const pay = async () => {
		const seat = nextSeat();
		await seats.nth(seat - 1).click();
		const [, total, id] = /for (\S+)\. Order (\S+)/.exec(await page.getByText(`Seat ${seat} is yours`).innerText());
		bought.push({ id, seat, total, buyer: await page.locator("#buyer").inputValue() });
	};
	const buy = (buyer = NAMES[bought.length % NAMES.length]) => hold(buyer).then(pay);
	/** @type {(name: string, signal: string) => Promise<void>} */
	const restart = async (name, signal) => {
		const old = pid(name);
		await hold("Max");
		await Promise.all([page.waitForRequest("**/orders").then(() => process.kill(old, signal)), pay()]);
		await until(page, `${name} is back`, async () => {
			const isStarted = pid(name) !== old;
			const [status] = await Promise.all([mosaik("status"), bought.length < 70 && buy()]);
			return isStarted && status.includes("is healthy: 7 of 7");
		});
	};

	await buy();
	await restart(await leader(), "SIGKILL");
	await restart("api-1", "SIGKILL");
	await restart("mailer-1", "SIGKILL");
	await install("shop");
	for (const name of ["server-1", "server-2", "server-3", "api-2", "api-1"]) await restart(name, "SIGTERM");
	await hold("Ada");
	if (picture) await page.screenshot({ path: picture });
	await pay();

	const api = new URL(printed("api-1 | listening at ")).host;
	/** @returns {Promise<{text: string, isOpen: boolean}>} */
	const openStream = async () => {
		const [response] = await once(get(`http://${api}/seats`, { agent: false }), "response");
		const stream = { text: "", isOpen: true };
		response.on("data", (data) => (stream.text += data)).on("close", () => (stream.isOpen = false));
		response.on("error", () => {});
		return stream;
	};
	const streams = [];
	while (streams.length < STREAMS) {
		streams.push(...(await within("streams to open", Promise.all(Array.from({ length: 50 }, openStream)))));
	}
	await restart(await leader(), "SIGKILL");
	await buy(MARKUP);
	const sale = `${JSON.stringify(MARKUP)},"is_sold":true`;
	await until(page, "all streams have the sale", () => streams.every((stream) => stream.text.includes(sale)));
	assert(streams.every((stream) => stream.isOpen));
	await assert.rejects(async () => {
		while (streams.length < STREAMS + 200) streams.push(await openStream());
	});
	assert((await fetch(`http://${api}/healthz`)).ok);
	const memory = /VmRSS:\s*(.*)/.exec(await readFile(`/proc/${pid("api-1")}/status`, "utf8"))[1];

	// The page got the state once, and then a hold and a sale for each purchase.
	await until(page, "the map has all sales", async () => (await page.locator(".sold").count()) === bought.length);
	const changes = Array.from({ length: 2 * bought.length }, (_, at) => `message ${97 + at}`);
	assert.deepEqual(await page.evaluate(() => received), ["state 96", ...changes]);
	for (const { seat, buyer } of bought) assert.equal(await seats.nth(seat - 1).textContent(), buyer);
	if (!picture) assert.match(bought.map((order) => order.total).join(" "), /^(21\.39250 )+(21\.39 ?)+$/);

	const orders = [];
	for (let next; (next = await (await fetch(`${url}orders/from/${(orders.at(-1)?.seat ?? 0) + 1}`)).json()).length; ) {
		orders.push(...next);
	}
	assert.deepEqual(orders, bought.map(({ buyer, ...order }) => order).sort((a, b) => a.seat - b.seat));
	await until(page, "the last ticket is mailed", () => printed(MAIL).includes(bought.at(-1).id));
	// A mailer that was killed repeats mails, with their offsets.
	const mails = new Set(lines.filter((line) => line.startsWith(MAIL)));
	assert.deepEqual([...mails].map((mail) => mail.slice(MAIL.length).split(" ")[2]), bought.map((order) => order.id));
	assert.deepEqual(problems, []);

	process.kill(-demo.pid, "SIGINT");
	await within("the demo and its nodes to end", once(demo, "close"));
	console.log(`ok: ${bought.length} purchases counted once; ${STREAMS} event streams on a node of ${memory}`);
} finally {
	if (demo.exitCode === null && demo.signalCode === null) process.kill(-demo.pid, "SIGKILL");
	await browser?.close();
	await rm(cwd, { recursive: true, maxRetries: 10 });
}
