// Tests `rollup --local-cluster`: its console draws the flow from role to role, and warns of a lost node.
//
//     node tests/console/rollup.mjs PROGRAM [PICTURE]
//
// PICTURE receives the screenshot for the README. The exit codes are those of `browser.mjs`.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { findChromium, launchChromium, openConsole, until, within } from "./harness.mjs";

const ROLES = { ingress: 2, validator: 2, sequencer: 3, replica: 2 };
const FLOWS = [
	["pipeline", "rollup.admit: ingress to validator"],
	["pipeline", "rollup.admit: ingress to sequencer"],
	["reader", "rollup.chain: sequencer to replica"],
];

const [program, picture] = process.argv.slice(2);
const chromium = findChromium();
if (!chromium) {
	console.error("skipped: Chromium is not installed; put it on PATH or set CHROMIUM");
	process.exit(77);
}

function isRunning(pid) {
	try {
		return process.kill(pid, 0);
	} catch {
		return false;
	}
}

const cluster = spawn(program, ["--local-cluster", "--console=127.0.0.1:0", "--port", "0"], { stdio: ["ignore", "ignore", "pipe"] });
const exited = once(cluster, "exit");
const lines = [];
const ready = new Promise((resolve, reject) => {
	exited.then(([code]) => reject(new Error(`the cluster ended with ${code}`)), reject);
	createInterface({ input: cluster.stderr }).on("line", (line) => {
		lines.push(line);
		if (line.includes("nodes are ready")) resolve();
	});
});
const printed = (pattern) => lines.map((line) => pattern.exec(line)).filter(Boolean);

const launching = launchChromium(chromium);
try {
	await Promise.all([within("the nodes to be ready", ready), launching]);
	const [[, url]] = printed(/The console of ".*" is at (\S+)/);
	const pids = new Map(printed(/(\S+) is process (\d+)/).map(([, name, pid]) => [name, Number(pid)]));
	assert.equal(pids.size, 9);

	const { page, problems } = await openConsole(await launching, url, { viewport: { width: 1420, height: 720 } });
	const box = (role) => page.locator(`[data-view=flow] .role[aria-label="${role}"]`);
	for (const [role, wanted] of Object.entries(ROLES)) {
		await box(role).locator(".badge.good", { hasText: `${wanted} of ${wanted} ready` }).waitFor();
		assert.equal(await box(role).locator("a").count(), wanted);
	}
	for (const [kind, title] of FLOWS) {
		await page.locator(`.flow[data-flow=${kind}][title="${title}"] span`, { hasText: /[1-9]/ }).waitFor();
	}
	await until(page, "no other flow is drawn", async () => (await page.locator(".flow").count()) === FLOWS.length);
	assert.deepEqual(await page.locator(".role > b").allTextContents(), Object.keys(ROLES));
	await until(page, "both steps of the pipeline have the rate of the two sources", async () => {
		const labels = await page.locator(".flow[data-flow=pipeline]").allInnerTexts();
		const [first, second] = labels.map((label) => Number(/([\d.]+)\/s/.exec(label)?.[1]));
		return first === second && Math.abs(first - 40) < 2;
	});
	if (picture) await page.locator(".canvas").screenshot({ path: picture });

	process.kill(pids.get("validator-1"), "SIGKILL");
	await box("validator").locator(".badge.warning", { hasText: "1 of 2 ready" }).waitFor();
	await page.locator("#panel .caution", { hasText: "Role validator: 1 of 2 ready" }).waitFor();
	await box("replica").locator("a").first().click();
	await page.locator("#panel section", { hasText: /^Rolesreplica$/ }).waitFor();
	assert.deepEqual(problems, []);

	cluster.kill("SIGTERM");
	assert.deepEqual(await within("the cluster to end", exited), [1, null], "a node was killed");
	assert.deepEqual([...pids].filter(([, pid]) => isRunning(pid)), [], "nodes outlive their parent");
	console.log("ok: the rollup shows its flow, and a lost validator");
} catch (error) {
	console.error(lines.join("\n"));
	throw error;
} finally {
	cluster.kill("SIGTERM");
	await (await launching).close();
}
