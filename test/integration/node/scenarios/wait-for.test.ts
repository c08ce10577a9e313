/** `waitFor` resolves as soon as its key changes, even if the key has moved meanwhile. */
import { getEventListeners } from "node:events";
import { expect, it, onTestFinished, vi } from "vitest";
import { ChangeNotifications, WaitRound } from "../../../../ts/calls/read/wait-for.ts";
import type { Keyspace, RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { openCache, openLocks, openQueue } from "../../../../ts/parts/index.ts";
import { createTestCluster } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { openNode } from "../support/nodes.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";
import { eventually } from "../support/waiting.ts";

failOnUnhandledErrors();

type Change = { set?: number; alarm?: number; ttl?: number };
type Numbers = Keyspace<unknown, Change, null, { plus: number }, number>;

const numbers: ValuePerKey<number, unknown, Change, null, { plus: number }, number> = {
  command: (_before, _size, _key, { set, alarm, ttl }, context) => {
    if (alarm !== undefined) context.alarms = { next: context.now + alarm };
    if (ttl !== undefined) context.endsAt = context.now + ttl;
    return [null, 1, set, 1];
  },
  alarm: (value) => [null, 1, value + 1, 1],
  query: (value, _size, _key, { plus }) => [value + plus, 1],
};
const GET = { plus: 0 };
const never = (): boolean => false;

function open({ kv }: Pick<RaftKVNode, "kv">): Promise<Numbers> {
  return kv.openKeyspace("numbers", numbers, null, { maxShards: 4 });
}

/** Disables polling, so that only notifications wake a wait. Returns a counter of started waits. */
function disablePolling(): () => number {
  const { wait: rest } = WaitRound.prototype;
  const spy = vi.spyOn(WaitRound.prototype, "wait");
  spy.mockImplementation(function (this: WaitRound) {
    return rest.call(this, 3_600_000, true);
  });
  onTestFinished(() => spy.mockRestore());
  return () => spy.mock.calls.length;
}

/** Waits for `awaited` on each key through each keyspace handle, then runs `act` to produce it. */
async function waitThrough(
  all: readonly Numbers[],
  keys: readonly unknown[],
  awaited: number | undefined,
  act: () => Promise<unknown>,
): Promise<void> {
  const asked = new Set<unknown>();
  const waits = all.flatMap((keyspace, at) =>
    keys.map((key) =>
      keyspace.waitFor(key, GET, (it) => asked.add(`${at} ${key}`) && it === awaited),
    ),
  );
  await eventually("the first query of each wait", () => asked.size === waits.length);
  await act();
  expect(await Promise.all(waits)).toEqual(waits.map(() => awaited));
}

it("waitFor is notified of commands, alarms and deletions, also on a node without a replica", async () => {
  disablePolling();
  await using cluster = await createTestCluster({ nodes: 4, start: open });
  await cluster.settled();
  const all = await Promise.all(cluster.nodes.map(open));
  const first = all[0] as Numbers;
  await waitThrough(all, ["a"], 1, () => first.command("a", { set: 1 }));
  await waitThrough(all, ["a"], 2, () => first.command("a", { set: 1, alarm: 50 }));
  await waitThrough(all, ["a"], 3, () => first.commandOnAllKeys({ set: 3 }));
  await waitThrough(all, ["a"], undefined, () => first.command("a", {}));
  // Each change races with the query that subscribes to it.
  const takeTurns = async (keyspace: Numbers, at: number) => {
    for (let turn = at; turn < 200; turn += all.length) {
      await keyspace.waitFor("a", GET, (it = 0) => it === turn);
      await keyspace.command("a", { set: turn + 1 });
    }
  };
  await Promise.all(all.map(takeTurns));
  expect(await first.query("a", GET)).toBe(200);
});

it("waitFor follows its key through a split, a merge and a leadership transfer", async () => {
  disablePolling();
  await using cluster = await createTestCluster({ start: open });
  await cluster.settled();
  const all = await Promise.all(cluster.nodes.map(open));
  const first = all[0] as Numbers;
  const keys = [..."abcdefgh"];
  const transferLeadership = async () => {
    const [shard] = await first.shards();
    const leader = await cluster.leaderOf(shard?.name ?? "");
    const next = cluster.nodes.find((node) => node !== leader);
    await leader.fleet.admin.transferLeader(shard?.name ?? "", next?.name ?? "");
  };
  const moves = [
    () => cluster.split("numbers"),
    () => cluster.merge("numbers"),
    transferLeadership,
  ];
  for (const [set, move] of moves.entries()) {
    await waitThrough(all, keys, set, async () => {
      await move();
      for (const key of keys) await first.command(key, { set });
    });
  }
});

it("waitFor falls back to polling when the leader dies", async () => {
  await using cluster = await createTestCluster({ start: open });
  await cluster.settled();
  const [shard] = (await cluster.nodes[0]?.kv.shards("numbers")) ?? [];
  const leader = await cluster.leaderOf(shard?.name ?? "");
  const others = await Promise.all(cluster.nodes.filter((node) => node !== leader).map(open));
  await waitThrough(others, ["a"], 1, async () => {
    await cluster.kill(leader);
    await others[0]?.command("a", { set: 1 }, { retry: 20 });
  });
});

it("waitFor notices that a value has expired", async () => {
  const keyspace = await open(await openNode());
  await keyspace.command("a", { set: 1 });
  await waitThrough([keyspace], ["a"], undefined, () => keyspace.command("a", { set: 1, ttl: 50 }));
});

it("waitFor polls if no notification arrives", async () => {
  using _ = vi.spyOn(ChangeNotifications.prototype, "listen").mockReturnValue(() => undefined);
  const keyspace = await open(await openNode());
  await waitThrough([keyspace], ["a"], 1, () => keyspace.command("a", { set: 1 }));
});

it("waitFor ignores other keys and copies its key and argument at call time", async () => {
  const waitCount = disablePolling();
  const keyspace = await open(await openNode());
  const [key, argument] = [["a"], { plus: 10 }];
  const waiting = keyspace.waitFor(key, argument, Boolean);
  [key[0], argument.plus] = ["b", 20];
  await keyspace.command(["b"], { set: 2 });
  await keyspace.command(["a"], { set: 1 });
  expect([await waiting, waitCount()]).toEqual([11, 1]);
});

it("waitFor rejects on abort, a throwing condition, keyspace removal and close", async () => {
  const waitCount = disablePolling();
  const node = await openNode();
  const keyspace = await open(node);
  const { signal } = new AbortController();
  const fails = () => JSON.parse("{");
  await expect(keyspace.waitFor("a", GET, fails, { signal })).rejects.toThrow(SyntaxError);
  expect(getEventListeners(signal, "abort")).toEqual([]);
  await expectCode(
    () => keyspace.waitFor("a", GET, () => true, { signal: AbortSignal.abort() }),
    "ABORTED",
  );
  await expectCode(
    () => keyspace.waitFor("a", GET, never, { signal: AbortSignal.timeout(20) }),
    "ABORTED",
  );
  expect(coreOf(node).reads.waits).toHaveProperty("waiting.size", 0);

  const endedBy = async (end: () => Promise<unknown>) => {
    const before = waitCount();
    const waiting = (await open(node)).waitFor("a", GET, never).catch(({ code }) => code);
    await eventually("a wait to start", () => waitCount() > before);
    await end();
    return waiting;
  };
  expect(await endedBy(() => node.kv.deregisterKeyspace("numbers"))).toBe("NO_SUCH_KEYSPACE");
  expect(await endedBy(() => node.close())).toBe("CLOSED");
});

it.each([
  ["INVALID_KEY", {}, GET, never, {}],
  ["DATA_CLONE", "a", { plus: never }, never, {}],
  ["INVALID_ARGUMENT", "a", GET, undefined, {}],
  ["INVALID_ARGUMENT", "a", GET, async (): Promise<boolean> => false, {}],
  ["INVALID_OPTION", "a", GET, never, null],
  ["INVALID_OPTION", "a", GET, never, { timeout: 5 }],
  ["INVALID_OPTION", "a", GET, never, { signal: 5 }],
  ["INVALID_OPTION", "a", GET, never, { ref: 0 }],
  ["INVALID_OPTION", "a", GET, never, { interval: -1 }],
  ["INVALID_OPTION", "a", GET, never, { interval: () => Number.NaN }],
] as const)("waitFor rejects invalid input with %s, case %#", async (code, ...given) => {
  const keyspace = await open(await openNode());
  await expect(Reflect.apply(keyspace.waitFor, keyspace, given)).rejects.toMatchObject({ code });
});

it("notifications wake remote waiters for a lock, a cache entry and a job", async () => {
  const waitCount = disablePolling();
  const start = async ({ kv }: Pick<RaftKVNode, "kv">) => ({
    locks: await openLocks("locks", { kv }),
    cache: await openCache("cache", { kv, lifetime: 60_000 }),
    queue: await openQueue("queue", { kv }),
  });
  await using cluster = await createTestCluster({ start });
  await cluster.settled();
  const [one, other] = await Promise.all(cluster.nodes.map(start));
  const untilWaiting = (before = waitCount()) =>
    eventually("a wait to start", () => waitCount() > before);

  const lock = await one?.locks.acquire("till");
  const running = other?.locks.run("till", () => "had");
  await untilWaiting();
  await lock?.release();
  expect(await running).toBe("had");

  let wrapping: Promise<string> | undefined;
  await one?.cache.wrap("price", async () => {
    wrapping = other?.cache.wrap("price", () => "its own");
    await untilWaiting();
    return "computed";
  });
  expect(await wrapping).toBe("computed");

  const done: unknown[] = [];
  await using _ = other?.queue.work(({ data }) => done.push(data));
  await untilWaiting();
  await one?.queue.add("job");
  await eventually("the job to be processed", () => done.includes("job"));
});
