/**
 * Writes the sample of a three-node cluster with an earlier release: its data directories, taken
 * from killed nodes, and a backup. Usage: `node write-cluster.mjs NAME dist/index.mjs [mid-split]`.
 *
 * | Name | Release | Stopped |
 * |---|---|---|
 * | `0.1.0` | 0.1.0, with legacy shards | in the middle of a split |
 * | `0.2.0-format-5` | 0.2.0 with directory format 5 | in the middle of a split |
 * | `0.2.0-format-7` | 0.2.0 with directory format 7 | at rest |
 * | `0.3.0` to `0.5.0` | Those releases, with a store, a queue and a transaction too | in the middle of a split |
 */
import assert from "node:assert";
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { ADDRESSES, COUNT, contents, JOBS, SPLIT_KEYS, sum, values } from "./program.mjs";
import { packDirectory } from "./samples.mjs";

/** @typedef {import("raft-kv").RaftKVNode} Node */

const [name = "", release = "", stop = "at-rest", directory] = process.argv.slice(2);
const PATIENT = { timeout: 5_000, retry: 20 };

/** @param {() => Promise<boolean>} holds */
async function until(holds) {
  while (!(await holds())) await sleep(10);
}

/** @param {string} root */
async function startNodes(root) {
  const { createNode } = await import(pathToFileURL(resolve(release)).href);
  const quick = { statsCollectionInterval: 50, workflowExecutionInterval: 20, logger: null };
  /** @type {Node[]} */
  const nodes = [];
  for (const [at, listen] of ADDRESSES.entries()) {
    const dataDir = join(root, `node-${at}`);
    const node = createNode({ dataDir, listen, seeds: ADDRESSES.slice(0, at), ...quick });
    await node.fleet.activate(`zone-${at}`);
    await node.kv.init();
    nodes.push(node);
  }
  return nodes;
}

/** @param {string} root */
async function fill(root) {
  const nodes = await startNodes(root);
  const { kv, fleet } = /** @type {Node} */ (nodes[0]);
  for (const node of nodes) {
    await node.kv.openKeyspace("values", values, null, { maxShards: 4, maxKeysPerShard: 4 });
    await node.kv.openKeyspace("counts", values, null, { maxShards: 1 });
    await node.kv.openKeyspace("split", values, null, { maxShards: 1 });
    await node.fleet.bindGroupModule("sum", sum);
  }
  await fleet.addConsensusGroup("sum", 3, { module: sum });
  for (const by of [1, 2, 3]) await fleet.command("sum", by, PATIENT);
  for (const [key, value] of contents) await kv.command("values", key, { set: value }, PATIENT);
  // Each node increments one key, so that the logs hold sessions of all three.
  for (let round = 0; round < COUNT; round++)
    await Promise.all(nodes.map((it, key) => it.kv.command("counts", key, { add: 1 }, PATIENT)));
  for (let key = 0; key < SPLIT_KEYS; key++) await kv.command("split", key, { set: key }, PATIENT);
  if (name >= "0.3.0") await fillParts(nodes);
  await until(async () => {
    const { healthy, transfers } = await fleet.admin.status();
    const shards = await kv.shards("values");
    const groups = await fleet.admin.groups();
    const isReplicated = groups.every(({ members }) => members.length === 3);
    return healthy && isReplicated && transfers.length === 0 && shards.length === 4;
  });
  await fleet.admin.backup(join(root, "backup"));
  if (stop === "mid-split") await splitUntilHandoff(/** @type {Node} */ (nodes[0]));
}

/** @param {readonly Node[]} nodes */
async function fillParts(nodes) {
  const url = pathToFileURL(resolve(release));
  const { openStore } = await import(url.href);
  const { openQueue } = await import(new URL("parts.mjs", url).href);
  for (const [at, { kv }] of nodes.entries()) {
    const store = await openStore({ kv, name: "store" });
    await store.atomic().set(`a${at}`, at).set(`b${at}`, at).commit();
    const { id, data } = /** @type {(typeof JOBS)[number]} */ (JOBS[at]);
    const queue = await openQueue("jobs", { kv });
    await queue.add(data, { id, ...(name >= "0.4.0" && { timeout: 60_000 }) });
  }
}

/**
 * Returns once the keys are copied. The process is killed in the same turn of the event loop.
 * @param {Node} node
 */
async function splitUntilHandoff({ kv, fleet }) {
  await kv.setKeyspacePolicy("split", {
    minShards: 2,
    maxShards: 2,
    maxKeysPerShard: SPLIT_KEYS / 2,
  });
  for (;;) {
    const [transfer] = (await fleet.admin.status()).transfers;
    if (transfer?.step === "handOver") return;
    assert.equal((await kv.shards("split")).length, 1, "the split was too quick: run this again");
  }
}

if (directory === undefined) {
  const written = mkdtempSync(join(tmpdir(), "raft-kv-old-"));
  const args = [import.meta.filename, name, release, stop, written];
  const { signal } = spawnSync(process.execPath, args, { stdio: "inherit" });
  const sample = join(import.meta.dirname, `cluster-${name}.json.br`);
  if (signal === "SIGKILL") writeFileSync(sample, packDirectory(written));
  else process.exitCode = 1;
  rmSync(written, { recursive: true });
} else {
  await fill(directory);
  process.kill(process.pid, "SIGKILL");
}
