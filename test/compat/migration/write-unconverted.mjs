/**
 * Writes `unconverted-0.4.0.json.br`: a killed node of 0.4.0 whose keyspaces are still legacy.
 * Usage: `node write-unconverted.mjs dist/index.mjs`.
 *
 * - The conversions of "unopened" are stuck, and hold all transfer slots but one.
 * - A merge of "split" holds the last. Its sender has handed off, and its receiver has parked a
 *   command that sets a key to the value which it has.
 * - "counts" and "values" wait for a slot.
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { COUNT, contents, SPLIT_KEYS, values } from "./program.mjs";
import { packDirectory } from "./samples.mjs";

const [release = "", directory] = process.argv.slice(2);

/** @param {() => Promise<boolean> | boolean} holds */
async function until(holds) {
  while (!(await holds())) await sleep(10);
}

/** @param {string} dataDir */
async function fill(dataDir) {
  // This makes 0.4.0 create legacy shards, and keeps it from converting them.
  process.env.RAFT_KV_EARLIER_SHARDS = "1";
  const { createNode } = await import(pathToFileURL(resolve(release)).href);
  const { kv, fleet } = createNode({ dataDir, logger: null, workflowExecutionInterval: 20 });
  await fleet.activate("zone");
  await kv.init();
  const shards = { unopened: 8, split: 2, counts: 1, values: 12 };
  for (const [name, minShards] of Object.entries(shards))
    await kv.openKeyspace(name, values, null, { minShards, maxShards: minShards });
  await until(async () => (await fleet.admin.status()).transfers.length === 0);
  for (const [key, value] of contents) await kv.command("values", key, { set: value });
  for (let at = 0; at < 3 * COUNT; at++) await kv.command("counts", at % 3, { add: 1 });
  for (let key = 0; key < SPLIT_KEYS; key++)
    for (const name of ["split", "unopened"]) await kv.command(name, key, { set: key });

  const core = fleet.endpoint.core();
  const command = core.command.bind(core);
  const stalled = new Set(["open"]);
  /** @type {(group: number, step: { type: string }, call: unknown) => Promise<unknown>} */
  core.command = (group, step, call) =>
    stalled.has(step.type) ? new Promise(() => {}) : command(group, step, call);
  const [, upper] = await kv.shards("split");
  const [moving] = await kv.listKeysInShard(upper.name);
  await kv.setKeyspacePolicy("split", { minShards: 1, maxShards: 2 });
  void fleet.admin.merge(upper.name);
  await until(async () => (await kv.shards("split"))[1].state === "handedOver");
  stalled.add("expect").add("begin");
  delete process.env.RAFT_KV_EARLIER_SHARDS;
  await until(async () => {
    const { transfers } = await fleet.admin.status();
    return (
      transfers.filter((/** @type {{ step: string }} */ it) => it.step === "begin").length === 7
    );
  });
  void kv.command("split", moving, { set: moving });
  await until(() => core.host.replica(core.group("split_0").id).machine.state.parking.count > 0);
}

if (directory === undefined) {
  const written = mkdtempSync(join(tmpdir(), "raft-kv-old-"));
  const args = [import.meta.filename, release, written];
  const { signal } = spawnSync(process.execPath, args, { stdio: "inherit" });
  const sample = join(import.meta.dirname, "unconverted-0.4.0.json.br");
  if (signal === "SIGKILL") writeFileSync(sample, packDirectory(written));
  else process.exitCode = 1;
  rmSync(written, { recursive: true });
} else {
  await fill(directory);
  process.kill(process.pid, "SIGKILL");
}
