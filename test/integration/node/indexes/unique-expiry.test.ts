/** A unique check may need an expiry or a transfer step, so a bulk command that waits delays neither. */
import { afterEach, expect, it, vi } from "vitest";
import { defineModel } from "../../../../ts/index.ts";
import { ExpiryScanner, QueryExpiry } from "../../../../ts/shard/leader/expiry/expiry.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { CheckedBatches } from "../../../../ts/shard/leader/unique/checked-batches.ts";
import { UniqueTerms } from "../../../../ts/shard/leader/unique/unique-terms.ts";
import { BulkOperations } from "../../../../ts/shard/leader/write/bulk-operations.ts";
import { openNode } from "../support/nodes.ts";
import { eventually, sleep } from "../support/waiting.ts";

const EMAIL = "ada@example.com";
const TTL_MS = 20;

const User = defineModel({
  initial: (_name: string) => ({ email: "" }),
  commands: {
    set(user, email: string) {
      user.email = email;
    },
    borrow(user, email: string, context) {
      user.email = email;
      context.endsAt = context.now + TTL_MS;
    },
    setLater(_user, _: null, context) {
      context.alarms = { set: context.now + TTL_MS };
    },
    touch() {},
    claim(user) {
      user.email = EMAIL;
    },
    mark(user) {
      user.email += "!";
    },
  },
  queries: { email: (user) => user.email },
  alarm(user) {
    user.email = EMAIL;
  },
  indexes: { email: { fields: ["email"], unique: true } },
});

afterEach(() => vi.restoreAllMocks());

/** Opens a keyspace whose background scan is late, so that `EMAIL` has an expired holder. */
async function withExpiredHolder() {
  vi.spyOn(ExpiryScanner.prototype, "expect").mockReturnValue();
  const { kv } = await openNode();
  const users = await kv.openKeyspace("users", User);
  await users.at("former").borrow(EMAIL);
  await users.at("later").setLater(null);
  await sleep(2 * TTL_MS);
  return { kv, users };
}

/** Starts a write and then a bulk command. No probe is sent until `meanwhile` has run. */
async function withBulkBehind(
  write: () => Promise<unknown>,
  bulk: () => Promise<unknown>,
  meanwhile?: () => Promise<void>,
): Promise<void> {
  const { probe } = UniqueTerms.prototype;
  const gate = Promise.withResolvers<void>();
  const probed = vi.spyOn(UniqueTerms.prototype, "probe").mockImplementation(async function (
    this: UniqueTerms,
    ...request
  ) {
    await gate.promise;
    return probe.apply(this, request);
  });
  const added = vi.spyOn(BulkOperations.prototype, "add");
  await Promise.all([
    write(),
    eventually("the probe", () => probed.mock.calls.length > 0).then(bulk),
    eventually("the bulk command", () => added.mock.calls.length > 0)
      .then(meanwhile)
      .finally(gate.resolve),
  ]);
}

it("gives the term to a command for which a bulk command waits", async () => {
  const { users } = await withExpiredHolder();
  await withBulkBehind(
    () => users.at("next").set(EMAIL, { retry: 0, timeout: 20_000 }),
    () => users.commandOnAllKeys("touch", { timeout: 20_000 }),
  );
  expect(await users.index("email").get(EMAIL)).toMatchObject({ key: "next" });
});

it("gives the term to an alarm that a bulk command fires first", async () => {
  const { users } = await withExpiredHolder();
  await users.commandOnAllKeys("touch", { timeout: 20_000 });
  expect(await users.at("later").email()).toBe(EMAIL);
});

it("logs the expiry while a bulk command waits for a transaction", async () => {
  const { kv, users } = await withExpiredHolder();
  const { expire } = QueryExpiry.prototype;
  let beganAtOnce: boolean | undefined;
  vi.spyOn(QueryExpiry.prototype, "expire").mockImplementation(function (this: QueryExpiry, key) {
    const isOver = expire.call(this, key);
    beganAtOnce ??= key.isExpiring;
    return isOver;
  });
  await withBulkBehind(
    () => kv.transaction((tx) => tx.at(users, "next").set("grace@example.com")),
    () => users.commandOnAllKeys("touch"),
    async () => expect(await users.query("former", "email")).toBeUndefined(),
  );
  expect(beganAtOnce).toBe(true);
});

it("begins a split while a bulk command waits for a transaction, and then reaches each key once", async () => {
  const { kv, fleet } = await openNode();
  const users = await kv.openKeyspace("users", User, { policy: { maxShards: 2 } });
  const names = Array.from({ length: 16 }, (_, id) => `user ${id}`);
  await Promise.all(names.map((name) => users.at(name).set(name)));
  const steps = vi.spyOn(NativeShard.prototype, "step");
  let split: Promise<unknown> | undefined;
  await withBulkBehind(
    () => kv.transaction((tx) => tx.at(users, "user 0").set(EMAIL)),
    () => users.commandOnAllKeys("mark", { timeout: 20_000 }),
    async () => {
      split = fleet.admin.split("users_0");
      const begin = () => steps.mock.calls.findIndex(([{ type }]) => type === "begin");
      await eventually("the step", () => steps.mock.settledResults[begin()]?.type === "fulfilled");
    },
  );
  await split;
  expect(await users.shards()).toHaveLength(2);
  const emails = await Promise.all(names.map((name) => users.at(name).email()));
  expect(emails).toEqual(names.with(0, EMAIL).map((email) => `${email}!`));
});

it("lets the expiry go before all queued bulk commands once the first has needed it", async () => {
  vi.spyOn(ExpiryScanner.prototype, "expect").mockReturnValue();
  const users = await (await openNode()).kv.openKeyspace("users", User);
  await Promise.all([users.at("former").borrow(EMAIL), users.at("next").set("")]);
  await sleep(2 * TTL_MS);
  const checks = vi.spyOn(CheckedBatches.prototype, "checkBulk");
  const claim = () => users.commandOnAllKeys("claim", { timeout: 20_000 });
  await Promise.all(Array.from({ length: 8 }, claim));
  expect(await users.index("email").get(EMAIL)).toMatchObject({ key: "next" });
  // One step gives way, and one takes the term. The others have nothing to insert.
  expect(checks.mock.results.filter(({ value }) => value)).toHaveLength(2);
});
