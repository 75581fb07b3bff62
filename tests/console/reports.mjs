// Takes screenshots of the console and measures what it costs.

import { readFileSync, readdirSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as elapse } from "node:timers/promises";
import { DESKTOP, PHONE, VIEWS, openConsole, select, show } from "./harness.mjs";

const LOADS = 5;
const MEASURE_MS = 20_000;

/** The subject to select in a view, and what its panel shows once it is complete. */
const SELECTIONS = {
	streams: ["sensors.temperature", ".tap li:nth-child(5)"],
	groups: ["bank.ledger", "table"],
	collections: ["game.scores", ".values"],
};

export async function takeScreenshots(browser, url, folder) {
	await mkdir(folder, { recursive: true });
	const screens = { light: DESKTOP, dark: { ...DESKTOP, colorScheme: "dark" }, phone: PHONE };
	for (const [screen, options] of Object.entries(screens)) {
		const { page, close } = await openConsole(browser, url, options);
		await page.locator(".flow, .tile.stream", { hasText: /\d\/s/ }).first().waitFor();
		const take = async (name) => {
			await page.mouse.move(0, 0);
			await page.screenshot({ path: join(folder, `${name}-${screen}.png`) });
		};
		for (const view of VIEWS) {
			await show(page, view);
			await take(view);
			if (view === "topology") {
				await page.locator(".graph .node, .mosaic a").nth(1).click();
				await page.locator("#panel .close").waitFor();
			} else if (view in SELECTIONS) {
				await select(page, view, SELECTIONS[view][0]);
				await page.locator(`#panel ${SELECTIONS[view][1]}`).first().waitFor();
			} else {
				continue;
			}
			await take(`${view}-selected`);
		}
		await close();
	}
}

/** Runs in the page. Resolves with the time from navigation to the end of the first frame with data. */
function watchFirstPaint() {
	window.firstPaint = new Promise((resolve) => {
		const observer = new MutationObserver(() => {
			if (!document.querySelector("[data-view]")) return;
			observer.disconnect();
			requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
		});
		observer.observe(document, { childList: true, subtree: true });
	});
}

async function firstPaint(browser, url) {
	const context = await browser.newContext(DESKTOP);
	const page = await context.newPage();
	await page.addInitScript(watchFirstPaint);
	await page.goto(url);
	const ms = await page.evaluate(() => window.firstPaint);
	await context.close();
	return Math.round(ms);
}

/** Returns the processor seconds of the node that serves the console. Linux only. */
function nodeSeconds({ child }) {
	const read = (thread, file) => readFileSync(`/proc/${child.pid}/task/${thread}/${file}`, "utf8");
	const threads = readdirSync(`/proc/${child.pid}/task`).filter((thread) => read(thread, "comm") === "console-node\n");
	return threads.reduce((total, thread) => total + Number.parseInt(read(thread, "schedstat")) / 1e9, 0);
}

export async function printFigures(browser, fixture, peers) {
	const { url } = fixture;
	const alone = nodeSeconds(fixture);
	await elapse(MEASURE_MS);
	const nodeShare = (before, seconds) => `${((100 * (nodeSeconds(fixture) - before)) / seconds).toFixed(1)} %`;
	console.log(`${peers} peers, no page: the node takes ${nodeShare(alone, MEASURE_MS / 1000)} of a core`);

	const times = [];
	for (let load = 0; load < LOADS; load++) times.push(await firstPaint(browser, url));
	times.sort((a, b) => a - b);
	console.log(
		`${peers} peers, first paint with data: ${times[LOADS >> 1]} ms ` +
			`(median of ${LOADS} loads with an empty cache, ${times[0]} to ${times.at(-1)} ms)`,
	);

	const session = await browser.newBrowserCDPSession();
	const processes = async () => (await session.send("SystemInfo.getProcessInfo")).processInfo;
	const { page, close } = await openConsole(browser, url, DESKTOP);
	for (const view of ["topology", "catalog"]) {
		await show(page, view);
		const before = new Map((await processes()).map(({ id, cpuTime }) => [id, cpuTime]));
		const [start, nodeBefore] = [performance.now(), nodeSeconds(fixture)];
		await elapse(MEASURE_MS);
		const after = await processes();
		const seconds = (performance.now() - start) / 1000;
		const share = (list) => {
			const used = list.reduce((total, { id, cpuTime }) => total + cpuTime - (before.get(id) ?? 0), 0);
			return `${((100 * used) / seconds).toFixed(1)} %`;
		};
		console.log(
			`${peers} peers, ${view} for ${MEASURE_MS / 1000} s: the page takes ` +
				`${share(after.filter(({ type }) => type === "renderer"))} of a core, the whole browser ${share(after)}, ` +
				`the node ${nodeShare(nodeBefore, seconds)}`,
		);
	}
	await close();
}
