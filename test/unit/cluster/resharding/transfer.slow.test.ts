/** Flow control and failure handling in a range copy. */
import { setImmediate } from "node:timers/promises";
import { expect, it, vi } from "vitest";
import { RaftKVError } from "../../../../ts/base/errors.ts";
import { TRANSFER_INSTALLS_AT_ONCE } from "../../../../ts/base/limits.ts";
import { DIRECTORY_NAME } from "../../../../ts/cluster/directory/state.ts";
import type { TransferWorkflow } from "../../../../ts/cluster/directory/workflow.ts";
import { TransferCapacity } from "../../../../ts/cluster/resharding/capacity.ts";
import { RangeTransfer, RECEIVER_ALIVE_MS } from "../../../../ts/cluster/resharding/transfer.ts";
import {
  advanceProgress,
  type CopyProgress,
  progressAfter,
  watermarkOf,
} from "../../../../ts/shard/protocol/copy-progress.ts";
import type { ShardReadReply, ShardReply } from "../../../../ts/shard/protocol/requests.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { coreOf, replicaOf } from "../../../integration/node/support/internals.ts";
import { counterModule, mapModule } from "../../../integration/node/support/modules.ts";

const CHUNKS = 20;
const WORKFLOW = {
  transfer: 1,
  start: 0,
  end: 99,
  sender: { group: 1 },
  receiver: { group: 2 },
} as TransferWorkflow;

interface Around {
  readonly asked?: (type: string) => unknown;
  readonly capacity?: TransferCapacity;
  readonly trail?: CopyProgress | undefined;
  readonly elapsed?: () => number;
  /** How many keys each pass finds. */
  readonly changed?: number;
}

/**
 * Creates a transfer with chunks of `bytes`. `command` and `asked` observe, and may fail, calls.
 */
function transferOf(
  bytes: number,
  command: (type: string) => Promise<unknown>,
  {
    asked,
    capacity = new TransferCapacity(() => 0),
    trail,
    elapsed = () => 0,
    changed = 0,
  }: Around = {},
): RangeTransfer {
  const entries = new Uint8Array(bytes);
  const ports = {
    elapsed,
    shardCommand: (_group: number, { type }: { type: string }) =>
      command(type).then(() => ({ type: "installed" }) as ShardReply),
    async shardRead(_group: number, read: { type: string; cursor?: number }) {
      await setImmediate();
      asked?.(read.type);
      const { type, cursor = 0 } = read;
      const status = { type: "copying", transfer: 1, since: 0 };
      const next = cursor + 1 < CHUNKS ? cursor + 1 : null;
      const count = type === "chunk" ? 1 : changed;
      const reply = { type, status, entries, count, cursor: next, watermark: 0, left: 0, trail };
      return reply as unknown as ShardReadReply;
    },
  };
  return new RangeTransfer(ports, WORKFLOW, capacity);
}

/** Moves the shard's leadership away from the node that runs its transfers. */
async function leadApart(cluster: TestCluster) {
  await cluster.settled();
  const planner = await cluster.waitFor("who leads the directory", () =>
    cluster.nodes.find((node) => replicaOf(node, DIRECTORY_NAME)?.leading),
  );
  const other = cluster.nodes.find((node) => node !== planner) as TestNode;
  await planner.fleet.admin.transferLeader("kv_0", other.name);
  return { planner, other };
}

async function maxInFlight(bytes: number, trail?: CopyProgress): Promise<number> {
  let [inFlight, most] = [0, 0];
  const install = async () => {
    most = Math.max(most, ++inFlight);
    for (let turn = 0; turn < CHUNKS; turn++) await setImmediate();
    inFlight--;
  };
  await transferOf(bytes, install, { trail }).copy();
  return most;
}

it.each([
  [TRANSFER_INSTALLS_AT_ONCE, 64 * 1024],
  [1, 8 * 2 ** 20],
])("a copy has at most %i chunks of %i bytes in flight", async (expected, bytes) => {
  expect(await maxInFlight(bytes)).toBe(expected);
});

it("a copy has one chunk in flight if the sender reports no writes", async () => {
  expect(await maxInFlight(64 * 1024, progressAfter(0))).toBe(1);
});

it.each(["chunk", "install"])("a lost %s releases its reserved capacity", async (lost) => {
  const capacity = new TransferCapacity(() => 0);
  const lose = (type: string) => {
    if (type === lost) throw new Error("lost");
  };
  await expect(
    transferOf(1, async (type) => lose(type), { asked: lose, capacity }).copy(),
  ).rejects.toThrow("lost");
  await setImmediate();
  expect(capacity.free).toBe(0);
});

it("changes are copied before the handoff, even if another node made the initial copy", async () => {
  const steps: string[] = [];
  const note = async (type: string) => steps.push(type);
  await expect(transferOf(1, note, { asked: note }).handOver()).rejects.toThrow(
    "can't be handed over",
  );
  expect(steps).toEqual(["status", "changes", "handOver"]);
});

it.each([
  ["leaves a few changes to the final pass", 1, 0, ["handOver"]],
  ["installs many changes first", 500, 0, ["install", "handOver"]],
  [
    "installs changes first if the receiver may be down",
    1,
    RECEIVER_ALIVE_MS + 1,
    ["install", "handOver"],
  ],
])("a handoff %s", async (_what, changed, delay, expected) => {
  const steps: string[] = [];
  let now = 0;
  const around = { changed, elapsed: () => now, trail: progressAfter(0) };
  const transfer = transferOf(1, async (type) => steps.push(type), around);
  await transfer.copy();
  steps.length = 0;
  now += delay;
  await expect(transfer.handOver()).rejects.toThrow("can't be handed over");
  expect(steps).toEqual(expected);
});

it("each pass covers the range once, however often keys change", async () => {
  const steps: string[] = [];
  const replies = { handOver: "handedOver", install: "installed" } as Record<string, string>;
  let changes = 0;
  const ports = {
    elapsed: () => 0,
    async shardCommand(_group: number, { type }: { type: string }) {
      if (type !== "install") steps.push(type);
      await setImmediate();
      if (steps.includes("handOver") && type === "install") steps.push("installed");
      return { type: replies[type] ?? "done", certificate: {} } as ShardReply;
    },
    /** Each read covers half of the range, and finds one key. */
    async shardRead(
      _group: number,
      { type, trail: before }: { type: string; trail?: CopyProgress | undefined },
    ) {
      const status = { type: "copying", transfer: 1, since: 0 };
      if (before === undefined) return { type, status } as ShardReadReply;
      if (steps.push(type) > 99) throw new Error("the pass has no end");
      changes += 1_000;
      const trail = advanceProgress(before, before.cursor === 0 ? 50 : 0, changes);
      const [watermark, entries] = [watermarkOf(trail), new Uint8Array(1)];
      const reply = { type, entries, count: 1, watermark, left: changes - watermark, trail };
      return reply as ShardReadReply;
    },
  };
  await new RangeTransfer(ports, WORKFLOW, new TransferCapacity(() => 0)).handOver();
  const pass = ["changes", "changes"];
  expect(steps).toEqual([...pass, ...pass, "handOver", ...pass, "open", "installed", "installed"]);
});

it.each([
  ["while a large backlog shrinks slowly", (pass: number) => 100_000 * 0.7 ** pass, 10],
  ["after a burst of writes", (pass: number) => [100_000, 150_000, 9_000, 50][pass] ?? 0, 4],
  ["only a few times if writes outpace it", () => 100_000, 4],
  ["only while a small backlog halves", (pass: number) => [4_000, 2_000, 1_500][pass] ?? 0, 3],
])("the catch-up before a handoff repeats %s", async (_what, backlog, expected) => {
  let passes = 0;
  const ports = {
    elapsed: () => 0,
    shardCommand: async () => ({ type: "installed" }) as ShardReply,
    /** Each read is a whole pass. */
    async shardRead(_group: number, { type }: { type: string }) {
      const status = { type: "copying", transfer: 1, since: 0 };
      if (type === "status") return { type, status } as ShardReadReply;
      const [left, entries] = [Math.round(backlog(passes++)), new Uint8Array(1)];
      const trail = progressAfter(0);
      return { type, entries, count: 1, watermark: 0, left, trail } as ShardReadReply;
    },
  };
  const transfer = new RangeTransfer(ports, WORKFLOW, new TransferCapacity(() => 0));
  await expect(transfer.handOver()).rejects.toThrow("can't be handed over");
  expect(passes).toBe(expected);
});

it("a remote shard splits while thousands of callers insert short keys", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, { maxShards: 2 }),
  });
  const { planner, other } = await leadApart(cluster);
  const [first, most] = [20_000, 1_000_000];
  let [keys, isSplit] = [0, false];
  const client = async () => {
    while (!isSplit && keys < most) await other.kv.command("kv", keys++, "add", { retry: 20 });
  };
  const filled = Promise.all(Array.from({ length: 3_000 }, client));
  await vi.waitUntil(() => keys > first, 60_000);
  await planner.fleet.admin.split("kv_0");
  isSplit = true;
  await filled;
  expect(keys).toBeLessThan(most);
});

it("chunks lost in one attempt do not count against the next", async () => {
  let isLed = false;
  const transfer = transferOf(1, async () => {
    if (!isLed) throw new Error("no leader");
  });
  await expect(transfer.copy()).rejects.toThrow("no leader");
  isLed = true;
  await transfer.copy();
});

it("a transfer step waits and retries if the link to the shard's leader is overloaded", async () => {
  const start = (node: TestNode) => node.kv.openKeyspace("kv", mapModule, null, { maxShards: 2 });
  await using cluster = await createTestCluster({ start });
  const { planner } = await leadApart(cluster);
  const { calls } = coreOf(planner);
  const { call } = calls;
  // Reject the first attempt of every step.
  const refused = new WeakSet<object>();
  vi.spyOn(calls, "call").mockImplementation(async (node, message, milliseconds) => {
    if (message.type === "step" && !refused.has(message)) {
      refused.add(message);
      throw new RaftKVError("OVERLOADED", "too much waits for the peer");
    }
    return call.call(calls, node, message, milliseconds);
  });
  await planner.fleet.admin.split("kv_0");
  expect(await planner.kv.shards("kv")).toHaveLength(2);
});
