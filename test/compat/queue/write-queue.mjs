/**
 * Writes `paged-queue.json.br`: the data directory of a killed node with a paged queue, under
 * `data/`, and its backup, under `backup/`. Usage: `node write-queue.mjs DIST`, where `DIST` is the
 * `dist` folder of a release that predates the queue's archive.
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { POLICY, REMOVED, WAITING, waitingJob } from "./jobs.mjs";
import { writeSample } from "./sample.mjs";

const [release = "", directory] = process.argv.slice(2);
const CENTURY_MS = 3.2e12;

/** @param {string} folder */
async function fill(folder) {
  /** @param {string} file */
  const load = (file) => import(pathToFileURL(resolve(release, file)).href);
  const [{ createNode }, { openQueue }] = await Promise.all(["index.mjs", "parts.mjs"].map(load));
  const quick = { statsCollectionInterval: 50, workflowExecutionInterval: 20 };
  const node = createNode({ dataDir: join(folder, "data"), logger: null, ...quick });
  await node.fleet.activate("zone");
  await node.kv.init();
  const queue = await openQueue("jobs", { kv: node.kv, policy: POLICY });
  await queue.add("dead", { id: "dead", attempts: 1 });
  await queue.add("active", { id: "active" });
  queue.work((/** @type {{ id: string }} */ { id }) =>
    id === "dead" ? Promise.reject(new Error("broken")) : new Promise(() => {}),
  );
  while ((await queue.counts()).dead === 0) await sleep(10);
  await queue.add(new Date(7), { id: "delayed", delay: CENTURY_MS });
  const ids = [];
  for (let at = 0; at < WAITING; at++) {
    const { data, ...options } = waitingJob(at);
    ids.push((await queue.add(data, options)).id);
  }
  await queue.add("urgent", { id: "urgent", priority: 1 });
  for (const at of REMOVED) await queue.remove(ids[at]);
  // As left by a process that died while paging.
  await node.kv.command("jobs", "page orphan", { type: "write page", jobs: [[9, "[0]"]] });
  for (;;) {
    const shards = await node.kv.shards("jobs");
    const isServing = (/** @type {{ state: string }} */ { state }) => state === "serving";
    if (shards.length === 2 && shards.every(isServing)) break;
    await sleep(10);
  }
  await node.fleet.admin.backup(join(folder, "backup"));
}

if (directory === undefined) {
  const written = mkdtempSync(join(tmpdir(), "raft-kv-old-"));
  spawnSync(process.execPath, [import.meta.filename, release, written], { stdio: "inherit" });
  writeSample(written, "paged-queue.json.br");
  rmSync(written, { recursive: true });
} else {
  await fill(directory);
  process.kill(process.pid, "SIGKILL");
}
