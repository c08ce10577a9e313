/** The cluster's transaction totals, and the status problem of a stuck lock. */
import type { TransactionsView } from "../types.ts";

/** Recovery releases a lock well before this age, unless another shard is unavailable. */
const STUCK_LOCK_MS = 5_000;

/** Sums the nodes' reports. Returns `undefined` if no node has seen a transaction. */
export function sumTransactions(
  reports: readonly (TransactionsView | undefined)[],
): TransactionsView | undefined {
  const given = reports.filter((report) => report !== undefined);
  const sum = (of: keyof TransactionsView) => given.reduce((total, it) => total + it[of], 0);
  const view = {
    commits: sum("commits"),
    conflicts: sum("conflicts"),
    retries: sum("retries"),
    recoveries: sum("recoveries"),
    lockedKeys: sum("lockedKeys"),
    oldestLockMs: Math.max(0, ...given.map(({ oldestLockMs }) => oldestLockMs)),
  };
  return Object.values(view).some((count) => count > 0) ? view : undefined;
}

/** The problem of a node whose oldest lock has this age, if any. */
export function lockProblems(oldestLockMs: number): string[] {
  if (oldestLockMs < STUCK_LOCK_MS) return [];
  const seconds = Math.round(oldestLockMs / 1000);
  return [
    `a transaction has locked keys for ${seconds} s because another of its shards is unavailable: restore that shard's quorum`,
  ];
}
