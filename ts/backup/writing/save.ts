/** Creates a backup: a restore point without a predecessor, in a location of its own. */

import { isUrl } from "../../base/backup-location.ts";
import { RaftKVError } from "../../base/errors.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../shard/protocol/transaction-record.ts";
import { refusal, selectKeyspaces, toBackupError } from "../common.ts";
import { EXTENDED_FORMAT_VERSION, FORMAT_VERSION, MANIFEST_FILE } from "../format.ts";
import { isSavedGroup } from "../group-names.ts";
import { type OpenedBackup, openBackup } from "../open.ts";
import { type Capture, viewOf } from "../points/manifest.ts";
import type { BackupSource, ClusterDescription, SourceKeyspace } from "../ports.ts";
import { openStorage } from "../storage/open.ts";
import type { BackupOptions, BackupView } from "../types.ts";
import { BackupWriter, type NameFile } from "../writer.ts";
import { capture } from "./capture.ts";
import { checkOutsideDataDirectories } from "./data-directory.ts";
import { lostShards } from "./lost.ts";

/** A group's name can be any text. */
const nameFile: NameFile = (attempt, count, keyspace) =>
  `${count}-${keyspace.replace(/[^\w.-]+/g, "-")}.${attempt}.entries`;
/** The files of a backup that is running, or whose process was killed. */
const UNCOMMITTED_FILE = /^\d+-[\w.-]+\.[\da-f]{12}\.entries$/;

/** Writes a backup to a location that is new or empty. @throws `INVALID_ARGUMENT` for any other */
export async function saveBackup(
  source: BackupSource,
  location: string,
  options: BackupOptions = {},
): Promise<BackupView> {
  const { lostFrom, onProgress, signal } = options;
  const storage = await openStorage(location);
  const writer = new BackupWriter(storage, "", nameFile, signal);
  let earlier: OpenedBackup | undefined;
  try {
    if (!isUrl(location)) await checkOutsideDataDirectories(location);
    for await (const { name } of storage.list("", { signal }))
      if (!UNCOMMITTED_FILE.test(name)) throw occupied(`${storage.location} is not empty`);
    if (lostFrom !== undefined) earlier = await openBackup(lostFrom, { signal });
    const captured = await capture(source, writer, {
      select: (cluster) => selectToSave(cluster, options.keyspaces),
      lost: (keyspaces) => lostShards(keyspaces, earlier, options),
      onProgress,
      signal,
    });
    const view = manifestOf(captured, options.keyspaces === undefined);
    await storage.revokeWorldAccess?.([]);
    signal?.throwIfAborted();
    if (await writer.commit(MANIFEST_FILE, view, 2).catch(mayBeComplete)) return view;
    throw occupied(`another backup was written to ${storage.location} meanwhile`);
  } catch (error) {
    throw toBackupError(signal, error);
  } finally {
    await writer.discard();
    await storage.tidy?.();
    await Promise.all([storage.close(), earlier?.close()]);
  }
}

/** A restore takes a transaction whose ID the backup lacks for a later one, so they always come along. */
function selectToSave(
  { keyspaces, omitted }: ClusterDescription,
  names: readonly string[] | undefined,
): readonly SourceKeyspace[] {
  const missing = omitted?.find(({ name }) => names?.includes(name));
  if (missing !== undefined) {
    const message = `${missing.name} cannot be backed up: ${missing.reason}`;
    throw new RaftKVError("BACKUP_FAILED", message, { action: "fix", outcome: "not applied" });
  }
  const hasIds = keyspaces.some(({ name }) => name === TRANSACTION_IDS_KEYSPACE);
  const wanted = names?.length && hasIds ? [...names, TRANSACTION_IDS_KEYSPACE] : names;
  return selectKeyspaces(keyspaces, wanted, "the cluster");
}

/** The stored form is the one that 0.5.0 reads. */
function manifestOf(captured: Capture, isWhole: boolean): BackupView {
  const { omitted, ...view } = viewOf(captured);
  const isExtended = view.keyspaces.some(
    (it) => isSavedGroup(it.name) || it.indexes || it.ids || it.hookCalls,
  );
  const formatVersion = isExtended ? EXTENDED_FORMAT_VERSION : FORMAT_VERSION;
  return { ...view, formatVersion, ...(isWhole && { isWhole, ...(omitted && { omitted }) }) };
}

function mayBeComplete(error: unknown): never {
  if (!(error instanceof RaftKVError) || error.outcome === "not applied") throw error;
  const message = `${error.message}. The backup may be complete all the same: verify it`;
  throw new RaftKVError(error.code, message, {
    cause: error,
    action: error.action,
    outcome: "unknown",
  });
}

function occupied(reason: string): RaftKVError {
  const message = `${reason}; a backup needs a directory or prefix of its own`;
  return refusal(message);
}
