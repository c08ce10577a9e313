/** Transactions that share an attempt, of which some violate a unique index. */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { openStore, type RaftKVError, type Store } from "../../../../ts/index.ts";
import { createTestCluster, type TestCluster } from "../../../../ts/tools/testing/index.ts";
import { range } from "../listing/support.ts";

const PATIENT = { timeout: 60_000 };

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await createTestCluster({ nodes: 3, options: { durability: "buffered" } });
});
afterAll(() => cluster.close());

const outcomeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => "done",
    ({ code }: RaftKVError) => code,
  );

describe.each([1, 4])("in %i shards", (shards) => {
  let stores: Store[];
  beforeAll(async () => {
    const options = {
      name: `users-${shards}`,
      policy: { minShards: shards, maxShards: shards },
      indexes: { email: { fields: ["email"], unique: true } },
    } as const;
    const opened = cluster.nodes.map(({ kv }) => openStore({ kv, ...options }));
    stores = (await Promise.all(opened)) as Store[];
  });

  it.each([
    { name: "handovers", keys: 8, emails: 12, stock: 120 },
    { name: "one key", keys: 2, emails: 3, stock: 120 },
    { name: "a sell-out", keys: 200, emails: 40, stock: 20 },
  ])("has the outcomes of one call after the other: $name", async ({ name, ...sizes }) => {
    const store = stores[0]!;
    let seed = shards;
    const pick = (end: number) => {
      seed = (seed * 48_271) % 2_147_483_647;
      return seed % end;
    };
    let { stock } = sizes;
    let emails = new Map<string, string>();
    const expected: string[] = [];
    await store.set(name, stock);
    const calls = range(0, 120).map((at) => {
      // The common key puts them in call order.
      const operation = store.atomic().increment(name, -1, { min: 0 });
      const next = new Map(emails);
      for (const _ of range(0, 1 + pick(2))) {
        const [key, email] = [`${name}-${pick(sizes.keys)}`, `${name}-${pick(sizes.emails)}@`];
        operation.set(key, { email });
        next.set(key, email);
      }
      const isUnique = new Set(next.values()).size === next.size;
      expected.push(stock === 0 ? "refused" : isUnique ? "done" : "UNIQUE_VIOLATION");
      if (expected.at(-1) === "done") [emails, stock] = [next, stock - 1];
      const call = operation.commit({
        ...PATIENT,
        ...(at % 5 === 0 && { id: `${shards}-${name}-${at}` }),
      });
      return outcomeOf(call.then(({ ok }) => ok || Promise.reject({ code: "refused" })));
    });
    expect(await Promise.all(calls)).toEqual(expected);
    expect(await store.get(name)).toBe(stock);
    for (const [key, email] of emails) expect(await store.get(key)).toEqual({ email });
  });

  it("gives each term to one key when the batches of several nodes race", async () => {
    const calls = stores.flatMap((store, node) =>
      range(0, 60).map((at) => {
        const operation = store.atomic().set(["racer", node, at], { email: `race-${at % 30}@` });
        return outcomeOf(operation.increment(["racers", node]).commit(PATIENT));
      }),
    );
    const outcomes = await Promise.all(calls);
    expect(outcomes.filter((it) => it === "done")).toHaveLength(30);
    expect(outcomes.filter((it) => it === "UNIQUE_VIOLATION")).toHaveLength(150);
  });
});
