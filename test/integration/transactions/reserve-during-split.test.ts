/** A queued `reserve` has no time limit on the leader, so it must not wait for a key that has left. */
import { afterEach, expect, it, vi } from "vitest";
import { KeyReservations } from "../../../ts/shard/leader/transactions/key-reservations.ts";
import { ShardTransactions } from "../../../ts/shard/leader/transactions/shard-transactions.ts";
import { coreOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { openNode } from "../node/support/nodes.ts";

const KEYS = Array.from({ length: 16 }, (_, at) => `key ${at}`);

afterEach(() => vi.restoreAllMocks());

it("refuses a queued reserve once some of its keys have moved", async () => {
  // A handoff that finds the shard drained does not pause it, so requests can still arrive.
  vi.spyOn(ShardTransactions.prototype, "pauseForHandoff").mockReturnValue(null);
  // Nobody renews the test's reservations.
  vi.spyOn(KeyReservations.prototype, "expire").mockReturnValue();
  const node = await openNode();
  const { kv, fleet } = node;
  const counters = await kv.openKeyspace("counters", counterModule, null, { maxShards: 2 });
  const router = coreOf(node).transactionRouter;
  const sent = vi.spyOn(router, "send");
  const addToAll = () => {
    const operation = kv.atomic();
    for (const key of KEYS) operation.command(counters, key, "add");
    return operation.commit();
  };
  await addToAll();
  const [group] = sent.mock.calls[0]!;
  const keys = KEYS.map((key) => [key, []] as const);
  const reserve = (turn: number) => router.send(group, { type: "reserve", keys, turn }, 0);
  expect(await reserve(1_001)).toMatchObject({ type: "done" });
  expect(await reserve(1_002)).toMatchObject({ type: "queued" });

  await fleet.admin.split("counters_0");

  expect(await reserve(1_002)).toEqual({ type: "retry", reason: "moved" });
  await addToAll();
});
