/**
 * Runs a sample's node, which increments a key of "counts" while its keyspaces convert. The
 * argument is JSON: node options, `key`, `keyspaces`, and a folder `kills` that the nodes share.
 *
 * It kills itself at each point that has no file in that folder yet: after each step of each kind
 * of transfer, before the directory records it, and while it leads a shard in each transfer status.
 */
import { existsSync, writeFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createNode } from "raft-kv";
import { values } from "./program.mjs";

const { key, keyspaces, kills, ...options } = JSON.parse(process.argv[2] ?? "");

/** @param {string} point */
function dieOnce(point) {
  if (existsSync(join(kills, point))) return;
  writeFileSync(join(kills, point), "");
  process.kill(process.pid, "SIGKILL");
}

const { kv, fleet } = createNode({ ...options, logger: null });
await fleet.activate(options.listen === undefined ? "zone" : `zone-${key}`);
const core = Reflect.get(fleet, "endpoint").core();
const command = core.command.bind(core);
/** @type {(group: number, sent: Record<string, unknown>, call: unknown) => Promise<unknown>} */
core.command = (group, sent, call) => {
  const workflow = sent.type === "advance" && core.keyspaces.directory.workflows.get(sent.workflow);
  if (workflow && keyspaces.includes(workflow.keyspace)) dieOnce(`${workflow.kind} ${sent.step}`);
  return command(group, sent, call);
};
await kv.init();
for (const name of keyspaces) await kv.bindKeyspace(name, values);
setInterval(() => {
  for (const { leading, machine } of core.host.all()) {
    const status = machine.statusName ?? machine.state?.status?.type;
    if (leading && ["copying", "handedOver", "awaiting"].includes(status)) dieOnce(status);
  }
}, 2);

for (;;) {
  writeSync(1, "attempted\n");
  const isAdded = await kv.command("counts", key, { add: 1 }).then(Boolean, () => false);
  if (isAdded) writeSync(1, "acknowledged\n");
  const { workflows, keyspaces: known } = core.keyspaces.directory;
  const isBusy = [...workflows.values()].some(({ keyspace }) => keyspaces.includes(keyspace));
  const shards = keyspaces.flatMap((/** @type {string} */ name) => known.get(name).shards);
  const isNative = shards.every((/** @type {{ name: string }} */ { name }) => name.endsWith("b"));
  if (isAdded && isNative && !isBusy) writeSync(1, "converted\n");
  await sleep(10);
}
