/**
 * Writes `blocked-queue.json.br`: the data directory of a queue that accepts no more jobs, because
 * the objects in its jobs kept its head from being chunked. Usage: `node write-blocked-queue.mjs
 * DIST`, where `DIST` is the `dist` folder of release 0.2.0 with directory format 7.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { reminder } from "./jobs.mjs";
import { writeSample } from "./sample.mjs";

const CENTURY_MS = 3.2e12;

/** @param {string} file */
const load = (file) => import(pathToFileURL(resolve(process.argv[2] ?? "", file)).href);
const [{ createNode }, { openQueue }] = await Promise.all(["index.mjs", "parts.mjs"].map(load));
const folder = mkdtempSync(join(tmpdir(), "raft-kv-old-"));
const node = createNode({ dataDir: join(folder, "data"), logger: null });
await node.fleet.activate("zone");
await node.kv.init();
const queue = await openQueue("jobs", { kv: node.kv });
const jobs = Array.from({ length: 200 }, (_, at) => ({ data: reminder(at), delay: CENTURY_MS }));
await queue.addMany(jobs.slice(0, 100));
await queue.addMany(jobs.slice(100));
const refusal = await queue.add("now").then(
  () => undefined,
  (/** @type {Error} */ error) => error,
);
await node.close();
if (refusal === undefined) throw new Error("This release does not block the queue.");
console.log(refusal.message, refusal.cause);
writeSample(folder, "blocked-queue.json.br");
rmSync(folder, { recursive: true });
