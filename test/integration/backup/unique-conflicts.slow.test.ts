/** Restores into keyspaces whose unique terms have moved since the backup. */
import { join } from "node:path";
import { describe, expect, it, vi } from "vitest";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import { KeyspaceSides } from "../../../ts/backup/restoring/keyspace-sides.ts";
import { restoreBackup } from "../../../ts/backup/restoring/restore.ts";
import { defineModel, openStore } from "../../../ts/index.ts";
import { remoteOf } from "../admin/support/requests.ts";
import { FOUR_SHARDS, range } from "../node/listing/support.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { collect } from "../node/support/waiting.ts";

const INDEXES = { email: { fields: ["email"], unique: true } } as const;
const REFUSED = { code: "UNIQUE_VIOLATION", index: "email", outcome: "not applied" };

/** A backed-up store whose key `["a", n]` has the email `n`. */
async function savedAccounts(keys: number) {
  const node = await openNode({ admin: { port: 0 } });
  const { kv, fleet } = node;
  const options = { kv, name: "accounts", policy: FOUR_SHARDS, indexes: INDEXES };
  const store = await openStore<{ email?: number }>(options);
  const assign = (emailOf: (at: number) => number | undefined) =>
    store.setMany(
      range(0, keys).map((at) => {
        const email = emailOf(at);
        return [["a", at], email === undefined ? {} : { email }];
      }),
    );
  await assign((at) => at);
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory);
  const content = () => collect(store.entries());
  const reassign = async (emailOf: (at: number) => number) => {
    await assign(() => undefined);
    await assign(emailOf);
  };
  const restore = (given: object) =>
    fleet.admin.restore(directory, { keyspaces: ["accounts"], ...given });
  return { node, store, directory, content, saved: await content(), reassign, restore };
}

describe.each([
  ["overwrite", { overwrite: true }],
  ["exact", { exact: true, prefix: ["a"] }],
])("with %s", (_, mode) => {
  it("undoes cycles and chains of trades, and counts them", async () => {
    const { content, saved, reassign, restore } = await savedAccounts(320);
    // A cycle of 20, a chain that spans several steps, and 50 unchanged keys.
    await reassign((at) => (at < 20 ? (at + 1) % 20 : at < 70 ? at : at + 1));
    const counts = { keys: 320, placed: 270, overwritten: 270, equal: 50, deleted: 0 };
    expect((await restore({ ...mode, dryRun: true })).keyspaces).toMatchObject([counts]);
    expect((await restore(mode)).keyspaces).toMatchObject([counts]);
    expect(await content()).toEqual(saved);
  });

  it("finds a conflict with another key before the first write", async () => {
    const { node, store, content, reassign, restore } = await savedAccounts(20);
    await reassign((at) => at + 1);
    await store.set(["b", 0], { email: 0 });
    await store.set(["a", "new"], {});
    const before = await content();
    for (const dryRun of [true, false]) {
      const message = expect.stringMatching(/key \["a", ?0\], because the key \["b", ?0\]/);
      await expect(restore({ ...mode, dryRun })).rejects.toMatchObject({ ...REFUSED, message });
    }
    expect(await content()).toEqual(before);
    expect(await node.fleet.admin.abandonRestore()).toEqual([]);
  });

  it("undoes the trades that the application makes until its keys are blocked", async () => {
    const { content, saved, reassign, restore } = await savedAccounts(20);
    await reassign((at) => (at < 10 ? at ^ 1 : at));
    const { hold } = ClusterTarget.prototype;
    using holding = vi.spyOn(ClusterTarget.prototype, "hold");
    holding.mockImplementationOnce(async function (this: ClusterTarget, ...given) {
      await reassign((at) => (at < 10 ? at : at ^ 1));
      return hold.apply(this, given);
    });
    expect((await restore(mode)).keyspaces).toMatchObject([{ overwritten: 10, equal: 10 }]);
    expect(await content()).toEqual(saved);
  });

  it("loses no key if the application takes a term meanwhile", async () => {
    const { node, store, content, saved, reassign, restore } = await savedAccounts(20);
    await reassign((at) => at + 1);
    const { hold } = ClusterTarget.prototype;
    using holding = vi.spyOn(ClusterTarget.prototype, "hold");
    holding.mockImplementationOnce(async function (this: ClusterTarget, ...given) {
      await store.set(["b", 0], { email: 0 });
      return hold.apply(this, given);
    });
    await expect(restore(mode)).rejects.toMatchObject({ ...REFUSED, outcome: "unknown" });
    const emails = (await content()).map(({ value }) => value.email);
    expect([emails.length, new Set(emails).size]).toEqual([21, 21]);
    await node.fleet.admin.abandonRestore();
    await store.delete(["b", 0]);
    await restore(mode);
    expect(await content()).toEqual(saved);
  });

  it("leaves every key and no duplicate when it is interrupted between trades", async () => {
    const { content, saved, reassign, restore } = await savedAccounts(300);
    await reassign((at) => at ^ 1);
    const controller = new AbortController();
    const onProgress = ({ step }: { step: string }) => step === "place" && controller.abort();
    await expect(restore({ ...mode, onProgress, signal: controller.signal })).rejects.toMatchObject(
      {
        code: "ABORTED",
      },
    );
    const between = await content();
    expect(new Set(between.map(({ value }) => value.email)).size).toBe(300);
    const left = between.filter(({ value }, at) => value.email !== at).length;
    expect(left).toBeGreaterThan(0);
    expect(left).toBeLessThan(300);
    expect((await restore(mode)).keyspaces).toMatchObject([{ overwritten: left }]);
    expect(await content()).toEqual(saved);
  });
});

it("frees the terms of the keys that an exact restore deletes, also over HTTP", async () => {
  const { node, store, directory, content, saved, reassign } = await savedAccounts(20);
  await reassign((at) => at ^ 1);
  // The terms are compared in several passes.
  using _ = vi.spyOn(KeyspaceSides.prototype, "savedKeysMax").mockResolvedValue(4_000_000);
  await store.delete(["a", 4]);
  await store.set(["a", "successor"], { email: 5 });
  const options = { exact: true, keyspaces: ["accounts"] };
  const { keyspaces } = await restoreBackup(directory, remoteOf(node.fleet).target, options);
  expect(keyspaces).toMatchObject([{ placed: 20, overwritten: 19, deleted: 1 }]);
  expect(await content()).toEqual(saved);
});

it("refuses a cycle that no transaction can hold, and names the remedy", async () => {
  const { node, content, saved, reassign, restore } = await savedAccounts(1_001);
  await reassign((at) => (at + 1) % 1_001);
  const message = expect.stringContaining("Drop email");
  await expect(restore({ exact: true })).rejects.toMatchObject({ ...REFUSED, message });
  await node.kv.dropIndex("accounts", "email");
  await restore({ exact: true });
  expect(await content()).toEqual(saved);
  await node.kv.createIndex("accounts", "email", INDEXES.email);
  const indexes = await node.kv.listIndexes("accounts");
  expect(indexes).toMatchObject([{ name: "email", isReady: true }]);
});

it("refuses a backup whose own keys violate a later index", async () => {
  const { kv, fleet } = await openNode();
  const store = await openStore({ kv });
  await store.setMany(range(0, 2).map((at) => [at, { email: "same" }]));
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory);
  await store.clear();
  await openStore({ kv, indexes: INDEXES });
  await expect(fleet.admin.restore(directory)).rejects.toMatchObject(REFUSED);
  expect(await store.count()).toBe(0);
});

it("restores the TTLs and alarms of traded keys without calling the hook", async () => {
  const Users = defineModel({
    initial: (_key: string): { email?: string | undefined } => ({}),
    commands: {
      set(user, [email, at]: [string | undefined, number | undefined], context) {
        user.email = email;
        context.endsAt = at && at + 1;
        context.alarms = at === undefined ? undefined : { remind: at };
      },
    },
    queries: { get: (user) => user },
    alarm: () => undefined,
    indexes: INDEXES,
  });
  const { kv, fleet } = await openNode();
  const onCommandCommitted = vi.fn();
  const hook = { onCommandCommitted };
  const users = await kv.openKeyspace("users", Users, { policy: FOUR_SHARDS, hook });
  const at = Date.now() + 3_600_000;
  await users.at("ada").set(["a", at]);
  await users.at("bob").set(["b", undefined]);
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory);
  await users.at("ada").set([undefined, undefined]);
  await users.at("bob").set(["a", at]);
  await users.at("ada").set(["b", undefined]);
  const restore = () => fleet.admin.restore(directory, { exact: true, keyspaces: ["users"] });
  expect((await restore()).keyspaces).toMatchObject([{ overwritten: 2 }]);
  // Equal keys have the same TTLs and alarms.
  expect((await restore()).keyspaces).toMatchObject([{ equal: 2 }]);
  expect(await users.at("ada").get()).toEqual({ email: "a" });
  await users.at("ada").set(["last", undefined]);
  await vi.waitFor(() => expect(onCommandCommitted).toHaveBeenCalledTimes(6), 10_000);
});
