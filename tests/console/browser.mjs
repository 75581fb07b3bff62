// Tests the console's page in headless Chromium against a live network.
//
//     npm install --prefix tests/console
//     node tests/console/browser.mjs PROGRAM [--peers 50] [--screenshots DIR] [--figures]
//
// PROGRAM is the fixture: it runs the nodes, prints the console's URL, and responds with
// one line to each of the commands `join`, `leave`, `step-down` and `score`.
// Exits with 1 on failure, and with 77 if Chromium is neither in $CHROMIUM nor on $PATH.
// $TIME_FACTOR scales the timeouts.

import assert from "node:assert/strict";
import { parseArgs } from "node:util";
import { checkLostConnection, checks } from "./checks.mjs";
import { DESKTOP, Fixture, findChromium, launchChromium, openConsole } from "./harness.mjs";
import { printFigures, takeScreenshots } from "./reports.mjs";

const USAGE = "usage: browser.mjs PROGRAM [--peers 50] [--screenshots DIR] [--figures]";

function readArguments() {
	const { values, positionals } = parseArgs({
		allowPositionals: true,
		options: {
			peers: { type: "string", default: "50" },
			screenshots: { type: "string" },
			figures: { type: "boolean" },
		},
	});
	const peers = Number(values.peers);
	if (positionals.length !== 1 || !Number.isInteger(peers) || peers < 3) {
		throw new Error(`${USAGE}\n--peers is at least 3`);
	}
	return { ...values, peers, program: positionals[0] };
}

async function step(name, run) {
	try {
		await run();
	} catch (error) {
		throw new Error(`${name}\n${error.message}`);
	}
	console.log(`ok: ${name}`);
}

async function run(chromium, { program, peers, screenshots, figures }) {
	const fixture = new Fixture(program, peers);
	let browser;
	try {
		await step(`the fixture starts ${peers} nodes`, () => fixture.start());
		browser = await launchChromium(chromium);
		let opened;
		await step("the page loads", async () => (opened = await openConsole(browser, fixture.url, DESKTOP)));
		for (const [name, check] of Object.entries(checks)) {
			await step(name, async () => {
				try {
					await check({ ...opened, browser, fixture, peers });
				} finally {
					// An error in the page is reported in place of the timeout that it causes.
					assert.deepEqual(opened.problems, []);
				}
			});
		}
		await opened.close();
		if (screenshots) await step(`screenshots in ${screenshots}`, () => takeScreenshots(browser, fixture.url, screenshots));
		if (figures) await printFigures(browser, fixture, peers);
		await step("a lost connection is shown", () => checkLostConnection(browser, fixture));
	} finally {
		fixture.kill();
		await browser?.close();
	}
}

try {
	const options = readArguments();
	const chromium = findChromium();
	if (!chromium) {
		console.error("skipped: Chromium is not installed; put it on PATH or set CHROMIUM");
		process.exit(77);
	}
	await run(chromium, options);
} catch (error) {
	console.error(`FAILED: ${error.message}`);
	process.exit(1);
}
