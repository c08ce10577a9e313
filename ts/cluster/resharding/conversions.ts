/**
 * Decides which legacy shards convert next. Calls wait for a conversion, so it waits neither for
 * the transfers of other keyspaces nor for a long cooldown.
 */
import { TRANSFERS_AT_ONCE } from "../../base/limits.ts";
import { type DirectoryShard, type DirectoryState, isLegacyShard } from "../directory/state.ts";
import type { ClusterConditions } from "./admission.ts";

/** The feature level that adds the directory's `convert` command. */
export const CONVERT_LEVEL = 4;
/** Delay before an aborted conversion starts again. */
export const CONVERSION_RETRY_MS = 2_000;

/** Whether any legacy shard is left. */
export function hasLegacyShards({ keyspaces }: DirectoryState): boolean {
  return [...keyspaces.values()].some((it) => it.shards.some((shard) => isLegacyShard(it, shard)));
}

/** The shards to convert now. Only keyspaces whose module is bound can replay their logs. */
export function dueConversions(
  { keyspaces, workflows }: DirectoryState,
  now: number,
  { coverage, isDown }: Pick<ClusterConditions, "coverage" | "isDown">,
): DirectoryShard[] {
  const isDue = ({ lock, group, changedBy, changedAt }: DirectoryShard) =>
    lock === null &&
    !isDown(group) &&
    (changedBy !== "attempt" || Math.abs(now - changedAt) >= CONVERSION_RETRY_MS);
  return [...keyspaces.values()].flatMap((keyspace) => {
    const { name, shards, settings } = keyspace;
    const due = shards.filter((shard) => isLegacyShard(keyspace, shard) && isDue(shard));
    if (due.length === 0 || coverage(name) === "none") return [];
    const running = [...workflows.values()].filter((it) => it.keyspace === name).length;
    // The workflows that 0.1.0 began have to finish first.
    if (running > 0 && settings.isKept !== true) return [];
    return due.slice(0, Math.max(0, TRANSFERS_AT_ONCE - running));
  });
}
