/** Values with an array, a Map or the like on an indexed path. */
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import { TermReader } from "../../../../ts/base/indexes/terms.ts";
import { openStore, type RaftKVError } from "../../../../ts/index.ts";
import { range } from "../listing/support.ts";
import { openNode, QUICK, scratchDirectory } from "../support/nodes.ts";

const UNIQUE = { fields: ["logins.email"], unique: true } as const;
const REFUSED = { code: "INVALID_TERM", index: "email" };
const login = { email: "ada@example.com" };
const policy = { minShards: 2, maxShards: 2 };

it.each([true, false])("refuses them in every write (unique: %s)", async (unique) => {
  const { kv } = await openNode(QUICK);
  const store = await openStore({ kv, policy });
  // The engine applies puts by now.
  for (const key of range(0, 20)) await store.set(key, key);
  await kv.createIndex("store", "email", { ...UNIQUE, unique });
  await kv.createIndex("store", "both", ["tenant", "places.city"]);
  for (const logins of [[login], [], new Map([["email", "a"]]), new Set([login]), new Error("e")]) {
    const value = { logins };
    for (const write of [
      () => store.set("ada", value),
      () => store.setMany([["ada", value]]),
      () => store.setIfAbsent("ada", value),
      () => store.compareAndSet("ada", undefined, value),
      () => store.atomic().set(1, 1).set("ada", value).commit(),
      () => store.transaction((tx) => tx.set("ada", value)),
    ]) {
      await expect(write()).rejects.toMatchObject(REFUSED);
    }
  }
  await expect(store.set("ada", { logins: [] })).rejects.toThrow(
    /inside logins, which is an array/,
  );
  await expect(store.set("ada", { tenant: 1, places: [] })).rejects.toMatchObject({
    index: "both",
  });
  expect(await store.get("ada")).toBeUndefined();

  const unindexed = [[{ logins: login }], { logins: null }, { logins: "none" }, { places: [] }];
  await store.setMany(unindexed.entries());
  expect(await store.index("email").count()).toBe(0);
  expect(await kv.listIndexes("store")).toMatchObject([{ invalid: 0 }, { invalid: 0 }]);
});

it("reports the stored ones until they are corrected, and scans other values once", async () => {
  const { kv } = await openNode(QUICK);
  const store = await openStore({ kv, policy });
  const padding = "x".repeat(2_000);
  await store.setMany(range(0, 600).map((key) => [key, { logins: { email: key }, padding }]));
  await store.setMany(range(0, 12).map((key) => [key, { logins: [login] }]));
  await store.set("term", { logins: { email: {} } });
  await store.set("large", { logins: new Map(range(0, 5_000).map((at) => [at, login])) });
  const warnings: RaftKVError[] = [];
  kv.events.on("warning", (warning) => warnings.push(warning));
  await kv.createIndex("store", "email", UNIQUE);
  expect(warnings.filter(({ index }) => index)).toMatchObject([REFUSED]);
  const index = store.index("email");
  expect(await index.status()).toMatchObject({ invalid: 14, invalidKeys: { length: 10 } });

  expect(await store.get(0)).toEqual({ logins: [login] });
  await store.set(0, { logins: login });
  await store.deleteMany([...range(2, 12), "term", "large"]);
  expect(await index.status()).toMatchObject({ invalid: 1, invalidKeys: [1] });
  expect((await index.get(login.email))?.key).toBe(0);
  await store.delete(1);
  expect(await index.status()).toMatchObject({ invalid: 0 });

  const reads = vi.spyOn(TermReader.prototype, "findObstacle");
  onTestFinished(() => reads.mockRestore());
  expect(await index.status()).toMatchObject({ invalid: 0 });
  expect(reads).not.toHaveBeenCalled();
});

it("restores them unless a unique index is enforced, and reports them", async () => {
  const { kv, fleet } = await openNode(QUICK);
  const store = await openStore({ kv, policy });
  await store.setMany([
    ...range(0, 20).map((key) => [key, {}] as const),
    ["ada", { logins: [login] }],
  ]);
  await kv.createIndex("store", "email", UNIQUE);
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory);
  await store.clear();
  await expect(fleet.admin.restore(directory)).rejects.toMatchObject(REFUSED);
  expect(await store.count()).toBe(0);

  await kv.dropIndex("store", "email");
  await fleet.admin.restore(directory);
  await kv.createIndex("store", "email", UNIQUE);
  const reported = { invalid: 1, invalidKeys: ["ada"], isReady: true };
  expect(await kv.listIndexes("store")).toMatchObject([reported]);
});
