/** When a shard moves to a new group, because its format or its storage mode has to change. */

import { MIGRATION_RETRY_MS } from "../../base/limits.ts";
import { type DirectoryState, isLegacyShard, needsMigration } from "../directory/state.ts";
import type { Action } from "./action.ts";

/** Delay before a legacy shard's aborted conversion starts again. Calls are waiting for it. */
export const CONVERSION_RETRY_MS = 2_000;

/** Converts legacy shards, and those that are stored otherwise than their keyspace asks for. */
export function migrations({ keyspaces, workflows }: DirectoryState): Action[] {
  const busy = new Set(Array.from(workflows.values(), ({ keyspace }) => keyspace));
  return [...keyspaces.values()].flatMap((keyspace) => {
    // The workflows that 0.1.0 began have to finish first.
    if (keyspace.settings.isKept !== true && busy.has(keyspace.name)) return [];
    return keyspace.shards.flatMap((entry): Action[] => {
      const isLegacy = isLegacyShard(keyspace, entry);
      if (!isLegacy && !needsMigration(keyspace, entry)) return [];
      const retryMs = isLegacy ? CONVERSION_RETRY_MS : MIGRATION_RETRY_MS;
      const cooldownMs = entry.changedBy === "attempt" ? retryMs : 0;
      return [{ kind: "convert", shard: { keyspace, entry }, cooldownMs }];
    });
  });
}
