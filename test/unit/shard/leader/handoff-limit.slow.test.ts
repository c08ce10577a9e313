/** A range whose handoff state is too large stays on its shard and remains available. */
import { expect, it, onTestFinished, vi } from "vitest";
import { Slice } from "../../../../ts/base/flow/scheduler.ts";
import type { LeaderHook, ValuePerKey } from "../../../../ts/index.ts";
import { HOOK_BACKLOG_BYTES_MAX } from "../../../../ts/shard/leader/hooks/retry-queue.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { UNACKNOWLEDGED_RESULTS_MS } from "../../../../ts/shard/leader/transfer/handoff-limit.ts";
import { KeyQueues } from "../../../../ts/shard/leader/write/key-queues.ts";
import { Admission } from "../../../../ts/shard/leader/write/proposals.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../../../integration/node/support/errors.ts";
import { openNode, QUICK } from "../../../integration/node/support/nodes.ts";
import { eventually, waitForShards } from "../../../integration/node/support/waiting.ts";

const MIB = 2 ** 20;
const KEYS = 100;
const BALLAST = new Uint8Array(MIB);

type Bags = Map<number, Uint8Array>;
/** `bring` pads the argument, `add` grows the value, and `gives` requests a large result. */
type Command = { readonly bring?: Uint8Array; readonly add?: Uint8Array; readonly gives?: boolean };

const bags: ValuePerKey<Bags, number, Command, Uint8Array | null, null, number> = {
  command(before = new Map(), _size, _key, { add, gives }) {
    before.set(before.size, add ?? new Uint8Array(0));
    return [gives ? BALLAST : null, 1, before, 1];
  },
  query: ({ size }) => [size, 1],
};

async function open(
  hook: LeaderHook<Bags, number, Command, Uint8Array | null, null, number> | null,
) {
  const node = await openNode({ ...QUICK, logger: null });
  const keyspace = await node.kv.openKeyspace("bags", bags, hook, { maxShards: 1 });
  const warnings: string[] = [];
  node.kv.events.on(
    "warning",
    ({ action, message }) => void warnings.push(`${action}: ${message}`),
  );
  const onAll = <T>(call: (key: number) => Promise<T>) =>
    Promise.all(Array.from({ length: KEYS }, (_, key) => call(key)));
  return {
    node,
    keyspace,
    commandAll: (command: Command) => onAll((key) => keyspace.command(key, command)),
    split: () => node.kv.setKeyspacePolicy("bags", { maxShards: 2, maxKeysPerShard: 1 }),
    warned: (words: RegExp) => eventually(`${words}`, () => warnings.some((it) => words.test(it))),
    sizes: async () => [...new Set(await onAll((key) => keyspace.query(key, null)))],
  };
}

/** Runs a whole burst before any result is acknowledged, so that all results are retained. */
function disableThrottling(): void {
  const admission = vi.spyOn(Admission.prototype, "admits").mockReturnValue(true);
  const slices = vi.spyOn(Slice.prototype, "isOver").mockReturnValue(false);
  const rounds = vi.spyOn(KeyQueues.prototype, "endTurn");
  rounds.mockImplementation(KeyQueues.prototype.flush);
  onTestFinished(() => {
    rounds.mockRestore();
    admission.mockRestore();
    slices.mockRestore();
  });
}

it("a split is refused during a large hook backlog and succeeds once it drains", async () => {
  const { promise: isUp, resolve: comeUp } = Promise.withResolvers<void>();
  const { node, commandAll, split, warned, sizes } = await open({
    untilDone: true,
    onCommandCommitted: () => isUp,
  });
  await commandAll({ bring: BALLAST });
  await split();
  await warned(/^retry: .* aborted in step begin: unacknowledged results and pending hook/);
  expect(await sizes()).toEqual([1]);
  comeUp();
  await waitForShards(node, "bags", 2);
  expect(await sizes()).toEqual([1]);
});

it("a refused split does not redeliver hook events", async () => {
  const { promise: isUp, resolve: comeUp } = Promise.withResolvers<void>();
  const delivered: number[] = [];
  const { node, commandAll, split, warned } = await open({
    untilDone: true,
    onCommandCommitted: (_before, _size, key) => isUp.then(() => delivered.push(key)),
  });
  await commandAll({ bring: BALLAST });
  await split();
  await warned(/aborted in step begin/);
  await node.kv.setKeyspacePolicy("bags", { maxShards: 1 });
  comeUp();
  await eventually("all keys", () => new Set(delivered).size === KEYS);
  expect(delivered).toHaveLength(KEYS);
});

it.each([
  ["are unacknowledged", true],
  ["are uncommitted", false],
])("a split is aborted at the handoff by large results that %s", async (_what, isAwaited) => {
  const { node, commandAll, split, warned, sizes } = await open(null);
  await commandAll({});
  disableThrottling();
  let commanded: Promise<unknown> | undefined;
  const { step } = NativeShard.prototype;
  const spy = vi.spyOn(NativeShard.prototype, "step");
  onTestFinished(() => spy.mockRestore());
  spy.mockImplementation(async function (this: NativeShard, taken) {
    if (taken.type === "handOver" && commanded === undefined) {
      commanded = commandAll({ gives: true });
      if (isAwaited) await commanded;
    }
    return step.call(this, taken);
  });
  await split();
  await warned(/aborted in step handOver/);
  await commanded;
  await commandAll({});
  await waitForShards(node, "bags", 2);
  expect(await sizes()).toEqual([3]);
});

it.each(["begin", "handOver"])(
  "step %s drops the results of a long-silent node, whose next commands still run",
  async (type) => {
    disableThrottling();
    await using cluster = await createTestCluster({ nodes: 1 });
    const [node] = cluster.nodes as readonly [TestNode];
    const keyspace = await node.kv.openKeyspace("bags", bags, null, { maxShards: 2 });
    const onAll = <T>(call: (key: number) => Promise<T>) =>
      Promise.all(Array.from({ length: KEYS }, (_, key) => call(key)));
    const withId = () => onAll((key) => keyspace.command(key, {}, { id: "once" }));
    // Run only once, even if a slow step is retried.
    let left: Promise<unknown> | undefined;
    const leaveResults = () =>
      (left ??= onAll((key) => keyspace.command(key, { gives: true }, { timeout: 30_000 })));
    await withId();
    if (type === "begin") {
      await leaveResults();
      await expectCode(() => node.fleet.admin.split("bags_0"), "SHARD_BUSY");
    }
    const { step } = NativeShard.prototype;
    const spy = vi.spyOn(NativeShard.prototype, "step");
    onTestFinished(() => spy.mockRestore());
    spy.mockImplementation(async function (this: NativeShard, taken) {
      if (taken.type === type && type === "handOver") await leaveResults();
      if (taken.type === type) cluster.advanceTime(UNACKNOWLEDGED_RESULTS_MS);
      return step.call(this, taken);
    });
    await cluster.split("bags");
    await withId();
    await onAll((key) => keyspace.command(key, {}));
    expect(new Set(await onAll((key) => keyspace.query(key, null)))).toEqual(new Set([3]));
  },
);

it("a split moves a value that is larger than the message limit", async () => {
  const { node, keyspace, commandAll, split } = await open(null);
  for (let left = 70; left > 0; left--) await commandAll({});
  // One of them is in the half that would move.
  for (const key of [0, 1, 2]) {
    for (let left = 35; left > 0; left--) await keyspace.command(key, { add: BALLAST });
  }
  await split();
  await waitForShards(node, "bags", 2);
  for (const key of [0, 1, 2]) expect(await keyspace.query(key, null)).toBe(105);
});

it("commands are refused while pending hook events exceed their byte limit", async () => {
  const { promise: isUp, resolve: comeUp } = Promise.withResolvers<void>();
  const { keyspace } = await open({ untilDone: true, onCommandCommitted: () => isUp });
  const bring = new Uint8Array(HOOK_BACKLOG_BYTES_MAX / 32);
  for (let key = 0; key < 32; key++) await keyspace.command(key, { bring });
  await expectCode(() => keyspace.command(0, {}), "COMMAND_FAILED");
  comeUp();
  await eventually("room", () => keyspace.command(0, {}).catch(() => false));
});
