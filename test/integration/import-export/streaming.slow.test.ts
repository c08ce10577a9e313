/** Order, backpressure and interrupted scans, on real nodes behind delayed or failing calls. */
import { Readable } from "node:stream";
import { expect, test, vi } from "vitest";
import { ClusterSource } from "../../../ts/admin/backup/source.ts";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import { findDestination } from "../../../ts/admin/import-export/destination.ts";
import { importRecords } from "../../../ts/admin/import-export/import.ts";
import { JsonLinesSource } from "../../../ts/admin/import-export/json-lines.ts";
import { scanEntries } from "../../../ts/backup/reading/scan.ts";
import { MUTATION_BYTES_MAX } from "../../../ts/base/limits.ts";
import { openStore, RaftKVError, type RaftKVNode } from "../../../ts/index.ts";
import { lifecycleOf } from "../node/support/internals.ts";
import { mapModule } from "../node/support/modules.ts";
import { openNode } from "../node/support/nodes.ts";
import { collect, sleep } from "../node/support/waiting.ts";
import { linesOf, numbered } from "./support.ts";

/** The backup interfaces of a node, and both operations on the keyspace "store". */
function transfersOf(node: RaftKVNode) {
  const ports = lifecycleOf(node).adminPorts();
  const [source, target] = [new ClusterSource(ports), new ClusterTarget(ports)];
  const load = async (records: Iterable<object>, overwrite = false) => {
    async function* input() {
      for (const record of records) yield Buffer.from(linesOf([record]));
    }
    const rules = { create: false, mustBeStore: false };
    const destination = findDestination(await source.describe(), "store", rules);
    const options = { overwrite, isDryRun: false, onProgress: () => undefined };
    return importRecords(new JsonLinesSource(input(), "input"), target, destination, options);
  };
  const scan = async () => scanEntries(source, (await source.describe()).keyspaces[0]!);
  const scannedKeys = async () =>
    (await collect(await scan())).flatMap(({ entries }) => entries.map(({ key }) => key as number));
  return { source, target, load, scan, scannedKeys };
}

/** Ends every scan after its first batch, and runs `between` before it can be reopened. */
function interruptScans(source: ClusterSource, between?: () => Promise<unknown>) {
  const next = source.next.bind(source);
  const begun = new Set<string>();
  vi.spyOn(source, "next").mockImplementation(async (reading, pieces) => {
    if (begun.has(reading)) {
      await between?.();
      await source.close(reading);
    }
    begun.add(reading);
    // Two chunks, or the last one with its end.
    return next(reading, Math.max(2, pieces ?? 1));
  });
  return begun;
}

test.each([
  [false, "first"],
  [true, "last"],
])("with overwrite %s, the %s record of a key wins", async (overwrite, winner) => {
  const node = await openNode();
  const { target, load } = transfersOf(node);
  const place = target.place.bind(target);
  vi.spyOn(target, "place").mockImplementationOnce(async (...args) => {
    await sleep(300);
    return place(...args);
  });
  const twice = (value: string) => ["near", "far"].map((key) => ({ key, value }));
  const [first, last] = [twice("first"), twice("last")];
  const counts = await load([...first, last[0]!, ...numbered(1_000), last[1]!], overwrite);
  expect(counts).toMatchObject({ created: 1_002, [overwrite ? "overwritten" : "kept"]: 2 });
  const store = await openStore({ kv: node.kv });
  expect(await store.getMany(["near", "far"])).toEqual([winner, winner]);
});

test.each(["saved", "current"] as const)(
  "an existing key is kept although its module would resolve a restore as %s",
  async (winner) => {
    const node = await openNode();
    const module = { ...mapModule, resolveRestoreConflict: () => winner };
    await node.kv.openKeyspace("store", module, null, { maxShards: 1 });
    await node.kv.command("store", "key", { set: "old" });
    const counts = await transfersOf(node).load([{ key: "key", value: "new" }]);
    expect(counts).toMatchObject({ created: 0, unchanged: 0, kept: 1 });
    expect(await node.kv.query("store", "key", "get")).toBe("old");
  },
);

test("a keyspace with its own module is held while it is imported, and not after a failure", async () => {
  const node = await openNode();
  await node.kv.openKeyspace("store", mapModule, null, { maxShards: 1 });
  const { target, load } = transfersOf(node);
  const problems = async () => (await node.fleet.admin.status()).problems.join();
  const place = target.place.bind(target);
  const during: string[] = [];
  vi.spyOn(target, "place").mockImplementation(async (...args) => {
    during.push(await problems());
    return place(...args);
  });
  await load([{ key: "a", value: 1 }]);
  expect(await problems()).toBe("");
  await expect(load([{ key: "b", value: 1 }, { value: "no key" }])).rejects.toThrow();
  expect(await problems()).toBe("");
  expect(during).toEqual(Array(2).fill(expect.stringContaining("store wait for the import")));
});

test("only a Map outside a store may exceed what one command can write", async () => {
  const text = "x".repeat(MUTATION_BYTES_MAX / 64);
  const map = { $map: Array.from({ length: 65 }, (_, at) => [at, text]) };
  const { source, target } = transfersOf(await openNode());
  const rules = { create: false, mustBeStore: false };
  const { keyspace } = findDestination(await source.describe(), "store", rules);
  const check = (value: unknown, isStore: boolean) => {
    const lines = Readable.from([Buffer.from(linesOf([{ key: 1, value }]))]);
    const options = { overwrite: false, isDryRun: true, onProgress: () => undefined };
    return importRecords(new JsonLinesSource(lines, "in"), target, { keyspace, isStore }, options);
  };
  await expect(check(text.repeat(65), false)).rejects.toThrow(/line 1: .* limit is 33 MiB/);
  await expect(check(map, true)).rejects.toThrow("limit is 33 MiB");
  expect(await check(map, false)).toMatchObject({ records: 1 });
});

test("an import reads only a few chunks ahead of the cluster", async () => {
  const { target, load } = transfersOf(await openNode());
  let [read, written, lead] = [0, 0, 0];
  const place = target.place.bind(target);
  vi.spyOn(target, "place").mockImplementation(async (...args) => {
    const reply = await place(...args);
    written += reply.placed;
    return reply;
  });
  function* records() {
    for (const record of numbered(5_000)) {
      lead = Math.max(lead, ++read - written);
      yield record;
    }
  }
  expect(await load(records())).toMatchObject({ created: 5_000 });
  expect(lead).toBeLessThan(700);
});

test("interrupted scans resume without a repeat or a gap, across splits and merges", async () => {
  const node = await openNode();
  const { source, load, scannedKeys } = transfersOf(node);
  await load(numbered(4_000));
  const { admin } = node.fleet;
  // Only the test may merge the halves.
  await node.kv.setKeyspacePolicy("store", { maxShards: 2, mergeThresholdRatio: 0 });
  const steps = [() => admin.split("store_0"), () => admin.merge(`store_${2 ** 26}`)];
  const scans = interruptScans(source, async () => steps.shift()?.());
  expect((await scannedKeys()).sort((a, b) => a - b)).toEqual([...Array(4_000).keys()]);
  expect(scans.size).toBeGreaterThan(10);
});

test("a scan that never advances gives up, and one that is abandoned is closed", async () => {
  const { source, load, scan, scannedKeys } = transfersOf(await openNode());
  await load(numbered(1_000));
  // A node serves four scans at a time.
  for (let round = 0; round < 5; round++) for await (const _ of await scan()) break;
  expect(await scannedKeys()).toHaveLength(1_000);
  vi.spyOn(source, "next").mockRejectedValue(new RaftKVError("NO_LEADER", "gone"));
  await expect(scannedKeys()).rejects.toThrow("gone");
});

test("an import updates a store's indexes, and stops at a taken term", async () => {
  const node = await openNode();
  const indexes = { age: ["age"], email: { fields: ["email"], unique: true } };
  const store = await openStore({ kv: node.kv, indexes, policy: { minShards: 2, maxShards: 2 } });
  await store.set(0, { age: 99, email: "old@" });
  const { load } = transfersOf(node);
  const users = Array.from({ length: 50 }, (_, key) => ({
    key,
    value: { age: -key - 1, email: `${key}@` },
  }));
  await load([...users, { key: "odd", value: { age: {} } }], true);
  const byAge = await collect(store.index("age").entries());
  expect(byAge).toEqual(users.toReversed());
  expect(await store.index("age").status()).toMatchObject({ invalidKeys: ["odd"] });
  expect(await store.index("email").get("old@")).toBeUndefined();

  await expect(load([{ key: "eve", value: { email: "7@" } }])).rejects.toMatchObject({
    code: "UNIQUE_VIOLATION",
  });
  expect(await store.index("email").get("7@")).toEqual(users[7]);
  expect(await store.get("eve")).toBeUndefined();
});

test("an import stops at a value that a unique index cannot hold, and reports others", async () => {
  const node = await openNode();
  const indexes = { city: ["places.city"], email: { fields: ["logins.email"], unique: true } };
  const store = await openStore({ kv: node.kv, indexes });
  const { load } = transfersOf(node);
  for (const logins of [[{ email: "a@" }], { email: {} }]) {
    const refused = { code: "INVALID_TERM", index: "email" };
    await expect(load([{ key: "eve", value: { logins } }])).rejects.toMatchObject(refused);
  }
  expect(await store.count()).toBe(0);
  expect(await store.index("city").status()).toMatchObject({ invalid: 0 });
  await load([{ key: "ada", value: { places: [{ city: "London" }] } }]);
  expect(await store.index("city").status()).toMatchObject({ invalidKeys: ["ada"] });
});

test("a refused import deletes no key, even while a restore holds the keyspace", async () => {
  const node = await openNode();
  const indexes = { email: { fields: ["email"], unique: true } } as const;
  const store = await openStore<{ email: string }>({ kv: node.kv, indexes });
  await store.setMany([
    ["a", { email: "a@" }],
    ["b", { email: "b@" }],
  ]);
  const { source, target, load } = transfersOf(node);
  await target.hold(await target.begin((await source.describe()).keyspaces), "restore");
  const taken = load([{ key: "a", value: { email: "b@" } }], true);
  await expect(taken).rejects.toMatchObject({ code: "UNIQUE_VIOLATION" });
  expect(await store.get("a")).toEqual({ email: "a@" });
});
