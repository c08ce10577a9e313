/** Indexes on a model with `upgrade`, on one node: what is converted, and what stays as it was. */
import { join } from "node:path";
import { Readable } from "node:stream";
import { expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { ClusterSource } from "../../../../ts/admin/backup/source.ts";
import { ClusterTarget } from "../../../../ts/admin/backup/target.ts";
import { findDestination } from "../../../../ts/admin/import-export/destination.ts";
import { importRecords } from "../../../../ts/admin/import-export/import.ts";
import { JsonLinesSource } from "../../../../ts/admin/import-export/json-lines.ts";
import { defineModel, type RaftKVError, type RaftKVNode } from "../../../../ts/index.ts";
import { DeclaredIndexes } from "../../../../ts/node/keyspaces/declared-indexes.ts";
import { UniqueIndexes } from "../../../../ts/node/keyspaces/unique-indexes.ts";
import { IndexCoverage } from "../../../../ts/shard/leader/index-coverage.ts";
import { KeyRewriter } from "../../../../ts/shard/leader/write/key-rewriter.ts";
import { linesOf } from "../../import-export/support.ts";
import { range } from "../listing/support.ts";
import { lifecycleOf } from "../support/internals.ts";
import { newNode, openNode, scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";
import {
  BY_EMAIL,
  changesOf,
  fillOld,
  isVerified,
  New,
  newRelease,
  Old,
  type OldUser,
  PATIENT,
  renamed,
  type User,
} from "./releases.ts";

const VIOLATION = { code: "UNIQUE_VIOLATION", index: "email" };
const READY = { progress: 1, isReady: true };

function warningsOf(node: RaftKVNode): RaftKVError[] {
  const warnings: RaftKVError[] = [];
  node.kv.events.on("warning", (warning) => warnings.push(warning));
  return warnings;
}

/** The result or error of a write of a new term, which a shard refuses while it converts its values. */
async function onceConverted(write: () => Promise<unknown>): Promise<unknown> {
  let outcome: unknown;
  await eventually("the end of the conversion", async () => {
    outcome = await write().catch((error: unknown) => error);
    return (outcome as RaftKVError).code !== "SHARD_BUSY";
  });
  return outcome;
}

it("converts the values whose terms differ, once each and with progress", async () => {
  const node = await openNode();
  const old = await fillOld(node, 5_000);
  await Promise.all(range(0, 500).map((key) => old.at(`guest ${key}`).visit()));
  const before = changesOf(node);
  const progress: number[] = [];
  node.kv.events.on("indexProgress", (it) => it.index === "email" && progress.push(it.progress));
  const upgrade = vi.fn(renamed);

  const users = await node.kv.openKeyspace("users", newRelease(upgrade));
  expect(changesOf(node) - before).toBe(5_000);
  // One scan for each kind of index, in which a differing value is upgraded a second time.
  expect(upgrade.mock.calls.length).toBeLessThanOrEqual(5 * 5_000);
  expect([progress[0]! < 1, progress.at(-1)]).toEqual([true, 1]);
  expect(await users.index("email").status()).toMatchObject({ ...READY, invalid: 0 });
  expect(await users.index("email").count()).toBe(5_000);
  await expect(users.at("eve").address("7@")).rejects.toMatchObject(VIOLATION);
  expect(await users.at(7).visit()).toBe(1);

  upgrade.mockClear();
  expect((await users.index("email").get("7@"))?.key).toBe(7);
  expect(upgrade).not.toHaveBeenCalled();
});

it("writes nothing for an index whose terms upgrade leaves alone", async () => {
  const node = await openNode();
  await fillOld(node, 2_000);
  const before = changesOf(node);
  const upgrade = vi.fn(renamed);
  const model = { ...newRelease(upgrade), indexes: { city: ["city"] } };
  const users = await node.kv.openKeyspace("users", model);
  expect(await users.index("city").count({ prefix: ["Oslo"] })).toBe(2_000);
  expect([changesOf(node) - before, upgrade.mock.calls.length]).toEqual([0, 2_000]);
});

it("converts the value that a key has at its turn, not the one that was scanned", async () => {
  const node = await openNode();
  const old = await fillOld(node, 1);
  const { rewrite } = KeyRewriter.prototype;
  using _ = vi.spyOn(KeyRewriter.prototype, "rewrite").mockImplementation(async function (
    this: KeyRewriter,
    keys,
  ) {
    await old.at(0).visit();
    return rewrite.call(this, keys);
  });
  const users = await node.kv.openKeyspace("users", New);
  expect(await users.at(0).get()).toEqual({ email: "0@", city: "Oslo", visits: 1 });
});

it("keeps the TTL, the alarms and a large Map, and calls no hook", async () => {
  const node = await openNode();
  const old = await fillOld(node, 3);
  const notes = new Map(range(0, 5_000).map((at) => [at, `note ${at}`.repeat(5)]));
  await old.at(0).assign({ notes });
  await old.at(1).remind(1_500);
  const endsAt = await old.at(1).endsAt();
  const hook = { onCommandCommitted: vi.fn() };

  const users = await node.kv.openKeyspace("users", New, {
    hook,
    expiry: { after: 3_600_000, since: "command" },
  });
  expect(await users.index("email").count()).toBe(3);
  expect([await users.at(1).endsAt(), await users.at(2).endsAt()]).toEqual([endsAt, undefined]);
  expect((await users.at(0).get())?.notes).toEqual(notes);
  await eventually("the alarm", async () => (await users.at(1).get())?.visits === 1);
  expect(hook.onCommandCommitted).not.toHaveBeenCalled();
});

it("converts again when only a function that upgrade calls has changed", async () => {
  const node = await openNode();
  await fillOld(node, 100);
  await node.kv.openKeyspace("users", New);
  await eventually("the record of the conversion", () => isVerified(node));
  const withDomain = newRelease((stored) => {
    const user = renamed(stored);
    return user.email?.endsWith("@") ? { ...user, email: `${user.email}example.com` } : user;
  });
  const users = await node.kv.openKeyspace("users", withDomain);
  expect((await users.index("email").get("7@example.com"))?.key).toBe(7);
  expect(await users.index("email").get("7@")).toBeUndefined();
});

it("is not ready before it has compared the last value with a changed helper", async () => {
  const node = await openNode();
  await fillOld(node, 10_000);
  let last: string | undefined;
  const noting = (stored: OldUser | User) => {
    last = renamed(stored).email;
    return renamed(stored);
  };
  await node.kv.openKeyspace("users", newRelease(noting));
  await eventually("the record of the conversion", () => isVerified(node));
  const moved = last;
  const changed = newRelease((user: User) =>
    user.email === moved ? { ...user, email: "moved@" } : user,
  );
  const users = await node.kv.openKeyspace("users", changed);
  expect((await users.index("email").get("moved@"))?.key).toBe(Number.parseInt(moved!, 10));
});

it("leaves and reports the values that upgrade cannot convert", async () => {
  const node = await openNode();
  const old = await fillOld(node, 10);
  for (const key of ["unreadable", "unstable", "unstorable"]) await old.at(key).address(key);
  const warnings = warningsOf(node);
  const faulty = newRelease((stored) => {
    const user = renamed(stored);
    if (user.email === "unstorable") return { ...user, format: () => "" };
    return user.email?.startsWith("unstable") ? { ...user, email: `${user.email}!` } : user;
  });

  const index = (await node.kv.openKeyspace("users", faulty)).index("email");
  const { invalidKeys, ...status } = await index.status();
  expect(status).toMatchObject({ ...READY, invalid: 3 });
  expect(invalidKeys.toSorted()).toEqual(["unreadable", "unstable", "unstorable"]);
  expect(warnings).toContainEqual(
    expect.objectContaining({ code: "INVALID_TERM", index: "email" }),
  );
  expect(await index.count()).toBe(10);

  const repaired = newRelease((user) => ("mail" in user ? { email: user.mail, visits: 0 } : user));
  const users = await node.kv.openKeyspace("users", repaired);
  expect(await users.index("email").status()).toMatchObject({ ...READY, invalid: 0 });
  expect(await users.index("email").count()).toBe(13);
});

it("stores no converted value that fails the schema", async () => {
  const node = await openNode();
  await (await fillOld(node, 3)).at("bad").address("no address");
  const Checked = defineModel({
    schema: z.object({ email: z.string().includes("@") }),
    initial: (_key: string) => ({ email: "@" }),
    upgrade: (user: OldUser | User) => renamed(user) as { email: string },
    commands: {},
    indexes: { email: ["email"] },
  });
  const index = (await node.kv.openKeyspace("users", Checked)).index("email");
  expect(await index.status()).toMatchObject({ ...READY, invalidKeys: ["bad"] });
  expect(await index.count()).toBe(3);
});

it("reports a value that it cannot convert, even if it arrives after the scan", async () => {
  const [node, directory] = [await openNode(), join(scratchDirectory(), "backup")];
  const old = await fillOld(node, 3);
  await old.at("bad").address("unreadable");
  await node.fleet.admin.backup(directory);
  await old.at("bad").address("bad@");
  const index = (await node.kv.openKeyspace("users", New)).index("email");
  expect(await index.status()).toMatchObject({ ...READY, invalid: 0 });
  await node.fleet.admin.restore(directory, { overwrite: true });
  expect(await index.status()).toMatchObject({ ...READY, invalidKeys: ["bad"] });
});

it("indexes a field that upgrade derives from what a command has written", async () => {
  const { kv } = await openNode();
  const Account = defineModel({
    initial: (_key: string) => ({ name: "", login: "" }),
    upgrade: (account: { name: string }) => ({ ...account, login: account.name.toLowerCase() }),
    commands: { rename: (account, name: string) => (account.name = name) },
    indexes: { login: { fields: ["login"], unique: true } },
  });
  const accounts = await kv.openKeyspace("accounts", Account);
  await accounts.at("a").rename("Ada");
  await kv.transaction((tx) => tx.command(accounts, "b", { rename: "Bob" }));
  expect((await accounts.index("login").get("bob"))?.key).toBe("b");
  await expect(accounts.at("b").rename("ADA")).rejects.toMatchObject({ code: "UNIQUE_VIOLATION" });
});

it("repeats a callback that wrote under the former release", async () => {
  const node = await openNode();
  await node.kv.openKeyspace("users", New);
  const old = await node.kv.openKeyspace("users", Old);
  let runs = 0;
  await node.kv.transaction(async (tx) => {
    await tx.command(old, "ada", { address: "ada@" });
    if (runs++ === 0) await node.kv.openKeyspace("users", New);
  });
  const users = await node.kv.openKeyspace("users", New);
  expect([runs, (await users.index("email").get("ada@"))?.key]).toEqual([2, "ada"]);
});

it("converts a transaction's draft if only a helper of upgrade has changed", async () => {
  const release = (emailOf: (address: string) => string) =>
    defineModel({
      initial: () => ({ address: "", email: "" }),
      upgrade: (user: { address: string }) => ({ ...user, email: emailOf(user.address) }),
      commands: {
        move(user, address: string) {
          user.address = address;
        },
      },
      indexes: { email: { fields: ["email"], unique: true } },
    });
  const [before, after] = [release(String), release((address) => address.toLowerCase())];
  const { kv } = await openNode();
  const users = await kv.openKeyspace("users", before);
  let runs = 0;
  await kv.transaction(async (tx) => {
    await tx.at(users, "ada").move("ADA@");
    if (runs++ > 0) return;
    await kv.openKeyspace("users", after);
    // The shard must have converted its stored values, or that would also fix this one.
    await users.index("email").get("ada@");
  });
  expect([runs, (await users.index("email").get("ada@"))?.key]).toEqual([1, "ada"]);
});

it("reports the duplicates that a rollback has left, and keeps their keys writable", async () => {
  const node = await openNode();
  await fillOld(node, 10);
  await node.kv.openKeyspace("users", New);
  await (await node.kv.openKeyspace("users", Old)).at("eve").address("7@");
  const warnings = warningsOf(node);

  const users = await node.kv.openKeyspace("users", New);
  const index = users.index("email");
  expect(await index.status()).toMatchObject({ progress: 1, isReady: false });
  await eventually("the record of the conversion", () => isVerified(node));
  expect(warnings).toMatchObject([{ ...VIOLATION, duplicates: [["eve", 7]] }]);
  expect(await index.status()).toMatchObject({ progress: 1, isReady: false });
  await expect(index.get("7@")).rejects.toMatchObject({ code: "INDEX_NOT_READY" });
  await expect(users.at("mallory").address("7@")).rejects.toMatchObject(VIOLATION);
  expect([await users.at(7).visit(), await users.at("eve").visit()]).toEqual([1, 1]);

  await users.at("eve").address("eve@");
  await eventually("a ready index", async () => (await index.status()).isReady);
  expect((await index.get("7@"))?.key).toBe(7);
});

it("converts and checks what an import brings", async () => {
  const node = await openNode();
  const users = await node.kv.openKeyspace("users", New);
  const ports = lifecycleOf(node).adminPorts();
  const load = async (key: string) => {
    const rules = { create: false, mustBeStore: false };
    const destination = findDestination(await new ClusterSource(ports).describe(), "users", rules);
    const lines = Readable.from([
      Buffer.from(linesOf([{ key, value: { mail: "x@", visits: 0 } }])),
    ]);
    const options = { overwrite: false, isDryRun: false, onProgress: () => undefined };
    const source = new JsonLinesSource(lines, "input");
    return importRecords(source, new ClusterTarget(ports), destination, options);
  };
  await load("ada");
  // A repeated import finds the converted value equal.
  await load("ada");
  await expect(load("eve")).rejects.toMatchObject(VIOLATION);
  expect((await users.index("email").get("x@"))?.key).toBe("ada");
  expect(await users.at("eve").get()).toBeUndefined();
});

it("checks and orders a restore by the terms that upgrade gives its values", async () => {
  const [node, directory] = [await openNode(), join(scratchDirectory(), "backup")];
  await fillOld(node, 50);
  await node.fleet.admin.backup(directory);
  const users = await node.kv.openKeyspace("users", New);
  const index = users.index("email");
  await node.fleet.admin.restore(directory);

  for (const key of range(0, 50)) await users.at(key).address(`new ${key}@`);
  for (const key of range(0, 50)) await users.at(key).address(`${49 - key}@`);
  await users.at(0).address("other@");
  await users.at("eve").address("49@");
  const before = changesOf(node);
  for (const dryRun of [true, false])
    await expect(
      node.fleet.admin.restore(directory, { overwrite: true, dryRun }),
    ).rejects.toMatchObject({ ...VIOLATION, outcome: "not applied" });
  expect(changesOf(node)).toBe(before);
  await users.at("eve").remove();
  await node.fleet.admin.restore(directory, { overwrite: true });
  expect(await index.status()).toMatchObject(READY);
  expect([await index.count(), (await index.get("7@"))?.key]).toEqual([50, 7]);
});

it("admits no duplicate between binding a renaming release and declaring its index", async () => {
  const node = await openNode();
  const old = await fillOld(node, 10);
  await node.kv.createIndex("users", "mail", { fields: ["mail"], unique: true });
  const { declare } = DeclaredIndexes.prototype;
  let outcome: unknown;
  const declaring = vi
    .spyOn(DeclaredIndexes.prototype, "declare")
    .mockImplementation(async function (this: DeclaredIndexes, ...args) {
      outcome = await onceConverted(() => old.at("eve").address("7@"));
      return declare.apply(this, args);
    });
  onTestFinished(() => declaring.mockRestore());
  const users = await node.kv.openKeyspace("users", New);
  expect(outcome).toMatchObject(VIOLATION);
  expect(await users.index("email").status()).toMatchObject(READY);
});

it("does not serve a duplicate from a changed helper, even if a search has just missed it", async () => {
  const node = await openNode();
  await fillOld(node, 10);
  const { search } = UniqueIndexes.prototype;
  const [searched, converted] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const before = await node.kv.openKeyspace("users", New);
  await before.at("ada").address("ada@");
  await before.at("eve").address("Ada@");
  // Another version of the indexes makes the supervisor search again.
  const searching = vi
    .spyOn(UniqueIndexes.prototype, "search")
    .mockImplementationOnce(async function (this: UniqueIndexes, ...args) {
      const found = await search.apply(this, args);
      searched.resolve();
      await converted.promise;
      return found;
    });
  onTestFinished(() => searching.mockRestore());
  await node.kv.createIndex("users", "visits", ["visits"]);
  await searched.promise;
  const lowering = newRelease((user: User) =>
    user.email === "Ada@" ? { ...user, email: "ada@" } : user,
  );
  const index = (await node.kv.openKeyspace("users", lowering)).index("email");
  expect(await index.count({ prefix: ["ada@"] })).toBe(2);
  const reading = await index.get("ada@").catch((error: unknown) => error);
  converted.resolve();
  await eventually("the record of the conversion", () => isVerified(node));
  expect([reading, await index.status()]).toMatchObject([
    { code: "INDEX_NOT_READY" },
    { isReady: false },
  ]);
});

it("refuses a new term at once while its check would hold up the conversion of its key", async () => {
  const node = await openNode();
  const old = await fillOld(node, 10);
  await node.kv.createIndex("users", "email", { fields: ["email"], unique: true });
  const { rewrite } = KeyRewriter.prototype;
  let outcome: Promise<unknown> | undefined;
  const rewriting = vi
    .spyOn(KeyRewriter.prototype, "rewrite")
    .mockImplementationOnce(async function (this: KeyRewriter, keys) {
      outcome = old
        .at(7)
        .address("new@", { retry: 0 })
        .catch((error: unknown) => error);
      await outcome;
      return rewrite.call(this, keys);
    });
  onTestFinished(() => rewriting.mockRestore());
  await node.kv.openKeyspace("users", New);
  expect(await outcome).toMatchObject({
    code: "SHARD_BUSY",
    outcome: "not applied",
    message: expect.stringContaining("upgrade changes its fields"),
  });
});

/** A node that has restarted with a unique index on `mail`, and has yet to call `init`. */
async function restartedWithOldIndex(): Promise<RaftKVNode> {
  const dataDir = scratchDirectory();
  const first = await openNode({ dataDir });
  await fillOld(first, 10);
  await first.kv.createIndex("users", "mail", { fields: ["mail"], unique: true });
  await first.close();
  const node = newNode({ dataDir });
  await node.fleet.activate("zone", {});
  return node;
}

it("admits no duplicate from a renaming release that is bound before init", async () => {
  const { kv } = await restartedWithOldIndex();
  const users = await kv.bindKeyspace("users", New);
  await kv.init();
  expect(await onceConverted(() => users.at("eve").address("7@", PATIENT))).toMatchObject(
    VIOLATION,
  );
  expect(await users.at("eve").address("eve@", PATIENT)).toBe("eve@");
});

it("keeps the last of the models that are bound before init", async () => {
  const { kv } = await restartedWithOldIndex();
  await kv.bindKeyspace("users", New);
  const old = await kv.bindKeyspace("users", Old);
  await kv.init();
  expect(await old.at(7).get(undefined, PATIENT)).toMatchObject({ mail: "7@" });
  expect(await kv.listIndexes("users")).toMatchObject([{ name: "mail" }]);
});

it("reports from init that a model bound before it redefines a unique index", async () => {
  const { kv } = await restartedWithOldIndex();
  await kv.bindKeyspace("users", { ...New, indexes: { mail: BY_EMAIL } });
  await expect(kv.init()).rejects.toMatchObject({ code: "INDEX_CONFLICT", index: "mail" });
  await kv.init();
});

it.each(["command", "transaction"])(
  "finds a duplicate that a %s has converted, although its leader never scanned again",
  async (kind) => {
    const node = await openNode();
    const users = await node.kv.openKeyspace("users", New);
    await users.at("ada").address("ada@");
    await users.at("eve").address("Ada@");
    await eventually("the record of the conversion", () => isVerified(node));
    const scans = IndexCoverage.prototype as unknown as { read(converter: object): Promise<null> };
    const converters = new Set<object>();
    const reading = vi.spyOn(scans, "read").mockImplementation(async (converter) => {
      converters.add(converter);
      return null;
    });
    onTestFinished(() => reading.mockRestore());
    const lower = (user: User) => (user.email === "Ada@" ? { ...user, email: "ada@" } : user);
    const opening = [node.kv.openKeyspace("users", newRelease(lower))];
    await eventually("a stalled scan", () => converters.size === 1);
    if (kind === "command") await users.at("eve").visit();
    else await node.kv.transaction((tx) => tx.command(users, "eve", "visit"));
    expect(await users.at("eve").get()).toMatchObject({ visits: 1 });
    // Like a new leader, a new module knows nothing of what its predecessor has met.
    opening.push(node.kv.openKeyspace("users", newRelease(lower)));
    await eventually("another scan", () => converters.size === 2);
    reading.mockRestore();
    await Promise.all(opening);
    expect(await users.index("email").count({ prefix: ["ada@"] })).toBe(2);
    expect(await users.index("email").status()).toMatchObject({ isReady: false });
  },
);
