/**
 * Writes `points-format-1.json.br`: a destination whose last point has three layers. They hold
 * changes, tombstones and a replaced range. Usage: `node write-points.mjs dist/index.mjs`.
 */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { packDirectory } from "./samples.mjs";

const CENTURY_MS = 3.2e12;

const { createNode, openStore } = await import(pathToFileURL(resolve(process.argv[2] ?? "")).href);
const to = mkdtempSync(join(tmpdir(), "raft-kv-sample-"));
const node = createNode({ dataDir: ":memory:", logger: null, backup: { to, every: "1s" } });

/** Waits for a point that has all earlier writes. */
async function untilSaved() {
  const now = Date.now();
  const last = async () => (await node.fleet.admin.status()).restorePoints?.last?.time ?? 0;
  while (new Date(await last()).getTime() <= now) await sleep(10);
}

await node.fleet.activate("zone");
await node.kv.init();
const store = await openStore({ kv: node.kv, policy: { maxShards: 4 } });
const module = {
  init: () => 0,
  /** @type {(before: number, next: number) => number[]} */
  command: (before, next) => [before, next],
  /** @type {(state: number) => number} */
  query: (state) => state,
};
await node.fleet.addConsensusGroup("register", 1, { module });
await store.setMany(Array.from({ length: 100 }, (_, key) => [key, "first"]));
await untilSaved();
await store.deleteMany([0, 1, 2, 3]);
await store.set(4, "second", { ttl: CENTURY_MS });
await store.increment("count", 1, { id: "once" });
await untilSaved();
await node.fleet.admin.split("store_0");
await store.deleteMany([5, 6, 7, 8]);
await store.set(0, "third");
await node.fleet.command("register", 7);
await untilSaved();
await node.close();
writeFileSync(join(import.meta.dirname, "points-format-1.json.br"), packDirectory(to));
rmSync(to, { recursive: true });
