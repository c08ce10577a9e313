/** Commands that reach the host just before or after the node's leadership. */
import { expect, it, vi } from "vitest";
import { DEFAULT_CALL } from "../../../../ts/calls/call.ts";
import { groupRoute, NO_KEY } from "../../../../ts/calls/write/requests.ts";
import {
  createNode,
  type LeaderHook,
  type RaftKVNode,
  type ValuePerKey,
} from "../../../../ts/index.ts";
import { toEventBuffer } from "../../../../ts/replica/addon/event-buffer.ts";
import { EVENT_TYPE, RUN_OUTCOME } from "../../../../ts/replica/addon/frames.ts";
import type { Replica } from "../../../../ts/replica/host/replica.ts";
import type { EventBytes, NativeMachine } from "../../../../ts/replica/machine/native-machine.ts";
import { CachedKey } from "../../../../ts/shard/cache/cached-key.ts";
import { KeyCache } from "../../../../ts/shard/cache/key-cache.ts";
import type { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { startCluster } from "../../../integration/node/support/cluster.ts";
import { bypassFastPath } from "../../../integration/node/support/fast-path.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { waitForPlacement } from "../../../integration/node/support/placement.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";

const numbers: ValuePerKey<number, number, number, number | null, null, number> = {
  command: (before, _size, _key, value) => [before ?? null, 1, value, 1],
  query: (value) => [value, 1],
};

function copyOf({ bytes }: EventBytes): EventBytes {
  return toEventBuffer(bytes.slice());
}

/** Starts three nodes with one shard of numbers. */
async function startNumbers(module: ValuePerKey = numbers) {
  const { nodes } = await startCluster(3, {});
  await Promise.all(nodes.map((node) => node.kv.init()));
  for (const node of nodes) await node.kv.openKeyspace("kv", module, null, { maxShards: 1 });
  await waitForPlacement(nodes);
  const group = coreOf(nodes[0] as RaftKVNode).group("kv_0")?.id as number;
  return { nodes, group };
}

/** Starts the cluster, waits for a leader, and picks its successor. */
async function startLed(module?: ValuePerKey) {
  const { nodes, group } = await startNumbers(module);
  const leads = (node: RaftKVNode) => coreOf(node).host.replica(group)?.leading === true;
  await eventually("one to lead", () => nodes.some(leads));
  const former = nodes.find(leads) as RaftKVNode;
  const next = nodes.find((node) => node !== former) as RaftKVNode;
  const transferUnnoticed = () => {
    void coreOf(former).engine.transferLeader(group, coreOf(next).nodeId);
    // Block the event loop so that leadership moves before the host learns of it.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 500);
  };
  return { former, next, leads, transferUnnoticed };
}

it("commands that reach a deposed leader are returned and run on the new one", async () => {
  const { nodes, group } = await startNumbers();
  const replicaOf = (node: RaftKVNode) => coreOf(node).host.replica(group);
  const leader = () => nodes.find((node) => replicaOf(node)?.leading);
  await eventually("one to lead", () => leader() !== undefined);
  const former = leader() as RaftKVNode;
  const [caller, next] = nodes.filter((node) => node !== former) as [RaftKVNode, RaftKVNode];
  await caller.kv.command("kv", 1, 1);

  const machine = replicaOf(former)?.native as NativeMachine;
  const late: (() => void)[] = [];
  const handle = machine.handle.bind(machine);
  machine.handle = (type, from, at) => {
    if (type !== EVENT_TYPE.run) return handle(type, from, at);
    const copy = copyOf(from);
    late.push(() => handle(type, copy, at));
  };
  const answer = caller.kv.command("kv", 1, 2);
  await eventually("the command to be in flight", () => late.length > 0);
  await coreOf(former).engine.transferLeader(group, coreOf(next).nodeId);
  await eventually("another to lead", () => replicaOf(next)?.leading === true);
  await eventually("the former to know", () => replicaOf(former)?.leading === false);
  machine.handle = handle;
  const ran = vi.spyOn(coreOf(former).engine, "completeRun");
  for (const run of late) run();
  expect(ran.mock.calls.map(([, what]) => what)).toEqual(late.map(() => RUN_OUTCOME.notRun));
  expect(await answer).toBe(1);
  expect(await caller.kv.command("kv", 1, 3)).toBe(2);
});

it("local and forwarded commands keep their order across a leadership transfer", async () => {
  const { former, leads, transferUnnoticed } = await startLed();
  for (const value of [1, 2]) await former.kv.command("kv", 1, value);
  bypassFastPath(coreOf(former), (value) => value === 4);
  transferUnnoticed();
  const first = former.kv.command("kv", 1, 3);
  const second = former.kv.command("kv", 1, 4, { timeout: 5_000 });
  expect(leads(former)).toBe(true);
  expect(await Promise.all([first, second])).toEqual([2, 3]);
});

it("a retried command keeps its key even if the module overwrote the key's bytes", async () => {
  const module: ValuePerKey<number, Uint8Array, number, null, null, number> = {
    command: (_before, _size, key, value) => {
      if (value === 2) key.reverse();
      return [null, 1, value, 1];
    },
    query: (value) => [value, 1],
  };
  const { former, next, transferUnnoticed } = await startLed(module);
  await former.kv.command("kv", Uint8Array.of(1, 2), 1);
  transferUnnoticed();
  await former.kv.command("kv", Uint8Array.of(1, 2), 2);
  expect(await next.kv.query("kv", Uint8Array.of(2, 1), null)).toBeUndefined();
  expect(await next.kv.query("kv", Uint8Array.of(1, 2), null)).toBe(2);
});

it("commands that arrived before leadership began are delivered to the hook", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  await node.fleet.activate("zone");
  await node.kv.init();
  const delivered: number[] = [];
  const hook: LeaderHook = {
    onCommandCommitted: (...[, , , , , after]) => void delivered.push(after as number),
  };
  await node.kv.openKeyspace("kv", numbers, hook, { maxShards: 1 });
  await node.kv.command("kv", 1, 1);
  const host = coreOf(node).host as unknown as { leaderChanged(replica: Replica): void };
  const replica = coreOf(node).host.replica(coreOf(node).group("kv_0")?.id as number) as Replica;
  const shard = replica.native as NativeShard;

  shard.observer = null;
  shard.lead(false, true);
  const handled = vi.spyOn(shard, "handle");
  const answer = node.kv.command("kv", 1, 2);
  await eventually("the command to come", () => handled.mock.calls.length > 0);
  host.leaderChanged(replica);
  expect(await answer).toBe(1);
  expect(delivered).toEqual([1, 2]);
});

it("a command is retried after an unexpected internal error", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  await node.fleet.activate("zone");
  await node.kv.init();
  await node.kv.openKeyspace("kv", numbers, null, { maxShards: 1 });
  const warned = new Promise((resolve) => coreOf(node).events.on("warning", resolve));
  vi.spyOn(KeyCache.prototype, "get").mockImplementationOnce(() => {
    throw new Error("unforeseen");
  });
  expect(await node.kv.command("kv", 1, 1)).toBe(null);
  expect(await warned).toMatchObject({ message: expect.stringContaining("unforeseen") });
});

it("commands stop waiting for a rejected command once its caller aborts it", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  await node.fleet.activate("zone");
  await node.kv.init();
  await node.kv.openKeyspace("kv", numbers, null, { maxShards: 1 });
  await node.kv.command("kv", 1, 1);
  const core = coreOf(node);
  const { client, host } = core;
  const shard = host.replica(core.group("kv_0")?.id as number)?.native as NativeShard;
  // While this request is pending, the shard remembers which commands await a retry.
  const oldest = client.command(groupRoute(99), NO_KEY, null, { ...DEFAULT_CALL, retry: 1_000 });
  oldest.catch(() => undefined);

  bypassFastPath(core, (value) => value === 2);
  const caller = new AbortController();
  const handle = shard.handle.bind(shard);
  const taken = new Promise<void>((resolve) => {
    shard.handle = (type, from, at) => {
      if (type === EVENT_TYPE.entryApplied) resolve(shard.lead(false, true));
      handle(type, from, at);
    };
  });
  const find = vi.spyOn(CachedKey.prototype, "isEarly").mockImplementationOnce(function (
    this: CachedKey,
  ) {
    this.version++;
    return false;
  });
  const given = node.kv.command("kv", 1, 2, { signal: caller.signal });
  await taken;
  expect(find).toHaveBeenCalled();
  caller.abort();
  await expect(given).rejects.toMatchObject({ code: "ABORTED" });
  shard.handle = handle;
  shard.lead(true, true);
  expect(await node.kv.command("kv", 1, 3)).toBe(1);
});
