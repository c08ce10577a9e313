/** The demo's child process, which shows writes, shard splits and merges, and recovery. */
import {
  RaftFleet,
  RaftKV,
  type ShardInformation,
  SplitMergePolicy,
  type ValuePerKey,
} from "raft-kv";

/** A message from the child process to its parent. */
export type Report =
  | { readonly type: "line"; readonly text: string }
  | { readonly type: "acknowledged"; readonly count: number }
  | { readonly type: "failed"; readonly text: string };

type Command = { set: unknown } | "unset";

const KV: ValuePerKey<unknown, string, Command, "ok", "get", unknown> = {
  command: (_previous, _size, _key, arg) =>
    arg === "unset" ? ["ok", 5, undefined, 0] : ["ok", 5, arg.set, 0],
  query: (value) => [value, 1],
};

const KEYS = 200;
const WAIT_MS_MAX = 20_000;

/** Runs the demo on a new or existing data directory. */
export async function runProgram(dataDir: string, send: (report: Report) => void): Promise<void> {
  const print = (text: string) => send({ type: "line", text });
  try {
    await RaftFleet.activate("some_zone", { dataDir });
    await RaftKV.init();
    const policy = new SplitMergePolicy({ maxShards: 16, maxKeysPerShard: 100 });
    const isRestart = (await RaftKV.listKeyspaces()).includes("kv");
    const kv = await RaftKV.openKeyspace("kv", KV, null, policy);
    if (isRestart) await printRecoveredState(print);
    else print(`get("foo") before anything was set: ${String(await kv.query("foo", "get"))}`);

    print(`setting ${KEYS} keys, at most 100 for each shard ...`);
    for (let at = 0; at < KEYS; at++) {
      await kv.command(`key-${at}`, { set: at });
      send({ type: "acknowledged", count: at + 1 });
    }
    await waitForShards(3, print);
    print("removing them all ...");
    await Promise.all(Array.from({ length: KEYS }, (_, at) => kv.command(`key-${at}`, "unset")));
    await waitForShards(1, print);
    await RaftFleet.deactivate();
  } catch (error) {
    send({
      type: "failed",
      text: error instanceof Error ? (error.stack ?? error.message) : String(error),
    });
    process.exitCode = 1;
  }
}

async function printRecoveredState(print: (text: string) => void): Promise<void> {
  let count = 0;
  for await (const key of RaftKV.keys("kv")) {
    const value = await RaftKV.query("kv", key, "get");
    if (`key-${String(value)}` === key) count++;
  }
  print(`after the restart: ${count} keys are there, each with its value`);
  print(drawShards(await RaftKV.shards("kv")));
}

async function waitForShards(wanted: number, print: (text: string) => void): Promise<void> {
  const started = performance.now();
  let shown = "";
  for (;;) {
    const shards = await RaftKV.shards("kv");
    const picture = drawShards(shards);
    if (picture !== shown) {
      const seconds = ((performance.now() - started) / 1000).toFixed(1);
      print(`after ${seconds} s:\n${picture}`);
      shown = picture;
    }
    if (shards.length === wanted && shards.every(({ state }) => state === "serving")) return;
    if (performance.now() - started > WAIT_MS_MAX) {
      throw new Error(`there should be ${wanted} shards by now, and there are ${shards.length}`);
    }
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

const WIDTH = 48;
const HASH_SPACE = 2 ** 27;

/** Draws one row per shard, with its hash range, name and key count. */
function drawShards(shards: readonly ShardInformation[]): string {
  const longest = Math.max(...shards.map(({ name }) => name.length));
  const lines = shards.map(({ name, start, end, keys, state }) => {
    const from = Math.round((start / HASH_SPACE) * WIDTH);
    const to = Math.round((end / HASH_SPACE) * WIDTH);
    const band = `${"·".repeat(from)}${"█".repeat(to - from)}${"·".repeat(WIDTH - to)}`;
    const doing = state === "serving" ? "" : `  ${state}`;
    return `  ${band}  ${name.padEnd(longest)} ${String(keys).padStart(5)} keys${doing}`;
  });
  return lines.join("\n");
}
