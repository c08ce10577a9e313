/** The behaviour of `atomic` and `transaction` that applications rely on. */
import { expect, expectTypeOf, it, onTestFinished } from "vitest";
import type { Transaction, ValuePerKey } from "../../../ts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { newClient } from "../clients/members.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { collect, eventually } from "../node/support/waiting.ts";
import { Account, openBank, PATIENT, startBank } from "./bank.ts";

failOnUnhandledErrors();

const KEYS = Array.from({ length: 12 }, (_, at) => `account ${at}`);

it("atomic applies all calls across shards and keyspaces, and infers their results", async () => {
  const { kv, bank, vault } = await startBank(1);
  const results = await kv
    .atomic()
    .command(bank, "a", { add: 5 })
    .query(bank, "a", "balance")
    .command(vault, "b", { add: 7 })
    .query(bank, "absent", "balance")
    .command(bank, "a", "close")
    .command("bank", "c", { add: 1 })
    .commit();
  expect(results).toEqual([5, 5, 7, undefined, "closed", 1]);
  expectTypeOf(results).toEqualTypeOf<
    [number, number | undefined, number, number | undefined, "closed", unknown]
  >();
  expect(await collect(bank.keys())).toEqual(["c"]);
  expect(await vault.query("b", "balance")).toBe(7);
  expect(await kv.atomic().commit()).toEqual([]);
  // @ts-expect-error The module has no such command.
  kv.atomic().command(bank, "a", { subtract: 1 });
  // @ts-expect-error Keys are strings.
  kv.atomic().command(bank, 1, "close");
});

it("a failed command on any shard applies nothing", async () => {
  const { kv, bank } = await startBank(1);
  for (const failing of KEYS) {
    const operation = kv.atomic();
    for (const key of KEYS) operation.command(bank, key, { add: key === failing ? -1 : 1 });
    await expect(operation.commit()).rejects.toMatchObject({
      code: "COMMAND_FAILED",
      outcome: "not applied",
      cause: expect.objectContaining({ message: "insufficient funds" }),
    });
  }
  expect(await collect(bank.keys())).toEqual([]);
});

it("concurrent transfers of members and a client keep the total in every read", async () => {
  const { cluster, bank } = await startBank(3, { localReads: true });
  const client = await newClient(cluster.nodes.map(({ address }) => address));
  for (const key of KEYS) await bank.command(key, { add: 1_000 });
  const callers = [...cluster.nodes, client].flatMap((it) => [it, it]);
  const work = callers.map(async (caller, seed) => {
    const { kv } = caller;
    const own = await openBank(caller);
    for (let round = 0; round < 4; round++) {
      const [from, to] = [KEYS[(seed + round) % 12]!, KEYS[(seed * 5 + round * 7 + 1) % 12]!];
      await kv
        .atomic()
        .command(own, from, { add: -3 })
        .command(own, to, { add: 3 })
        .commit(PATIENT);
      await kv.transaction(async (tx) => {
        await tx.command(own, to, { add: -1 });
        await tx.command(own, from, { add: 1 });
      }, PATIENT);
      const audit = kv.atomic();
      for (const key of KEYS) audit.query(own, key, "balance");
      expect(((await audit.commit(PATIENT)) as number[]).reduce((a, b) => a + b)).toBe(12_000);
    }
  });
  await Promise.all(work);
  const read = (tx: Transaction) => Promise.all(KEYS.map((key) => tx.query(bank, key, "balance")));
  const balances = await cluster.nodes[0]!.kv.transaction(read);
  expect(balances.reduce((sum: number, it) => sum + it!, 0)).toBe(12_000);
});

it("a transaction sees its own changes, hides them, and reruns when a read is outdated", async () => {
  const { kv, bank, vault } = await startBank(1);
  await bank.command("a", { add: 10 });
  let runs = 0;
  const result = await kv.transaction(async (tx) => {
    const seen = await tx.query(bank, "a", "balance");
    await tx.command(vault, "copy", { add: seen ?? 0 });
    expect(await tx.query(vault, "copy", "balance")).toBe(seen);
    expect(await vault.query("copy", "balance")).toBeUndefined();
    if (++runs === 1) await bank.command("a", { add: 1 });
    return seen;
  });
  expect([runs, result, await vault.query("copy", "balance")]).toEqual([2, 11, 11]);
});

it("a callback's exception is thrown only if its reads were consistent", async () => {
  const { kv, bank, vault } = await startBank(1);
  await kv.atomic().command(bank, "a", { add: 1 }).command(vault, "b", { add: 1 }).commit();
  let runs = 0;
  const failure = new Error("the application's own error");
  const transaction = kv.transaction(async (tx) => {
    const a = await tx.command(bank, "a", { add: 0 });
    await tx.command(bank, "unwanted", { add: 1 });
    if (++runs === 1)
      await kv.atomic().command(bank, "a", { add: 1 }).command(vault, "b", { add: 1 }).commit();
    throw a === (await tx.query(vault, "b", "balance")) ? failure : new Error("torn read");
  });
  await expect(transaction).rejects.toBe(failure);
  expect([runs, await bank.query("unwanted", "balance")]).toEqual([2, undefined]);
});

it("a caught command failure counts as a read", async () => {
  const { kv, bank, vault } = await startBank(1);
  let runs = 0;
  await kv.transaction(async (tx) => {
    const isPaid = await tx.command(bank, "a", { add: -5 }).then(
      () => true,
      () => false,
    );
    if (++runs === 1) await bank.command("a", { add: 6 });
    await tx.command(vault, isPaid ? "paid" : "unpaid", { add: 1 });
  });
  expect(await collect(vault.keys())).toEqual(["paid"]);
});

it("calls that the callback did not await take part, and later ones are refused", async () => {
  const { kv, bank } = await startBank(1);
  let leaked: Transaction | undefined;
  await kv.transaction((tx) => {
    leaked = tx;
    void tx.command(bank, "a", { add: 2 });
    void tx.command(bank, "a", { add: -1 });
  });
  expect(await bank.query("a", "balance")).toBe(1);
  await expect(leaked!.command(bank, "a", "close")).rejects.toMatchObject({
    code: "INVALID_ARGUMENT",
  });
  const overdraft = kv.transaction((tx) => void tx.command(bank, "a", { add: -9 }));
  await expect(overdraft).rejects.toMatchObject({ code: "COMMAND_FAILED" });
});

it("a transaction that keeps losing ends with CONFLICT", async () => {
  const { kv, node, bank, vault } = await startBank(1);
  await kv.atomic().command(bank, "hot", { add: 1 }).commit();
  const losing = kv.transaction(
    async (tx) => {
      await tx.command(vault, "b", { add: (await tx.query(bank, "hot", "balance")) ?? 0 });
      await bank.command("hot", { add: 1 });
      await tx.query(bank, "hot", "balance");
    },
    { timeout: 2_000 },
  );
  await expect(losing).rejects.toMatchObject({ code: "CONFLICT", outcome: "not applied" });
  expect(await vault.query("b", "balance")).toBeUndefined();
  const metrics = await node.fleet.metrics();
  expect(metrics).toMatch(/transaction_retries_total\{reason="outdated"\} [1-9]/);
  expect(metrics).toContain('transaction_failures_total{code="CONFLICT"} 1');
  expect((await node.fleet.admin.status()).transactions?.conflicts).toBeGreaterThan(0);
});

it("an id makes a repeat return the first result, from any node", async () => {
  const { cluster, bank } = await startBank(2);
  const client = await newClient(cluster.nodes.map(({ address }) => address));
  await openBank(client);
  await bank.command("a", { add: 5 });
  const pay = ({ kv }: typeof client | (typeof cluster.nodes)[0], amount = 5) =>
    kv
      .atomic()
      .command("bank", "a", { add: -amount })
      .command("bank", "b", { add: amount })
      .commit({ id: "payment", ...PATIENT });
  const callers = [...cluster.nodes, client];
  expect(await Promise.all(callers.map((it) => pay(it)))).toEqual(callers.map(() => [0, 5]));
  await expect(pay(client, 1)).rejects.toMatchObject({ code: "INVALID_ID" });
  const deposits = callers.map(({ kv }) =>
    kv.transaction((tx) => tx.command("bank", "b", { add: 1 }), { id: "deposit", ...PATIENT }),
  );
  expect(await Promise.all(deposits)).toEqual([6, 6, 6]);
  expect(await bank.query("b", "balance")).toBe(6);
});

it("a transaction follows its node's earlier commands, and precedes those after its result", async () => {
  const { cluster } = await startBank(2);
  for (const { kv, index } of cluster.nodes) {
    for (const key of KEYS.map((it) => `${it} ${index}`)) {
      const deposit = kv.command("bank", key, { add: 1 });
      expect(await kv.atomic().command("bank", key, { add: -1 }).commit()).toEqual([0]);
      await deposit;
      const again = kv.command("bank", key, { add: 2 });
      expect(await kv.transaction((tx) => tx.command("bank", key, { add: -1 }))).toBe(1);
      expect(await Promise.all([again, kv.command("bank", key, { add: -1 })])).toEqual([2, 0]);
    }
  }
});

it("TTLs, alarms, hooks, watches and waitFor see committed transactions only", async () => {
  const { cluster, kv, vault } = await startBank(1);
  const events: unknown[] = [];
  const timers: ValuePerKey<number, string, "arm" | "expire" | "fail", number, null, number> = {
    command: (count = 0, _size, _key, arg, context) => {
      if (arg === "fail") throw new Error("refused");
      if (arg === "arm") context.alarms = { bump: context.now + 60_000 };
      else context.endsAt = context.now + 60_000;
      return [count + 1, 1, count + 1, 1];
    },
    query: (count) => [count, 1],
    alarm: (count) => [undefined, 1, count + 100, 1],
  };
  const hook = {
    onCommandCommitted: (...[before, , key, arg, ret, after]: unknown[]) =>
      void events.push([key, arg, before, ret, after]),
  };
  const timed = await kv.openKeyspace("timed", timers, hook, { maxShards: 1 });
  const watch = timed.watch({ keys: ["short"] })[Symbol.asyncIterator]();
  const change = watch.next();
  const armed = timed.waitFor("armed", null, (count) => count !== undefined, { interval: 60_000 });
  const aborted = kv.atomic().command(timed, "armed", "arm").command(vault, "v", { add: -1 });
  await expect(aborted.commit()).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  await kv.transaction(async (tx) => {
    await tx.command(timed, "armed", "arm");
    await tx.command(timed, "armed", "arm");
    await tx.command(vault, "v", { add: 1 });
  });
  expect(await armed).toBe(2);
  await kv.atomic().command(timed, "short", "expire").commit();
  expect(events).toEqual([
    ["armed", "arm", undefined, 1, 1],
    ["armed", "arm", 1, 2, 2],
    ["short", "expire", undefined, 1, 1],
  ]);
  expect((await change).value).toMatchObject({ key: "short", after: 1 });
  await watch.return?.();
  cluster.advanceTime(61_000);
  const read = kv.atomic().query(timed, "armed", null).query(timed, "short", null);
  expect(await read.commit()).toEqual([102, undefined]);
});

it("a sliding TTL is renewed by a transaction without causing a conflict", async () => {
  const { cluster, kv, vault } = await startBank(1);
  const sliding = await openBank({ kv }, "sliding", { expiry: { after: 1_000_000, since: "use" } });
  await sliding.command("a", { add: 1 });
  let runs = 0;
  for (const writes of [true, false]) {
    cluster.advanceTime(600_000);
    await kv.transaction(async (tx) => {
      runs++;
      await tx.query(sliding, "a", "balance");
      if (writes) await tx.command(vault, "b", { add: 1 });
    });
    // Queues behind the renewal.
    await kv
      .atomic()
      .command(sliding, "a", { add: -2 })
      .commit()
      .catch(() => undefined);
  }
  cluster.advanceTime(600_000);
  expect([runs, await sliding.query("a", "balance")]).toEqual([2, 1]);
});

it("a burst of large transactions is paced instead of being held in memory at once", async () => {
  const { node, kv } = await startBank(1);
  let [started, committed, mostAtOnce] = [0, 0, 0];
  const large: ValuePerKey<string, number, null, null, null, number> = {
    command() {
      mostAtOnce = Math.max(mostAtOnce, ++started - committed);
      return [null, 1, "x".repeat(1_000_000), 1];
    },
    query: ({ length }) => [length, 1],
  };
  const values = await kv.openKeyspace("large", large, null, { maxShards: 1 });
  const keys = [...Array(40).keys()];
  const write = (key: number) => kv.atomic().command(values, key, null).commit(PATIENT);
  await Promise.all(keys.map((key) => write(key).then(() => committed++)));
  expect(await collect(values.keys())).toHaveLength(40);
  // The next 8 MiB may start before the callers of the previous ones have resumed.
  expect(mostAtOnce).toBeLessThan(30);
  expect(await node.fleet.metrics()).not.toMatch(/retries_total\{reason="overloaded"\} [1-9]/);
});

it.each([1, 8])("values beyond the memory limit are refused early on %i shards", async (shards) => {
  const cluster = await createTestCluster({ nodes: 1, options: { memory: "64 MiB" } });
  onTestFinished(() => cluster.close());
  const { kv } = cluster.nodes[0]!;
  let commands = 0;
  const documents: ValuePerKey<string, number, "set" | "delete", null, null, number> = {
    command: (_value, _size, _key, arg) => {
      commands++;
      return [null, 1, arg === "set" ? "x".repeat(2 ** 20) : undefined, 1];
    },
    query: ({ length }) => [length, 1],
  };
  const policy = { minShards: shards, maxShards: shards };
  const space = await kv.openKeyspace("documents", documents, null, policy);
  await cluster.settled();
  const keys = [...Array(80).keys()];
  await Promise.all(keys.map((key) => space.command(key, "set", PATIENT)));
  const remove = (some: number[]) => {
    const operation = kv.atomic();
    for (const key of some) operation.command(space, key, "delete");
    return operation.commit(PATIENT);
  };
  const refusal = { code: "TRANSACTION_TOO_LARGE", outcome: "not applied" };
  commands = 0;
  await expect(remove(keys)).rejects.toMatchObject(refusal);
  expect(commands).toBeLessThanOrEqual(33);
  const read = (tx: Transaction) => Promise.all(keys.map((key) => tx.query(space, key, null)));
  await expect(kv.transaction(read, PATIENT)).rejects.toMatchObject(refusal);
  await remove(keys.slice(0, 30));
  expect(await collect(space.keys())).toHaveLength(50);
});

it("an untilDone hook receives a transaction's commands", async () => {
  const { kv, vault } = await startBank(1);
  const seen: unknown[] = [];
  const hook = {
    untilDone: true,
    onCommandCommitted: (...[, , key]: unknown[]) => void seen.push(key),
  };
  const hooked = await kv.openKeyspace("hooked", Account, hook, { maxShards: 1 });
  const later = await openBank({ kv }, "later");
  await kv.atomic().command(hooked, "home", { add: 1 }).command(vault, "v", { add: 1 }).commit();
  await kv.atomic().command(hooked, "intent", { add: 1 }).command(later, "l", { add: 1 }).commit();
  await eventually("both hook calls", () => seen.length === 2);
  expect(seen).toEqual(["home", "intent"]);
});

it("atomic patches a Map that is larger than a transaction may be", async () => {
  const { cluster, kv } = await startBank(2);
  type Entries = Map<number, string>;
  const maps: ValuePerKey<Entries, string, number[], number, null, number> = {
    command: (map = new Map(), _size, _key, keys) => {
      for (const key of keys) map.set(key, "x".repeat(1_000));
      if (keys.includes(-1)) throw new Error("refused after a change");
      return [map.size, 1, map, 1];
    },
    query: (map) => [map.size, 1],
  };
  const [big] = await Promise.all(
    cluster.nodes.map((it) => it.kv.openKeyspace("maps", maps, null, { maxShards: 1 })),
  );
  await big!.command("map", [...Array(6_000).keys()], PATIENT);
  const grow = (...keys: number[]) =>
    kv.atomic().command(big!, "map", keys).command(big!, "map", [0]);
  expect(await grow(6_000).commit(PATIENT)).toEqual([6_001, 6_001]);
  expect(await big!.command("map", [6_001])).toBe(6_002);
  await expect(grow(6_002, -1).commit(PATIENT)).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  const aborted = grow(6_003).command("vault", "v", { add: -1 }).commit(PATIENT);
  await expect(aborted).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  expect(await grow(6_004).command("vault", "v", { add: 1 }).commit(PATIENT)).toEqual([
    6_003, 6_003, 1,
  ]);
  expect(await big!.command("map", [6_005])).toBe(6_004);
  for (const node of cluster.nodes) {
    const size = () => node.kv.query("maps", "map", null, { consistency: "stale" });
    await eventually("the replica's value", async () => (await size()) === 6_004);
  }
  await expect(kv.transaction((tx) => tx.command(big!, "map", [0]), PATIENT)).rejects.toMatchObject(
    {
      code: "TRANSACTION_TOO_LARGE",
    },
  );
});

it("invalid and oversized transactions get typed errors and change nothing", async () => {
  const { cluster, kv, bank } = await startBank(2);
  const many = kv.atomic();
  for (let key = 0; key < 1_000; key++) many.command(bank, `${key}`, { add: 1 });
  const deposit = () => kv.atomic().command(bank, "a", { add: 1 });
  const foreign = await openBank(cluster.nodes[1]!);
  const cases: [string, () => Promise<unknown>][] = [
    [
      "TRANSACTION_TOO_LARGE",
      () =>
        deposit()
          .command("bank", "b", { add: "x".repeat(5e6) })
          .commit(),
    ],
    [
      "INVALID_KEY",
      () =>
        deposit()
          .command("bank", {} as never, "close")
          .commit(),
    ],
    [
      "DATA_CLONE",
      () =>
        deposit()
          .command("bank", "b", { add: () => 1 })
          .commit(),
    ],
    ["INVALID_ARGUMENT", () => deposit().command("bank", "b", "unknown").commit()],
    [
      "INVALID_ARGUMENT",
      () =>
        deposit()
          .command({} as never, "b" as never, "close" as never)
          .commit(),
    ],
    ["INVALID_ARGUMENT", () => deposit().command(foreign, "b", "close").commit()],
    ["NO_SUCH_KEYSPACE", () => deposit().query("missing", "b", null).commit()],
    ["INVALID_OPTION", () => deposit().commit({ retry: 1 } as never)],
    ["INVALID_OPTION", () => deposit().commit({ id: "" })],
    ["ABORTED", () => deposit().commit({ signal: AbortSignal.abort() })],
    ["INVALID_ARGUMENT", () => kv.transaction(null as never)],
    ["TIMEOUT", () => kv.transaction(() => new Promise(() => {}), { timeout: 50 })],
  ];
  for (const [code, call] of cases)
    await expect(call(), code).rejects.toMatchObject({ code, outcome: "not applied" });
  expect(await collect(bank.keys())).toEqual([]);
  expect(await many.commit(PATIENT)).toHaveLength(1_000);
  await expect(many.query(bank, "one more", "balance").commit()).rejects.toMatchObject({
    code: "TRANSACTION_TOO_LARGE",
  });
});
