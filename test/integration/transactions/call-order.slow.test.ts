/** A process's writes follow its earlier `atomic` operations and the start of its watches. */
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest";
import type { CallClock } from "../../../ts/base/flow/deadline.ts";
import { connect, openStore, type Store } from "../../../ts/index.ts";
import {
  retryFor,
  type TransactionReply,
} from "../../../ts/shard/protocol/transaction-messages.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { newClient } from "../clients/members.ts";
import { range } from "../node/listing/support.ts";
import { gatewayCoreOf } from "../node/support/internals.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { seeded } from "../node/support/random.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { openBank, PATIENT, stall, startBank } from "./bank.ts";

failOnUnhandledErrors();

const policy = { minShards: 4, maxShards: 4 };

/** Makes unawaited writes of all kinds on a few keys, and compares their results with a model. */
async function expectCallOrder(store: Store<number>, name: string): Promise<void> {
  const random = seeded(7);
  const model = new Map<number, number>();
  const add = (key: number) => model.set(key, (model.get(key) ?? 0) + 1).get(key);
  const [calls, expected]: [Promise<unknown>[], unknown[]] = [[], []];
  for (const _ of range(0, 80)) {
    const [a, b, kind] = [Math.floor(random() * 5), Math.floor(random() * 5), random()];
    const both = () => store.atomic().increment([name, a]).increment([name, b]);
    if (kind < 0.55) {
      calls.push(both().commit(PATIENT));
      expected.push({ ok: true, results: [add(a), add(b)] });
    } else if (kind < 0.7) {
      calls.push(both().check([name, a], -1).commit(PATIENT));
      expected.push({ ok: false });
    } else if (kind < 0.9) {
      calls.push(store.increment([name, a], 1, PATIENT));
      expected.push(add(a));
    } else {
      calls.push(store.delete([name, a], PATIENT));
      expected.push(model.delete(a));
    }
  }
  calls.push(store.transaction((tx) => tx.get([name, 0]), PATIENT));
  expect(await Promise.all(calls)).toEqual([...expected, model.get(0)]);
}

/** Writes directly after each kind of watch has been created, and reads the watch only later. */
async function expectWatchedWrites(store: Store<number>, name: string): Promise<void> {
  const writes = [
    (key: string) => store.set(key, 1, PATIENT),
    (key: string) => store.atomic().set(key, 1).commit(PATIENT),
    (key: string) => store.transaction((tx) => tx.set(key, 1), PATIENT),
  ];
  for (const at of range(0, 9)) {
    const key = `${name} watched ${at}`;
    const watch = store.watch([{ keys: [key] }, { prefix: key }, {}][Math.floor(at / 3)]);
    await writes[at % 3]!(key);
    await store.set(key, 2, PATIENT);
    for await (const change of watch) {
      if (change.key !== key) continue;
      expect([change.before, change.after]).toEqual([undefined, 1]);
      break;
    }
  }
}

describe.each([true, false])("with localReads: %s", (localReads) => {
  let cluster: TestCluster;
  beforeAll(async () => {
    const start = ({ kv }: TestCluster["nodes"][number]) => openStore({ kv, policy, localReads });
    cluster = await createTestCluster({ nodes: 2, start, timeout: 60_000 });
    await cluster.settled();
  });
  afterAll(() => cluster.close());

  it.each([expectCallOrder, expectWatchedWrites])("members and a client: $name", async (check) => {
    await using client = await connect({ seeds: cluster.nodes.map(({ address }) => address) });
    for (const [at, { kv }] of [...cluster.nodes, client].entries())
      await check(await openStore<number>({ kv }), `caller ${at}`);
  });
});

it("the processes of a shared node keep the order", async () => {
  const dataDir = scratchDirectory();
  for (const name of ["with the member", "without it"]) {
    const { kv } = await openNode({ dataDir, shared: true });
    const store = await openStore<number>({ kv, policy });
    await expectCallOrder(store, name);
    await expectWatchedWrites(store, name);
  }
});

it("clear and commandOnAllKeys follow an unawaited atomic operation", async () => {
  const { kv, bank } = await startBank(1);
  const deposit = () => kv.atomic().command(bank, "a", { add: 1 }).command(bank, "b", { add: 1 });
  await Promise.all([deposit().commit(PATIENT), bank.commandOnAllKeys({ add: 10 }, PATIENT)]);
  expect(await bank.query("a", "balance")).toBe(11);
  await bank.clear();
  expect(await Promise.all([deposit().commit(PATIENT), bank.clear()])).toEqual([[1, 1], 2]);
});

it("a write that gives up behind a stalled operation is not applied, and others keep their place", async () => {
  const { node, kv, bank } = await startBank(1);
  const decide = stall(node, "decide");
  const first = kv.atomic().command(bank, "a", { add: 1 }).commit(PATIENT);
  const controller = new AbortController();
  const leaving = [
    bank.command("a", { add: 100 }, { timeout: 20, retry: 0 }),
    kv.atomic().command(bank, "a", { add: 100 }).commit({ timeout: 20 }),
    bank.command("a", { add: 100 }, { signal: controller.signal }),
  ];
  const last = bank.command("a", { add: 1 }, PATIENT);
  controller.abort();
  const errors = await Promise.all(leaving.map((call) => call.catch((error: unknown) => error)));
  const codes = ["TIMEOUT", "TIMEOUT", "ABORTED"];
  expect(errors).toMatchObject(codes.map((code) => ({ code, outcome: "not applied" })));
  expect(await bank.command("b", { add: 5 }, PATIENT)).toBe(5);
  decide.resume();
  expect([await first, await last]).toEqual([[1], 2]);
  await expect(
    kv.atomic().command(bank, "a", { add: 1 }).command("missing", "a", 1).commit(),
  ).rejects.toMatchObject({ code: "NO_SUCH_KEYSPACE" });
  expect(await bank.command("a", { add: 1 }, PATIENT)).toBe(3);
});

it("a watch that waits for one shard holds back only that shard's writes, and misses none", async () => {
  const { cluster } = await startBank(1);
  const client = await newClient(cluster.nodes.map(({ address }) => address));
  const bank = await openBank(client);
  const { reads } = gatewayCoreOf(client);
  const read = reads.read.bind(reads);
  let resume = () => {};
  const resumed = new Promise<void>((resolve) => {
    resume = resolve;
  });
  vi.spyOn(reads, "read").mockImplementationOnce((...call) => resumed.then(() => read(...call)));
  const watch = bank.watch();
  const keys = range(0, 40).map((at) => `account ${at}`);
  const written = new Set<string>();
  const writes = keys.map((key) =>
    bank.command(key, { add: 1 }, PATIENT).then(() => written.add(key)),
  );
  await Promise.race(writes);
  expect(written.size).toBeLessThan(keys.length);
  resume();
  await Promise.all(writes);
  for await (const { key } of watch) if (written.delete(key) && written.size === 0) break;
});

describe("a burst on one key keeps sharing attempts", () => {
  const COUNT = 600;

  /** Makes the calls within `around`, and answers the first shared decision with `mishap`. */
  async function expectBatches(
    around: (clock: CallClock, call: () => void) => void,
    mishap?: TransactionReply,
  ): Promise<void> {
    const { node, kv } = await startBank(1);
    const store = await openStore({ kv, policy: { maxShards: 1 } });
    await store.atomic().set("stock", COUNT).commit(PATIENT);
    const { client, transactionRouter: router } = gatewayCoreOf(node);
    const send = router.send.bind(router);
    let decisions = 0;
    router.send = async (group, request, bytes) =>
      request.type === "decide" && ++decisions === 2 && mishap !== undefined
        ? mishap
        : send(group, request, bytes);
    const calls: Promise<unknown>[] = [];
    around(client.clock as CallClock, () => {
      for (const at of range(0, COUNT))
        calls.push(store.atomic().increment("stock", -1, { min: 0 }).set(at, 1).commit(PATIENT));
    });
    const left = range(0, COUNT).map((at) => ({ results: [COUNT - 1 - at, true] }));
    expect(await Promise.all(calls)).toMatchObject(left);
    expect(decisions).toBeLessThan(30);
  }

  it("although the clock, which stands still during a stall, has rounding errors", async () => {
    await expectBatches((clock, call) => {
      const [now, random] = [clock.now(), seeded(3)];
      const stalled = vi.spyOn(clock, "now").mockImplementation(() => now + random() * 1e-9);
      call();
      stalled.mockRestore();
    });
  });

  it.each(["locked", "overloaded", "outdated"] as const)("after one reply %s", async (reason) => {
    await expectBatches((_clock, call) => call(), retryFor(reason));
  });
});
