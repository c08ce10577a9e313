/** Writes backup entries in one transaction, so that their keys can swap unique terms. */
import type { Key } from "../../base/codec/key.ts";
import { BACKUP_OWNER_WAIT_MS } from "../../base/limits.ts";
import { AttemptHistory } from "./batch-commit.ts";
import type { Coordinator } from "./coordinator.ts";
import { Plan, type PlannedKeyspace } from "./plan.ts";
import { TimeLimit } from "./time-limit.ts";

/** A backup entry and its key. */
export interface KeyedEntry {
  readonly key: Key;
  readonly bytes: Uint8Array;
}

/** Retries until its time limit. Transactions must be enabled. */
export async function commitEntries(
  coordinator: Coordinator,
  { owner, ...keyspace }: Pick<PlannedKeyspace, "name" | "number"> & { readonly owner?: string },
  entries: readonly KeyedEntry[],
  signal: AbortSignal | undefined,
): Promise<void> {
  const plan = new Plan();
  const planned = { ...keyspace, rank: 0 };
  for (const { key, bytes } of entries)
    plan.key(coordinator.engine, planned, key).operations.push([true, bytes, true, owner]);
  plan.checkSize();
  const limit = new TimeLimit(coordinator.client.clock, BACKUP_OWNER_WAIT_MS, signal);
  const history = new AttemptHistory(limit);
  history.stopBatching();
  for (;;) {
    const failure = await coordinator.commits.attempt({ keys: plan.keys }, history);
    if (failure === null) return;
    history.hasFailed = true;
    await coordinator.backOff(failure, limit);
  }
}
