/** Transactions on a hot key share their log entries, although some violate a unique index. */
import { expect, test } from "vitest";
import { openStore, type RaftKVError } from "../../../ts/index.ts";
import { allKvs, useCluster } from "./harness.ts";
import { workSoFar } from "./work.ts";

useCluster();

const CALLERS = 400;
/** A transaction that leaves its batch takes at least one entry. A whole batch takes a few. */
const ENTRIES_MAX = CALLERS / 2;

test.each([
  { shards: 1, origin: "member" },
  { shards: 4, origin: "client" },
])("stored and concurrent duplicates in $shards shards, from a $origin", async (one) => {
  const store = await openStore({
    kv: allKvs().at(one.origin === "member" ? 0 : -1)!,
    name: `users-${one.shards}`,
    policy: { minShards: one.shards, maxShards: one.shards },
    indexes: { email: { fields: ["email"], unique: true } },
  });
  await store.set("owner", { email: "taken" });
  const before = await workSoFar([]);
  // Of every ten callers, the first wants a stored term, and the last that of its predecessor.
  const calls = Array.from({ length: CALLERS }, (_, at) => {
    const email = at % 10 === 0 ? "taken" : `user-${at % 10 === 9 ? at - 1 : at}`;
    const operation = store.atomic().set(at, { email }).increment("users");
    return operation.commit({ timeout: 60_000 }).then(
      () => "done",
      ({ code }: RaftKVError) => code,
    );
  });
  expect(await Promise.all(calls)).toEqual(
    calls.map((_, at) => ([0, 9].includes(at % 10) ? "UNIQUE_VIOLATION" : "done")),
  );
  expect((await workSoFar([])).entries - before.entries).toBeLessThanOrEqual(ENTRIES_MAX);
  expect(await store.get("users")).toBe(CALLERS * 0.8);
});
