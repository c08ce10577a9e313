/** A bulk command waits for its shard's locks, so waiting for it must respect the lock order too. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { TransactionRouter } from "../../../ts/calls/transactions/router.ts";
import { KeyReservations } from "../../../ts/shard/leader/transactions/key-reservations.ts";
import { ShardTransactions } from "../../../ts/shard/leader/transactions/shard-transactions.ts";
import { BulkOperations } from "../../../ts/shard/leader/write/bulk-operations.ts";
import { coreOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";

const PATIENT = { timeout: 20_000 };

beforeEach(() => {
  // It would refuse the request too, but only after a second.
  vi.spyOn(
    ShardTransactions.prototype as unknown as { endLongWaits(): void },
    "endLongWaits",
  ).mockReturnValue();
});
afterEach(() => vi.restoreAllMocks());

it("refuses a parallel prepare instead of queuing it behind a bulk command", async () => {
  const { kv } = await openNode();
  const open = (name: string) => kv.openKeyspace(name, counterModule, null, { maxShards: 1 });
  const all = [await open("first"), await open("second"), await open("home")] as const;
  const [first, second, home] = all;
  const { send } = TransactionRouter.prototype;
  const gate = Promise.withResolvers<void>();
  const votes: string[] = [];
  vi.spyOn(TransactionRouter.prototype, "send").mockImplementation(async function (
    this: TransactionRouter,
    ...call
  ) {
    const [, { type }] = call;
    if (type === "decide") await gate.promise;
    const reply = await send.apply(this, call);
    if (type === "prepare") votes.push(reply.type);
    return reply;
  });
  const added = vi.spyOn(BulkOperations.prototype, "add");
  const addTo = (key: string, keyspaces: readonly (typeof first)[]) => {
    const operation = kv.atomic();
    for (const keyspace of keyspaces) operation.command(keyspace, key, "add");
    return operation.commit(PATIENT);
  };

  const holding = addTo("held", [first, home]);
  await eventually("the lock", () => votes.length === 1);
  const bulk = kv.commandOnAllKeysInShard("first_0", "add", PATIENT);
  await eventually("the bulk command", () => added.mock.calls.length > 0);
  const crossing = addTo("other", all);
  await eventually("both votes", () => votes.length === 3).finally(gate.resolve);
  await Promise.all([holding, bulk, crossing]);

  expect(votes.slice(1, 3).sort()).toEqual(["done", "retry"]);
  expect(await first.query("held", "get")).toBe(2);
  expect(await Promise.all([second, home].map((it) => it.query("other", "get")))).toEqual([1, 1]);
});

it("serves a reservation's holder only where the bulk command is waiting for it", async () => {
  // Nobody renews the test's reservations.
  vi.spyOn(KeyReservations.prototype, "expire").mockReturnValue();
  const node = await openNode();
  const { kv } = node;
  const counters = await kv.openKeyspace("counters", counterModule, null, { maxShards: 1 });
  const router = coreOf(node).transactionRouter;
  const sent = vi.spyOn(router, "send");
  await kv.atomic().command(counters, "held", "add").command(counters, "other", "add").commit();
  const [group] = sent.mock.calls[0]!;
  const [HERE, ELSEWHERE] = [1_001, 1_002];
  const send = (type: "reserve" | "dryRun", key: string, turn: number) =>
    router.send(group, { type, keys: [[key, []]], turn }, 0);
  expect(await send("reserve", "held", HERE)).toMatchObject({ type: "done" });
  const added = vi.spyOn(BulkOperations.prototype, "add");
  const bulk = kv.commandOnAllKeysInShard("counters_0", "add", PATIENT);
  await eventually("the bulk command", () => added.mock.calls.length > 0);

  // A request that is queued would wait until the bulk command times out.
  const dryRun = (turn: number) => Promise.race([send("dryRun", "other", turn), bulk]);
  expect(await dryRun(ELSEWHERE)).toEqual({ type: "retry", reason: "locked" });
  expect(await dryRun(HERE)).toMatchObject({ type: "done" });

  await router.send(group, { type: "release", request: HERE }, 0);
  await bulk;
  expect(await counters.query("other", "get")).toBe(2);
});
