/** A callback follows its node's earlier writes, which may be queued behind its batch's reservation. */
import { afterEach, expect, it, vi } from "vitest";
import { AttemptHistory } from "../../../ts/calls/transactions/batch-commit.ts";
import { ReservedBatches } from "../../../ts/calls/transactions/reserved-batches.ts";
import type { Transaction } from "../../../ts/index.ts";
import { counterModule } from "../node/support/modules.ts";
import { openNode } from "../node/support/nodes.ts";
import { PATIENT } from "./bank.ts";

afterEach(() => vi.restoreAllMocks());

/** Opens a node on which two transactions keep losing on "hot" until they share a reserved batch. */
async function openContended() {
  const { kv } = await openNode();
  const counters = await kv.openKeyspace("counters", counterModule, null, { maxShards: 1 });
  const both = Promise.withResolvers<void>();
  const { enter } = ReservedBatches.prototype;
  let entries = 0;
  vi.spyOn(ReservedBatches.prototype, "enter").mockImplementation(async function (
    this: ReservedBatches,
    ...call
  ) {
    if (++entries === 2) both.resolve();
    await both.promise;
    return enter.apply(this, call);
  });
  /** `work` runs only in the batch or later. */
  const transact = (keys: readonly string[], work?: (tx: Transaction) => unknown) =>
    kv.transaction(async (tx) => {
      const isReserved = entries >= 2;
      await tx.command(counters, "hot", "add");
      for (const key of keys) await tx.query(counters, key, "get");
      await (isReserved ? work?.(tx) : counters.command("hot", "add"));
    }, PATIENT);
  return { counters, transact };
}

const USES = [
  ["a step", (tx: Transaction) => tx.command("counters", "new", "add")],
  ["a deferred command", (tx: Transaction) => tx.defer("counters", "new", "add")],
] as const;

it.each(USES)("leaves its batch before %s waits for an earlier command", async (_, useKey) => {
  const { counters, transact } = await openContended();
  const overran = vi.spyOn(AttemptHistory.prototype, "stopBatching");
  let earlier: Promise<unknown> | undefined;

  await Promise.all([
    transact(["new"]),
    transact([], (tx) => {
      earlier ??= counters.command("new", "add");
      return useKey(tx);
    }),
  ]);

  expect(overran).not.toHaveBeenCalled();
  expect(await earlier).toBe(1);
  expect(await counters.query("new", "get")).toBe(2);
});

it.each(USES)(
  "stays in its batch for %s while only other keys have commands",
  async (_, useKey) => {
    const { counters, transact } = await openContended();
    const queued: Promise<unknown>[] = [];

    await Promise.all([
      transact([]),
      transact([], (tx) => {
        queued.push(counters.command("hot", "add"));
        return useKey(tx);
      }),
    ]);

    expect(await Promise.all(queued)).toHaveLength(1);
    expect(await counters.query("new", "get")).toBe(1);
  },
);
