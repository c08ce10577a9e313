/** Lets an exact restore empty the keyspaces that were created after a backup. */
import { TRANSACTION_IDS_KEYSPACE } from "../../shard/protocol/transaction-record.ts";
import type { OpenedBackup } from "./open.ts";
import { type BackupSource, describeKeyspace } from "./ports.ts";
import { ALL_IDS } from "./saved-ids.ts";
import type { BackupKeyspace, RestoreOptions } from "./types.ts";

/** No keyspace has this history, so all of its idempotency keys count as later. */
const BEFORE_CREATION = { history: "", version: 0 };

/**
 * Presents as empty each named keyspace or group that the cluster has and a backup of a whole cluster
 * lacks. One that is not named stays as it is.
 */
export async function withNewerKeyspaces(
  backup: OpenedBackup,
  cluster: BackupSource,
  { keyspaces = [], exact, as }: RestoreOptions,
): Promise<OpenedBackup> {
  const { view } = backup;
  const known = [...view.keyspaces, ...(view.omitted ?? [])].map(({ name }) => name);
  const names = keyspaces.filter((it) => !known.includes(it) && it !== TRANSACTION_IDS_KEYSPACE);
  if (!exact || as !== undefined || !view.isWhole || names.length === 0) return backup;
  const newer = (await cluster.describe()).keyspaces.filter(({ name }) => names.includes(name));
  const empty = newer.map((keyspace): BackupKeyspace => {
    const ranges = [{ ...ALL_IDS, position: BEFORE_CREATION, keys: 0 }];
    return { ...describeKeyspace(keyspace), keys: 0, file: "", bytes: 0, sha256: "", ranges };
  });
  return {
    ...backup,
    view: { ...view, keyspaces: [...view.keyspaces, ...empty] },
    async *chunks(keyspace) {
      if (!empty.includes(keyspace)) yield* backup.chunks(keyspace);
    },
  };
}
