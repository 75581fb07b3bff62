// Tests `tour --console`: it opens a browser at a page that shows its nodes at work.
//
//     node tests/console/tour.mjs PROGRAM [PICTURE]
//
// PICTURE receives the screenshot for the README. The exit codes are those of `browser.mjs`.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { findChromium, launchChromium, openConsole, select, until, within } from "./harness.mjs";

const [program, picture] = process.argv.slice(2);
const chromium = findChromium();
if (!chromium) {
	console.error("skipped: Chromium is not installed; put it on PATH or set CHROMIUM");
	process.exit(77);
}

// `echo` stands in for the browser, and prints the URL on a line of its own.
const env = { ...process.env, BROWSER: "echo" };
const tour = spawn(program, ["--console"], { env, stdio: ["ignore", "pipe", "inherit"] });
const opened = new Promise((resolve, reject) => {
	tour.on("exit", (code) => reject(new Error(`the tour ended with ${code}`)));
	createInterface({ input: tour.stdout }).on("line", (line) => /^http:\S+$/.test(line) && resolve(line));
});
let browser;
try {
	const url = await within("the tour to open a browser", opened);
	browser = await launchChromium(chromium);
	const { page, problems } = await openConsole(browser, url, { viewport: { width: 1180, height: 720 } });
	const flows = page.locator(".flow", { hasText: /\d\/s/ });
	await until(page, "four nodes are drawn", async () => (await page.locator(".graph .node").count()) === 4);
	await until(page, "six flows have a rate", async () => (await flows.count()) === 6);
	await page.locator(".tile.group .leader").first().waitFor();
	await until(page, "all nodes are ready", async () => (await page.getByText("not ready").count()) === 0);
	if (picture) await page.screenshot({ path: picture });
	await select(page, "collections", "tour.fair");
	await page.locator("#panel", { hasText: "apples" }).waitFor();
	assert.deepEqual(problems, []);
	tour.kill("SIGINT");
	assert.deepEqual(await within("the tour to end", once(tour, "exit")), [130, null]);
	console.log("ok: the tour shows its nodes");
} finally {
	tour.kill("SIGTERM");
	await browser?.close();
}
