// Starts the fixture and Chromium, and opens pages that record what must not happen.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";

export const TIMEOUT_MS = 60_000 * (Number(process.env.TIME_FACTOR) || 1);
export const DESKTOP = { viewport: { width: 1360, height: 860 } };
export const PHONE = { viewport: { width: 360, height: 740 }, deviceScaleFactor: 2, isMobile: true, hasTouch: true };
export const VIEWS = ["topology", "catalog", "streams", "groups", "collections", "functions", "pipelines", "events"];

/** Returns the path of Chromium, from `$CHROMIUM` or else from `$PATH`. */
export function findChromium() {
	const names = process.env.CHROMIUM ? [process.env.CHROMIUM] : ["chromium", "chromium-browser"];
	const folders = (process.env.PATH ?? "").split(delimiter);
	return names
		.flatMap((name) => (name.includes("/") ? [name] : folders.map((folder) => join(folder, name))))
		.find((path) => existsSync(path));
}

export async function launchChromium(executablePath) {
	const { chromium } = await import("playwright-core");
	const args = [
		"--disable-gpu",
		"--disable-quic",
		"--no-first-run",
		"--disable-background-networking",
		"--disable-component-update",
		"--disable-sync",
	];
	return chromium.launch({ executablePath, args, timeout: TIMEOUT_MS });
}

/** Fails with the name of what is awaited if `promise` does not settle in time. */
export async function within(what, promise, ms = TIMEOUT_MS) {
	let timer;
	const timeout = new Promise((_, reject) => {
		timer = setTimeout(() => reject(new Error(`waited ${ms / 1000} s for ${what}`)), ms);
	});
	return Promise.race([promise, timeout]).finally(() => clearTimeout(timer));
}

/** Tests `condition` after each frame of the page until it holds. */
export async function until(page, what, condition) {
	const deadline = Date.now() + TIMEOUT_MS;
	while (!(await condition())) {
		if (Date.now() > deadline) throw new Error(`waited ${TIMEOUT_MS / 1000} s until ${what}`);
		await page.evaluate(() => new Promise(requestAnimationFrame));
	}
}

/** The program that runs the network and its console, and changes it on command. */
export class Fixture {
	constructor(program, peers) {
		this.child = spawn(program, ["--peers", String(peers)], { stdio: ["pipe", "pipe", "inherit"] });
		this.lines = createInterface({ input: this.child.stdout })[Symbol.asyncIterator]();
		// A write to a fixture that has ended is reported as its missing response.
		this.child.stdin.on("error", () => {});
	}

	async start() {
		await once(this.child, "spawn");
		this.url = await this.#line("the console's URL");
	}

	command(name) {
		this.child.stdin.write(`${name}\n`);
		return this.#line(`the response to \`${name}\``);
	}

	async #line(what) {
		const { done, value } = await within(what, this.lines.next(), 5 * TIMEOUT_MS);
		if (done) throw new Error(`the fixture ended before ${what}`);
		return value.trim();
	}

	async stop() {
		if (this.child.exitCode !== null || this.child.signalCode !== null) return;
		this.child.stdin.end();
		await within("the fixture to end", once(this.child, "exit"));
	}

	kill() {
		this.child.kill("SIGKILL");
	}
}

/**
 * Opens the console in a new browser profile. `problems` collects errors, dialogs and
 * forbidden requests, and `feeds` holds the requests for taps and values that are open.
 */
export async function openConsole(browser, url, options) {
	const context = await browser.newContext({ colorScheme: "light", ...options });
	context.setDefaultTimeout(TIMEOUT_MS);
	const page = await context.newPage();
	const problems = [];
	const feeds = new Set();
	page.on("console", (message) => message.type() === "error" && problems.push(`console error: ${message.text()}`));
	page.on("pageerror", (error) => problems.push(`uncaught error: ${error.stack}`));
	page.on("dialog", (dialog) => {
		problems.push(`dialog: ${dialog.message()}`);
		dialog.dismiss();
	});
	page.on("request", (request) => {
		const target = new URL(request.url());
		if (target.protocol !== "data:" && target.origin !== new URL(url).origin) {
			problems.push(`request to another host: ${target}`);
		}
		if (request.method() !== "GET") problems.push(`${request.method()} request: ${target}`);
		if (/\/(tap|values)$/.test(target.pathname)) feeds.add(request);
	});
	page.on("requestfinished", (request) => feeds.delete(request));
	page.on("requestfailed", (request) => feeds.delete(request));
	await page.goto(url);
	await page.locator("[data-view]").waitFor();
	return { page, problems, feeds, close: () => context.close() };
}

/** Shows a view with nothing selected. */
export async function show(page, view) {
	await page.locator(`#tabs a[href="#${view}"]`).click();
	await page.locator(`[data-view=${view}]`).waitFor();
	await page.locator("#panel .close").waitFor({ state: "detached" });
}

/** Finds a subject in a view by its name, and selects it. */
export async function select(page, view, name) {
	await show(page, view);
	const link = page.locator("#view a.name").getByText(name, { exact: true });
	if (!(await link.isVisible())) await page.locator("#search").fill(name);
	await link.click();
	await page.locator("#panel h2", { hasText: name }).waitFor();
}
