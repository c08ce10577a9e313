/**
 * Writes a release's sample data directory, taken from a killed node. Usage:
 * `node write-directory.mjs dist/index.mjs`.
 *
 * - `format-2.json.gz` has legacy shards.
 * - `format-3.json.gz` has native shards.
 * - `format-4.json.gz` adds a large value in `chunks/`.
 * - `format-5.json.gz` adds an incremental snapshot.
 * - `format-6.json.gz` adds a client's session, in snapshots and in the log.
 * - `format-7.json.gz` adds an ordered index, intents and commit records, in snapshots and in the log.
 * - `format-8.json.gz` adds feature level 2, and a queue with packed jobs.
 * - `format-9.json.gz` adds feature level 3, and a queue with limits, timeouts and a failure.
 * - `format-10.json.gz` adds feature level 4, segments of idempotency keys, puts, declared indexes, policies with a kind, and the record of restore points.
 * - `format-11.json.gz` adds feature level 5, indexes on elements, and shared groups.
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { gzipSync } from "node:zlib";
import { COUNT, contents, LARGE, LAYERED, sum, values } from "./program.mjs";

const [release = "", directory] = process.argv.slice(2);

/** @param {string} dataDir */
async function fill(dataDir) {
  const { connect, createNode, openStore } = await import(pathToFileURL(resolve(release)).href);
  const quick = { statsCollectionInterval: 50, workflowExecutionInterval: 20 };
  const backup = { to: `${dataDir}-points`, every: "1w" };
  const node = createNode({ dataDir, listen: "127.0.0.1:0", logger: null, backup, ...quick });
  await node.fleet.activate("zone");
  await node.kv.init();
  while (!(await node.fleet.admin.status()).restorePoints?.last) await sleep(50);
  const policy = { maxShards: 4, maxKeysPerShard: 4 };
  const stored = await node.kv.openKeyspace("values", values, null, policy);
  for (const [key, value] of contents) await stored.command(key, { set: value });
  const counts = await node.kv.openKeyspace("counts", values, null, { maxShards: 1 });
  const calls = Array.from({ length: 3 * COUNT }, (_, at) => counts.command(at % 3, { add: 1 }));
  await Promise.all(calls);
  await counts.command("large", { set: LARGE });
  const layers = await node.kv.openKeyspace("layers", values, null, { maxShards: 1 });
  const [{ address }] = await node.fleet.admin.nodes();
  const client = await connect({ seeds: [address], logger: null });
  const remote = await client.kv.openKeyspace("layers", values, null, { maxShards: 1 });
  await remote.command("client", { add: 1 }, { id: "first" });
  for (let key = 0; key < LAYERED; key++) await layers.command(key, { set: LARGE });
  const files = () => readdirSync(join(dataDir, "snapshots")).filter((it) => it.endsWith("shot"));
  for (const count of [1, 2]) {
    for (let at = 0; files().length < count; at++) await layers.command(-1, { set: LARGE + at });
    await layers.command(0, { set: undefined });
  }
  await remote.command("client", { add: 1 });
  await node.fleet.addConsensusGroup("sum", 3, { module: sum });
  for (const by of [1, 2, 3]) await node.fleet.command("sum", by);
  for (;;) {
    const shards = await node.kv.shards("values");
    if (shards.length === 4 && shards.every(({ state }) => state === "serving")) break;
  }
  const { openQueue } = await import(new URL("parts.mjs", pathToFileURL(resolve(release))).href);
  const queue = await openQueue("jobs", { kv: node.kv });
  for (const id of ["first", "second"]) await queue.add({ at: new Date(0) }, { id });
  await leaveControlledJobs(await openQueue("controlled", { kv: node.kv }));
  while (readFileSync(join(dataDir, "format"), "utf8").trim() !== "11") await sleep(50);
  await queue.add({ at: new Date(0) }, { id: "third" });
  const open = (/** @type {string} */ name) => openQueue(name, { kv: node.kv });
  await leaveReturnedJob(node, await open("returned"), await open("unused"));
  await leaveIndexes(node, files);
  await leaveElementIndexes(node, files);
  await leaveSharedGroup(node, files);
  await leaveTransactions(node, files);
  await leavePuts(node, await openStore({ kv: node.kv }));
}

/**
 * Leaves one declared index in a snapshot, and in the log the removal of one and the build of another.
 * @param {import("raft-kv").RaftKVNode} node
 * @param {() => string[]} snapshots
 */
async function leaveIndexes({ kv }, snapshots) {
  const indexed = await kv.openKeyspace("indexed", values, null, { maxShards: 1 });
  for (const [key, at] of [null, new Date(0), "text", {}, 5].entries())
    await indexed.command(key, { set: { at, nested: { rank: -key } } });
  await kv.createIndex("indexed", "at", ["at"]);
  await kv.createIndex("indexed", "dropped", ["at"]);
  const before = new Set(snapshots());
  for (let at = 0; snapshots().every((name) => before.has(name)); at++)
    await indexed.command("filler", { set: LARGE + at });
  await kv.dropIndex("indexed", "dropped");
  await kv.createIndex("indexed", "rank", ["nested.rank"]);
  await indexed.command(4, { set: { at: "first", nested: { rank: 1 } } });
}

/**
 * Leaves one index on elements in a snapshot, and in the log the build of another and a change of both.
 * @param {import("raft-kv").RaftKVNode} node
 * @param {() => string[]} snapshots
 */
async function leaveElementIndexes({ kv }, snapshots) {
  const tagged = await kv.openKeyspace("tagged", values, null, { maxShards: 1 });
  for (const [key, tags] of [["b", "a", "b"], new Set(["c", "a"]), [{}], ["d"]].entries())
    await tagged.command(key, { set: { tenant: "acme", tags, items: [{ sku: -key }] } });
  await kv.createIndex("tagged", "tag", ["tenant", { each: "tags" }]);
  const before = new Set(snapshots());
  for (let at = 0; snapshots().every((name) => before.has(name)); at++)
    await tagged.command("filler", { set: LARGE + at });
  await kv.createIndex("tagged", "sku", { fields: [{ each: "items.sku" }], unique: true });
  await tagged.command(3, {
    set: { tenant: "acme", tags: ["a"], items: [{ sku: 1 }, { sku: 2 }] },
  });
}

/**
 * Leaves a shared group with a manifest, a shard's snapshot and a tombstone. In the log after them, one shard
 * enters, one leaves, and two are written.
 * @param {import("raft-kv").RaftKVNode} node
 * @param {() => string[]} snapshots
 */
async function leaveSharedGroup({ kv, fleet }, snapshots) {
  const open = (/** @type {string} */ name) => kv.openKeyspace(name, values);
  const [saved, moved] = [await open("saved"), await open("moved"), await open("removed")];
  for (const keyspace of [saved, moved]) await keyspace.command("count", { add: 1 });
  await kv.deregisterKeyspace("removed");
  const before = new Set(snapshots());
  for (let at = 0; snapshots().every((name) => before.has(name)); at++)
    await saved.command("filler", { set: LARGE + at });
  await fleet.admin.transferLeader("moved_0", await fleet.nodeName());
  const keyspaces = [saved, moved, await open("logged")];
  await Promise.all(keyspaces.map((keyspace) => keyspace.command("count", { add: 1 })));
}

/**
 * Leaves puts of every kind in the log.
 * @param {import("raft-kv").RaftKVNode} node
 * @param {import("raft-kv").Store} store
 */
async function leavePuts(node, store) {
  while (!/engine_writes_total(\{.*\})? [1-9]/.test(await node.metrics()))
    await store.set("deleted", 1);
  await store.set("set", { at: new Date(0) });
  for (const value of ["first", "second"]) await store.setIfAbsent("once", value);
  await store.set("expired", 1, { ttl: 1 });
  await store.delete("deleted");
}

/** @param {import("raft-kv/parts").Queue} queue */
async function leaveControlledJobs(queue) {
  await queue.setLimits({ concurrency: 2, rate: { max: 100, duration: 1_000 } });
  await queue.add(null, { id: "failed", attempts: 1 });
  const worker = queue.work(() => {
    const error = new Error("no such mailbox");
    throw Object.assign(error, { stack: "Error: no such mailbox\n    at send" });
  });
  await new Promise((resolve) => worker.on("failed", resolve));
  await worker.close();
  await queue.add(null, { id: "hangs", attempts: 1, timeout: 50 });
}

/**
 * Leaves a renumbered job, and one under the inbox key of its id.
 * @param {import("raft-kv").RaftKVNode} node
 * @param {import("raft-kv/parts").Queue} queue
 * @param {import("raft-kv/parts").Queue} other
 */
async function leaveReturnedJob({ kv }, queue, other) {
  await queue.addMany([{ data: "returned" }, { data: "waiting" }]);
  await queue.cancel("1");
  await queue.retry("1");
  // Only the other queue's handle looks for the job afterwards.
  const { keyspace } = Reflect.get(queue, "store");
  const [, key, command] = other.addCommand("first", { id: "enqueued" });
  await kv.atomic().command(keyspace, key, command).commit();
}

/**
 * Commits transactions on two ordered keyspaces, and keeps their intents from being resolved.
 * @param {import("raft-kv").RaftKVNode} node
 * @param {() => string[]} snapshots
 */
async function leaveTransactions({ kv }, snapshots) {
  const open = (/** @type {string} */ name) =>
    kv.openKeyspace(name, values, null, { maxShards: 1 }, { ordered: true });
  const [participant, home] = [await open("participant"), await open("home")];
  const transfer = (/** @type {string} */ key) =>
    kv.atomic().command(participant, key, { add: 1 }).command(home, key, { add: 2 });
  await transfer("resolved").commit({ id: "first" });
  await participant.query("resolved", null);
  await home.query("resolved", null);
  const { router } = Reflect.get(kv, "transactions").coordinator();
  router.sendToOwner = () => new Promise(() => {});
  await transfer("in a snapshot").commit();
  for (const keyspace of [participant, home]) {
    const before = new Set(snapshots());
    for (let at = 0; snapshots().every((name) => before.has(name)); at++)
      await keyspace.command("filler", { set: LARGE + at });
  }
  await transfer("in the log").commit();
}

if (directory === undefined) {
  const written = mkdtempSync(join(tmpdir(), "raft-kv-old-"));
  spawnSync(process.execPath, [import.meta.filename, release, written], { stdio: "inherit" });
  // A node recreates `lock` and `reserve`.
  const names = readdirSync(written, { recursive: true, encoding: "utf8" }).filter(
    (name) => name !== "lock" && name !== "reserve" && statSync(join(written, name)).isFile(),
  );
  const files = names.sort().map((name) => [name, readFileSync(join(written, name), "base64")]);
  const packed = gzipSync(JSON.stringify(Object.fromEntries(files)), { level: 9 });
  const format = readFileSync(join(written, "format"), "utf8").trim();
  writeFileSync(join(import.meta.dirname, `format-${format}.json.gz`), packed);
  for (const path of [written, `${written}-points`]) rmSync(path, { recursive: true });
} else {
  await fill(directory);
  process.kill(process.pid, "SIGKILL");
}
