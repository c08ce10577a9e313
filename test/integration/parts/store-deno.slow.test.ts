/**
 * Runs the same seeded operations on the store and on Deno KV, and compares every result.
 *
 * The intended differences, which the test translates or avoids:
 * - A check compares values, not versionstamps. Written values are unique, so both agree here.
 * - Steps run in order. Deno KV evaluates all checks first, so the test puts them first.
 * - `increment` is signed and unbounded, while `sum` wraps at 64 bits. Amounts stay small here.
 * - A missing key reads as `undefined` instead of `null`.
 * - `list` returns a page, without a cursor after the last one. `entries` is the iterator.
 * - `NaN` is not a key, and `-0` is the same key as `0`.
 * - The store also accepts scalar and nested keys, open ranges, and a prefix with both bounds.
 * - An expired key is invisible at once, but Deno KV removes it later. TTLs here do not elapse.
 */
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { type Kv, type KvKeyPart, type KvListSelector, KvU64, openKv } from "@deno/kv";
import * as fc from "fast-check";
import { expect, it, onTestFinished } from "vitest";
import { openStore, type Store } from "../../../ts/index.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";

const SEEDS =
  process.env.RAFT_KV_TEST_SEED === undefined ? [1, 2, 3] : [Number(process.env.RAFT_KV_TEST_SEED)];
const OPERATIONS = 500;
const HOUR = 3_600_000;

type TupleKey = KvKeyPart[];

/** Neighbours in an order-preserving encoding: escapes, signs, lengths, and UTF-8 against UTF-16. */
const EDGE_PARTS: KvKeyPart[] = [
  ...[[], [0], [0, 0], [0, 1], [0, 255], [1], [254], [255], [255, 0]].map((it) =>
    Uint8Array.from(it),
  ),
  ...["", "\0", "\0\0", "\x01", "a", "a\0", "a\0b", "ab", "B", "10", "9", "ÿ", "\uffff", "😀"],
  ...[0n, 1n, 255n, 256n, 2n ** 63n, 2n ** 64n - 1n, 2n ** 64n, 2n ** 200n].flatMap((it) => [
    it,
    -it,
  ]),
  ...[Number.MIN_VALUE, 0.5, 1, 9, 10, 2 ** 53, Number.MAX_VALUE, Infinity].flatMap((it) => [
    it,
    -it,
  ]),
  ...[0, false, true],
];

const part = fc.oneof(
  { weight: 4, arbitrary: fc.constantFrom(...EDGE_PARTS) },
  fc.uint8Array({ maxLength: 4 }),
  fc.string({ unit: "binary", maxLength: 4 }),
  fc.bigInt(),
  fc.double({ noNaN: true }).map((it) => it + 0),
);

/** Keys that often share a prefix, or are a prefix of one another. */
function drawKeys(seed: number): Promise<TupleKey[]> {
  const stem = fc.constantFrom<TupleKey>([], ["a"], ["a", 1], ["a\0"], [-1n], [Uint8Array.of(0)]);
  const key = fc.tuple(stem, fc.array(part, { maxLength: 2 })).map((it) => it.flat());
  return fc.sample<TupleKey>(
    key.filter((it) => it.length > 0),
    { seed, numRuns: 200, plugins: [fc.unbiased()] },
  );
}

function operationsOn(keys: TupleKey[]) {
  const key = fc.constantFrom(...keys);
  const write = fc.record({
    type: fc.constantFrom("set", "set", "set with TTL", "delete", "increment"),
    key,
    amount: fc.bigInt(0n, 1000n),
  });
  const check = fc.record({
    key,
    expects: fc.constantFrom("current", "current", "current", "absent", "outdated"),
  });
  return fc.oneof(
    fc.record({ type: fc.constant("get"), key }),
    fc.record({
      type: fc.constantFrom("atomic", "transaction"),
      checks: fc.array(check, { maxLength: 2 }),
      writes: fc.array(write, { maxLength: 5 }),
    }),
    fc.record({
      type: fc.constant("list"),
      form: fc.constantFrom("prefix", "prefix and start", "prefix and end", "range"),
      bounds: fc.tuple(key, key),
      prefixLength: fc.nat(3),
      reverse: fc.boolean(),
      limit: fc.integer({ min: 1, max: 25 }),
    }),
  );
}

type Operation = ReturnType<typeof operationsOn> extends fc.Arbitrary<infer It> ? It : never;
type Commit = Extract<Operation, { checks: unknown }>;
type Listing = Extract<Operation, { type: "list" }>;

/** Deno KV can only sum its own counter type, so counters get keys of their own. */
function counterOf(key: TupleKey): TupleKey {
  return [...key, "counter"];
}

function plain(value: unknown): unknown {
  return value instanceof KvU64 ? value.value : (value ?? undefined);
}

async function collect(entries: AsyncIterable<{ key: unknown; value: unknown }>) {
  const all: unknown[] = [];
  for await (const { key, value } of entries) all.push({ key, value: plain(value) });
  return all;
}

/** Returns whether the checks passed. */
async function compareCommit(store: Store, deno: Kv, operation: Commit, step: number) {
  const theirs = deno.atomic();
  const checks: [TupleKey, unknown][] = [];
  for (const { key, expects } of operation.checks) {
    const { value, versionstamp } = {
      current: await deno.get(key),
      absent: { value: null, versionstamp: null },
      outdated: { value: "never written", versionstamp: "0".repeat(20) },
    }[expects];
    theirs.check({ key, versionstamp });
    checks.push([key, plain(value)]);
  }
  const writes = operation.writes.map((it, at) => ({ ...it, value: { step, at } }));
  const write = (target: object, it: (typeof writes)[number]) => {
    const writer = target as Pick<Store, "set" | "delete" | "increment">;
    if (it.type === "increment") return writer.increment(counterOf(it.key), it.amount);
    if (it.type === "delete") return writer.delete(it.key);
    return writer.set(it.key, it.value, it.type === "set" ? {} : { ttl: HOUR });
  };
  for (const { type, key, amount, value } of writes) {
    if (type === "increment") theirs.sum(counterOf(key), amount);
    else if (type === "delete") theirs.delete(key);
    else theirs.set(key, value, type === "set" ? {} : { expireIn: HOUR });
  }
  const { ok } = await theirs.commit();
  if (operation.type === "atomic") {
    const ours = store.atomic();
    for (const [key, expected] of checks) ours.check(key, expected);
    for (const it of writes) write(ours, it);
    expect((await ours.commit()).ok).toBe(ok);
  } else {
    const hasWritten = await store.transaction(async (tx) => {
      for (const [key, expected] of checks) {
        if (!isDeepStrictEqual(await tx.get(key), expected)) return false;
      }
      for (const it of writes) await write(tx, it);
      return true;
    });
    expect(hasWritten).toBe(ok);
  }
  return ok;
}

function selectorOf(deno: Kv, { form, bounds, prefixLength }: Listing): KvListSelector {
  const [first, second] = bounds;
  // Deno KV requires a bound to be longer than the prefix.
  const shorter = first.slice(0, Math.min(prefixLength, first.length - 1));
  if (form === "prefix") return { prefix: first.slice(0, prefixLength) };
  if (form === "prefix and start") return { prefix: shorter, start: first };
  if (form === "prefix and end") return { prefix: shorter, end: first };
  try {
    deno.list({ start: first, end: second });
    return { start: first, end: second };
  } catch {
    return { start: second, end: first };
  }
}

/** Compares each page, and then the iterators. Returns the number of entries. */
async function compareListing(store: Store, deno: Kv, operation: Listing): Promise<number> {
  const { reverse, limit } = operation;
  const selector = selectorOf(deno, operation);
  const all = await collect(deno.list(selector));
  if (reverse) all.reverse();
  expect(await collect(store.entries({ ...selector, reverse }))).toEqual(all);
  let [count, cursor, position] = [0, undefined as string | undefined, {}];
  do {
    const page = await store.list({ ...selector, reverse, limit, cursor });
    expect(page.entries).toEqual(all.slice(count, count + limit));
    // If the prefix itself is a key, the package lists it in reverse, and hangs with a limit of 1.
    if ("start" in selector && all.length > 0) {
      const theirs = deno.list(selector, { reverse, limit, ...position });
      expect(page.entries).toEqual(await collect(theirs));
      position = { cursor: theirs.cursor };
    }
    count += page.entries.length;
    cursor = page.cursor;
  } while (cursor !== undefined);
  expect(count).toBe(all.length);
  return count;
}

/** The SQLite backend is Deno's own code. Platforms without its binary get the package's port. */
async function openDeno(): Promise<Kv> {
  const deno = await openKv(join(scratchDirectory(), "deno.db")).catch(() => openKv());
  onTestFinished(() => deno.close());
  return deno;
}

it.each(SEEDS)("orders, lists and commits like Deno KV (seed %i)", async (seed) => {
  const { kv } = await openNode();
  const store = await openStore({ kv, policy: { minShards: 4, maxShards: 4 } });
  await expect.poll(async () => (await kv.shards("store")).length).toBe(4);
  const deno = await openDeno();
  const seen = { committed: 0, failed: 0, listed: 0 };
  const operations = await fc.sample<Operation>(operationsOn(await drawKeys(seed)), {
    seed,
    numRuns: OPERATIONS,
    plugins: [fc.unbiased()],
  });
  for (const [step, operation] of operations.entries()) {
    try {
      if (operation.type === "get") {
        const { value } = await deno.get(operation.key);
        expect(await store.get(operation.key)).toEqual(plain(value));
      } else if (operation.type === "list") {
        seen.listed += await compareListing(store, deno, operation);
      } else {
        seen[(await compareCommit(store, deno, operation, step)) ? "committed" : "failed"]++;
      }
    } catch (cause) {
      const command = `RAFT_KV_TEST_SEED=${seed} npm test -- store-deno`;
      throw new Error(`step ${step}, ${fc.stringify(operation)}; repeat with ${command}`, {
        cause,
      });
    }
  }
  expect(await collect(store.entries())).toEqual(await collect(deno.list({ prefix: [] })));
  expect(Math.min(...Object.values(seen))).toBeGreaterThan(20);
});
