/** Decides from the directory whether a restore may still write. */
import { isClaimedBy } from "../../base/restore-hold.ts";
import type { DirectoryState } from "../../cluster/directory/state.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../shard/protocol/transaction-record.ts";

/** Restores share the IDs of transactions. One may write them while it has all its other keyspaces. */
export function hasClaim(
  directory: DirectoryState | undefined,
  keyspace: string,
  owner: string,
): boolean {
  if (keyspace !== TRANSACTION_IDS_KEYSPACE)
    return isClaimedBy(directory?.keyspaces.get(keyspace)?.settings.hold, owner);
  const own = [...(directory?.keyspaces.values() ?? [])]
    .flatMap(({ settings }) => settings.hold?.claims ?? [])
    .filter((it) => it.owner === owner);
  return own.length === own[0]?.keyspaces;
}
