/** A hook backlog stays within its limits and does not block unrelated work. */
import { expect, it, vi } from "vitest";
import { objectsDecoded } from "../../../../ts/base/codec/decoder.ts";
import { HOOK_SLICE_MS } from "../../../../ts/base/flow/scheduler.ts";
import type { LeaderHook, ValuePerKey } from "../../../../ts/index.ts";
import {
  DeliveryWatermark,
  HookEventPage,
} from "../../../../ts/shard/leader/hooks/pending-events.ts";
import {
  HOOK_BACKLOG_MAX,
  HOOK_EVENTS_READ_MAX,
} from "../../../../ts/shard/leader/hooks/retry-queue.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../../../integration/node/support/errors.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { openNode, scratchDirectory } from "../../../integration/node/support/nodes.ts";
import { eventually, sleep } from "../../../integration/node/support/waiting.ts";

const ONE_SHARD = { maxShards: 1 };
const PATIENT = { timeout: 20_000 };

type Hook = LeaderHook<number, number, Uint8Array | null, number, null, number>;
const counts: ValuePerKey<number, number, Uint8Array | null, number, null, number> = {
  command: (count = 0) => [count + 1, 1, count + 1, 1],
  query: (count) => [count, 1],
};

async function open(onCommandCommitted: Hook["onCommandCommitted"] & {}, dataDir = ":memory:") {
  const node = await openNode({ dataDir, logger: null });
  const hook = { untilDone: true, onCommandCommitted };
  return { node, keyspace: await node.kv.openKeyspace("counts", counts, hook, ONE_SHARD) };
}

function times<T>(length: number, call: (at: number) => Promise<T>): Promise<T[]> {
  return Promise.all(Array.from({ length }, (_, at) => call(at)));
}

it.each([
  ["many", 2 * HOOK_EVENTS_READ_MAX, null],
  ["large", 100, new Uint8Array(200_000)],
])(
  "%s events queued on a failing key block no other key and are delivered later",
  async (_what, length, argument) => {
    let isDown = true;
    const delivered: [number, number | undefined, number | undefined][] = [];
    const { keyspace } = await open((before, _size, key, _argument, _ret, after) => {
      if (key === 0 && isDown) throw new Error("down");
      delivered.push([key, before, after]);
    });
    await times(length, () => keyspace.command(0, argument));
    await keyspace.command(1, null);
    await eventually("the other key", () => delivered.length === 1);
    isDown = false;
    await eventually("all", () => delivered.length === 1 + length);
    const inOrder = Array.from({ length }, (_, at) => [0, at || undefined, at + 1]);
    expect(delivered).toEqual([[1, undefined, 1], ...inOrder]);
  },
);

it("a full hook backlog survives a restart and still rejects commands", async () => {
  const dataDir = scratchDirectory();
  const never = () => new Promise(() => undefined);
  const former = await open(never, dataDir);
  await times(HOOK_BACKLOG_MAX, (key) => former.keyspace.command(key, null));
  await former.node.close();
  const { node, keyspace } = await open(never, dataDir);
  await expect
    .poll(async () => (await node.fleet.admin.status()).hookCallsWaiting)
    .toEqual({ counts: HOOK_BACKLOG_MAX });
  await expectCode(() => keyspace.command(0, null), "COMMAND_FAILED");
  expect((await node.fleet.admin.verify("counts_0")).verified).toBe(true);
});

it("a bulk command waits for the hook and still reaches every key", async () => {
  const KEYS = HOOK_BACKLOG_MAX + 2_000;
  let [delivered, gate, release] = [0, Promise.resolve(), () => {}];
  const { node, keyspace } = await open(() => gate.then(() => delivered++));
  for (const first of [0, KEYS / 2]) {
    await times(KEYS / 2, (at) => keyspace.command(first + at, null));
    await eventually("the hook", () => delivered === first + KEYS / 2);
  }
  gate = new Promise((resolve) => {
    release = resolve;
  });
  const swept = keyspace.commandOnAllKeys(null, PATIENT);
  const waiting = async () => (await node.fleet.admin.status()).hookCallsWaiting.counts ?? 0;
  await eventually("many calls", async () => (await waiting()) >= HOOK_BACKLOG_MAX / 2);
  expect(await Promise.race([swept, sleep(500).then(() => "waits")])).toBe("waits");
  expect(await keyspace.command(-1, null)).toBe(1);
  release();
  await swept;
  expect(new Set(await times(KEYS, (key) => keyspace.query(key, null)))).toEqual(new Set([2]));
});

type Scores = Map<number, { readonly score: number }>;
const PLAYERS = 2_000;
const scores: ValuePerKey<Scores, number, number, null, null, number> = {
  command(before, _size, _key, score) {
    const players = before ?? new Map(Array.from({ length: PLAYERS }, (_, at) => [at, { score }]));
    return [null, 1, players.set(7, { score }), score];
  },
  query: ({ size }) => [size, 1],
};
type ScoresHook = LeaderHook<Scores, number, number, null, null, number>;

it("a new leader decodes a large Map once for all redelivered events", async () => {
  const COMMANDS = 300;
  const delivered = new Map<TestNode, string[]>();
  const start = (node: TestNode) => {
    delivered.set(node, []);
    const hook: ScoresHook = {
      onCommandCommitted: (_before, sizeBefore, _key, score, _ret, after, size) =>
        delivered
          .get(node)
          ?.push(`${score}: ${after?.get(7)?.score} of ${after?.size}, ${sizeBefore} to ${size}`),
    };
    return node.kv.openKeyspace("scores", scores, hook, ONE_SHARD);
  };
  await using cluster = await createTestCluster({ start });
  await cluster.settled();
  const former = await cluster.leaderOf("scores_0");
  await former.kv.command("scores", 0, 0);
  // On a slow machine the commands span several entries, each of which would mark the earlier
  // events as delivered.
  using _ = vi.spyOn(DeliveryWatermark.prototype, "markDelivered").mockReturnValue();
  await times(COMMANDS, (at) => former.kv.command("scores", 0, at + 1));
  const decoded = objectsDecoded();
  await cluster.kill(former);
  const line = (score: number) => `${score}: ${score} of ${PLAYERS}, ${score - 1} to ${score}`;
  const heard = () =>
    [...delivered].find(([node, lines]) => node !== former && lines.includes(line(COMMANDS)));
  const [, lines] = await eventually("the next leader", heard);
  expect(lines.slice(-100)).toEqual(
    Array.from({ length: 100 }, (_, at) => line(COMMANDS - 99 + at)),
  );
  expect(objectsDecoded() - decoded).toBeLessThan(20 * PLAYERS);
});

/** Counts calls in total, and the maximum per event-loop turn. */
class CallCount {
  all = 0;
  mostInTurn = 0;
  private inTurn = 0;

  add(): void {
    this.all++;
    this.mostInTurn = Math.max(this.mostInTurn, ++this.inTurn);
    if (this.inTurn > 1) return;
    setImmediate(() => {
      this.inTurn = 0;
    });
  }
}

it("hook delivery yields to the event loop between large values", async () => {
  const COMMANDS = 400;
  const node = await openNode();
  const delivered = new CallCount();
  const onCommandCommitted = () => {
    delivered.add();
  };
  const hook: ScoresHook = { untilDone: true, onCommandCommitted };
  const keyspace = await node.kv.openKeyspace("scores", scores, hook, ONE_SHARD);
  await keyspace.command(0, 0);
  await times(COMMANDS, (at) => keyspace.command(0, at));
  await eventually("all calls", () => delivered.all === 1 + COMMANDS);
  expect(delivered.mostInTurn).toBeLessThan(COMMANDS / 2);
});

it("a hook backlog drains over many turns, and delivery keeps up with new events", async () => {
  const PILED = 20_000;
  let comeBack = () => {};
  const isBack = new Promise<void>((resolve) => {
    comeBack = resolve;
  });
  const delivered = new CallCount();
  const { keyspace } = await open(async () => {
    await isBack;
    delivered.add();
  });
  await times(PILED, (key) => keyspace.command(key, null, PATIENT));
  await sleep(50);
  comeBack();
  await eventually("all calls", () => delivered.all === PILED);
  expect(delivered.mostInTurn).toBeLessThan(1_000);
  for (let round = 0; round < 40; round++)
    await times(5_000, (key) => keyspace.command(key, null, PATIENT));
  await eventually("later calls", () => delivered.all === PILED + 200_000);
});

it("values are not decoded for events queued behind a failing one", async () => {
  const delivered: number[] = [];
  const { keyspace } = await open((_before, _size, key) => {
    delivered.push(key);
    if (key === 0) throw new Error("down");
  });
  await keyspace.command(0, null);
  await eventually("a failure", () => delivered.length > 0);
  let made = 0;
  const { calls } = HookEventPage.prototype;
  using _ = vi.spyOn(HookEventPage.prototype, "calls").mockImplementation(function* (
    this: HookEventPage,
    ...given
  ) {
    for (const call of calls.apply(this, given)) {
      if (call.left !== undefined) made++;
      yield call;
    }
  });
  await times(100, () => keyspace.command(0, null));
  await keyspace.command(1, null);
  await eventually("the other key", () => delivered.includes(1));
  expect(made).toBeLessThanOrEqual(delivered.length);
});

it("hook delivery yields to the event loop between slow page reads", async () => {
  const onCommandCommitted = () => {
    throw new Error("down");
  };
  const { node, keyspace } = await open(onCommandCommitted);
  await times(40, () => keyspace.command(0, new Uint8Array(300_000)));
  const { engine } = coreOf(node);
  const readPage = engine.pendingHookEvents.bind(engine);
  const pages = new CallCount();
  using _ = vi
    .spyOn(engine, "pendingHookEvents")
    .mockImplementation((group, upTo, from, bytes, ...rest) => {
      if (bytes > 1) {
        pages.add();
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2 * HOOK_SLICE_MS);
      }
      return readPage(group, upTo, from, bytes, ...rest);
    });
  // Binding another hook rereads all pending events.
  await node.kv.bindKeyspace("counts", counts, { untilDone: true, onCommandCommitted });
  await eventually("all pages", () => pages.all >= 40);
  expect(pages.mostInTurn).toBeLessThanOrEqual(2);
});
