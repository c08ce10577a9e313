/** After a handoff or loss of leadership, cached keys are evicted gradually and never served. */
import { afterEach, expect, it, vi } from "vitest";
import { TRANSFER_CHUNK_BYTES } from "../../../../ts/base/limits.ts";
import { LocalCalls } from "../../../../ts/calls/write/commands.ts";
import { CopyWindow } from "../../../../ts/cluster/resharding/copy-window.ts";
import { KeyCache } from "../../../../ts/shard/cache/key-cache.ts";
import type { StepCommand } from "../../../../ts/shard/format/entry.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { cachedKeysOf } from "../../../integration/node/support/internals.ts";
import { counterModule } from "../../../integration/node/support/modules.ts";
import { openNode, QUICK } from "../../../integration/node/support/nodes.ts";

const KEYS = Array.from({ length: 4_000 }, (_, key) => key);
const UPPER = `kv_${2 ** 26}`;

afterEach(() => void vi.restoreAllMocks());

async function filled() {
  const { kv, fleet } = await openNode(QUICK);
  const counters = await kv.openKeyspace("kv", counterModule, null, { maxShards: 2 });
  const addToAll = async () =>
    new Set(await Promise.all(KEYS.map((key) => counters.command(key, "add"))));
  await addToAll();
  return { kv, admin: fleet.admin, counters, addToAll };
}

/** Wraps the transfer steps of the given type. */
function aroundSteps(type: StepCommand["type"], around: <T>(step: () => Promise<T>) => Promise<T>) {
  const { step } = NativeShard.prototype;
  vi.spyOn(NativeShard.prototype, "step").mockImplementation(function (this: NativeShard, taken) {
    const real = () => step.call(this, taken);
    return taken.type === type ? around(real) : real();
  });
}

it("a copy has at most two chunks in flight, however short the keys are", async () => {
  const { admin } = await filled();
  vi.spyOn(CopyWindow.prototype, "window", "get").mockReturnValue(TRANSFER_CHUNK_BYTES);
  const { next } = CopyWindow.prototype;
  vi.spyOn(CopyWindow.prototype, "next").mockImplementation(function (this: CopyWindow) {
    return next.call(this, TRANSFER_CHUNK_BYTES);
  });
  let [inFlight, most] = [0, 0];
  aroundSteps("install", (step) => {
    most = Math.max(most, ++inFlight);
    return step().finally(() => inFlight--);
  });
  await admin.split("kv_0");
  expect([1, 2]).toContain(most);
});

it("a merge does not scan the receiver's cached keys during the pause", async () => {
  const { admin } = await filled();
  vi.spyOn(NativeShard.prototype, "tidy").mockReturnValue(false);
  const moved = vi.spyOn(KeyCache.prototype, "moved");
  await admin.split("kv_0");
  const tidy = vi.spyOn(KeyCache.prototype, "tidy");
  aroundSteps("open", (step) => {
    for (const keys of new Set(moved.mock.contexts as KeyCache[])) while (keys.tidy());
    return step();
  });
  await admin.merge(UPPER);
  expect(tidy.mock.calls.flat()).toEqual([0]);
});

it("moved keys are evicted after the handoff pause, not during it", async () => {
  const { kv, admin, counters } = await filled();
  const drop = vi.spyOn(KeyCache.prototype, "drop");
  let early = Number.NaN;
  aroundSteps("finish", (step) => {
    early = drop.mock.calls.length;
    return step();
  });
  await admin.split("kv_0");
  expect(early).toBe(0);
  const [, upper] = await kv.shards("kv");
  await vi.waitFor(() => expect(drop.mock.calls.length).toBe(upper?.keys), 10_000);
  expect(await counters.command(0, "add")).toBe(2);
});

it("stale cached keys are not served when their range returns", async () => {
  const { admin, counters, addToAll } = await filled();
  vi.spyOn(NativeShard.prototype, "tidy").mockReturnValue(false);
  await admin.split("kv_0");
  expect(await addToAll()).toEqual(new Set([2]));
  await admin.merge(UPPER);
  const answers = await Promise.all(KEYS.map((key) => counters.query(key, "get")));
  expect(new Set(answers)).toEqual(new Set([2]));
});

it("a moved key that was cached again, as by a late alarm, is not served when its range returns", async () => {
  const { admin, counters, addToAll } = await filled();
  const drop = vi.spyOn(KeyCache.prototype, "drop");
  await admin.split("kv_0");
  await expect.poll(() => drop).toHaveBeenCalled();
  const [keys, [key]] = [drop.mock.contexts[0] as KeyCache, drop.mock.calls[0]!];
  await addToAll();
  aroundSteps("open", (step) => {
    while (keys.tidy());
    keys.add(key);
    return step();
  });
  await admin.merge(UPPER);
  expect(await counters.query(key.key as number, "get")).toBe(2);
});

it("local commands at the new shard wait for forwarded commands on the moved keys", async () => {
  const { admin, counters } = await filled();
  vi.spyOn(NativeShard.prototype, "tidy").mockReturnValue(false);
  const command = vi.spyOn(LocalCalls.prototype, "command");
  let openAfterSent = Number.NaN;
  aroundSteps("handOver", async (step) => {
    // Force the command through the engine, as a large argument would.
    command.mockReturnValueOnce(null);
    await counters.command(0, "add");
    const reply = await step();
    const { lastSent, hash } = command.mock.lastCall![1];
    openAfterSent = (command.mock.contexts[0] as LocalCalls).openFrom(hash) - lastSent;
    return reply;
  });
  await admin.split("kv_0");
  expect(openAfterSent).toBeGreaterThan(0);
});

it("cached keys are evicted lazily on step-down and not served after re-election", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, { maxShards: 1 }),
  });
  await cluster.settled();
  const [one, other] = cluster.nodes as readonly [TestNode, TestNode];
  const lead = async ({ fleet }: TestNode) =>
    fleet.admin.transferLeader("kv_0", await fleet.nodeName());
  const all = async (call: (key: number) => Promise<unknown>) => [
    ...new Set(await Promise.all(KEYS.map(call))),
  ];
  const add = (key: number) => one.kv.command("kv", key, "add");
  await lead(one);
  await all(add);
  const tidy = vi.spyOn(NativeShard.prototype, "tidy").mockReturnValue(false);
  await lead(other);
  expect(cachedKeysOf(one, "kv")).toHaveLength(KEYS.length);
  const stale = (key: number) => one.kv.query("kv", key, "get", { consistency: "stale" });
  expect(await all(add)).toEqual([2]);
  await vi.waitFor(async () => expect(await stale(0)).toBe(2), 10_000);
  await lead(one);
  const get = (key: number) => one.kv.query("kv", key, "get");
  expect(await all((key) => (key % 2 === 0 ? get(key) : add(key)))).toEqual([2, 3]);
  tidy.mockRestore();
  await lead(other);
  await vi.waitFor(() => expect(cachedKeysOf(one, "kv")).toHaveLength(0), 10_000);
});
