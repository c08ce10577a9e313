/** Restores a backup. */

import { RaftKVError } from "../../base/errors.ts";
import { checkIndexes } from "../../base/indexes/definition.ts";
import { scopeOf } from "../../shard/protocol/restore-scope.ts";
import { ABANDON_ADVICE, toBackupError } from "./common.ts";
import { KeyspaceRestore } from "./keyspace-restore.ts";
import { KeyspaceSides } from "./keyspace-sides.ts";
import { withNewerKeyspaces } from "./newer-keyspaces.ts";
import { type OpenedBackup, withBackup } from "./open.ts";
import type { RestoreTarget, TargetKeyspace, WantedKeyspace } from "./ports.ts";
import { surplusKeys } from "./prune.ts";
import { IdRestore, type RestoredPair } from "./restore-ids.ts";
import { checkPart, selectSaved, wantedFor } from "./restore-scope.ts";
import type { BackupProgress, RestoreOptions, RestoreView } from "./types.ts";

const STILL_HELD = `The keyspaces' jobs, schedules, alarms and hooks, and writes to overwritten keys, wait until you run the restore again, or ${ABANDON_ADVICE}`;

/** Validated options. `time` is in Unix milliseconds. */
export interface RestoreSettings extends RestoreOptions {
  readonly time?: number | undefined;
}

/** Opens a backup, and restores it. */
export function restoreBackup(
  location: string,
  target: RestoreTarget,
  options: RestoreSettings = {},
): Promise<RestoreView> {
  const { time, signal } = options;
  const ownCluster = async () => (await target.source.describe()).clusterId;
  return withBackup(location, { time, ownCluster, signal }, (backup) =>
    restoreOpened(backup, location, target, options),
  );
}

/**
 * Verifies the files, looks for conflicts in all keyspaces, and only then writes. Equal values count
 * as restored, so an interrupted restore can be repeated. The keyspaces are held from the first
 * write to the last. A failure leaves them held, because their data is incomplete.
 */
export async function restoreOpened(
  opened: OpenedBackup,
  directory: string,
  target: RestoreTarget,
  given: RestoreOptions,
): Promise<RestoreView> {
  const options = { ...given, overwrite: given.exact === true || given.overwrite === true };
  const { dryRun = false, onProgress, signal } = options;
  let isBegun = false;
  try {
    const backup = await withNewerKeyspaces(opened, target.source, options);
    const saved = selectSaved(backup.view, options);
    await backup.verify({ onProgress, signal });
    const { wanted, registered } = await prepare(
      target,
      saved.map((it) => wantedFor(it, options)),
      options,
    );
    const cluster = await target.source.describe();
    const pairs = saved.map((keyspace) => {
      const into = registered.find(({ name }) => name === (options.as ?? keyspace.name));
      // A queue's newer keys would contradict the saved ones.
      const isWhole = options.overwrite && into?.needsMarks;
      const own = isWhole ? { ...options, exact: true } : options;
      const sides = new KeyspaceSides(backup, keyspace, target.source, own, into?.now);
      return { sides, into };
    });
    const restores = pairs.map(({ sides, into }) => new KeyspaceRestore(sides, target, into));
    const ids = new IdRestore(backup, target, pairs, options);
    const run = (step: Step, list: readonly KeyspaceRestore[]) => runStep(step, list, options);
    await run(
      "check",
      restores.filter(({ needsCheck }) => needsCheck),
    );
    await run("unique", restores);
    signal?.throwIfAborted();
    if (dryRun) {
      await ids.plan(cluster);
      await run("delete", restores);
      await ids.begin();
      await ids.finish();
    } else {
      const indexed = await Promise.all(
        wanted.map((it, at) => withSafeIndexes(it, pairs[at] as RestoredPair)),
      );
      // Only now, so that a restore that conflicts adds no index to an existing keyspace.
      if (indexed.some(({ indexes }) => indexes !== undefined)) await target.begin(indexed);
      const blocks = options.overwrite ? scopeOf(options.prefix) : undefined;
      const held = registered.map(({ name, number }) => ({ name, number, blocks }));
      await target.hold(held, "restore");
      isBegun = true;
      await ids.plan(cluster);
      for (const restore of restores) await restore.mark("start");
      await ids.begin();
      await run("delete", restores);
      await run("place", restores);
      await ids.finish();
      for (const restore of restores) await restore.mark("finish");
      await target.release(held, "restore");
    }
    const keyspaces = restores.map(({ counts }) => counts);
    const keys = keyspaces.reduce((sum, it) => sum + it.keys, 0);
    const { report } = ids;
    return {
      directory,
      time: backup.view.startedAt,
      keys,
      keyspaces,
      ...(report && { ids: report }),
    };
  } catch (thrown) {
    const error = toBackupError(signal, thrown);
    throw isBegun ? stillHeld(error) : error;
  }
}

/** Registers the missing keyspaces, unless it is a dry run. No index is added yet. */
async function prepare(
  target: RestoreTarget,
  all: readonly WantedKeyspace[],
  options: RestoreOptions,
): Promise<{ wanted: readonly WantedKeyspace[]; registered: readonly TargetKeyspace[] }> {
  const { exact, prefix, as, dryRun } = options;
  const withoutIndexes = (it: WantedKeyspace) => ({ ...it, indexes: undefined });
  const isPlain = !exact && !dryRun && prefix === undefined && as === undefined;
  const existing = isPlain ? [] : await target.inspect(all);
  // Backups from before 0.3.0 do not name their parts.
  for (const { name, kind } of existing) checkPart(name, kind, options);
  // An index would also bind the keys outside the prefix.
  const isShared = ({ name }: WantedKeyspace) =>
    prefix !== undefined && existing.some((it) => it.name === name && it.needsCheck);
  const wanted = all.map((it) => (isShared(it) ? withoutIndexes(it) : it));
  return { wanted, registered: dryRun ? existing : await target.begin(all.map(withoutIndexes)) };
}

/** Leaves out a dropped unique index if keys stay that the backup lacks, since they may violate it. */
async function withSafeIndexes(
  wanted: WantedKeyspace,
  { sides, into }: RestoredPair,
): Promise<WantedKeyspace> {
  const all = Object.entries(wanted.indexes ?? {});
  const safe = all.filter(([name, index]) => {
    const isUnique = checkIndexes({ [name]: index }).some(({ unique }) => unique);
    return !isUnique || into?.uniqueIndexes?.some((it) => it.name === name);
  });
  if (safe.length === all.length || sides.options.exact || !into?.needsCheck) return wanted;
  for await (const _ of surplusKeys(sides.asExact(), into, () => undefined))
    return { ...wanted, indexes: safe.length > 0 ? Object.fromEntries(safe) : undefined };
  return wanted;
}

type Step = Exclude<BackupProgress["step"], "save">;

/** Runs a step on each keyspace, and reports the progress across all of them. */
async function runStep(
  step: Step,
  restores: readonly KeyspaceRestore[],
  { onProgress }: RestoreOptions,
): Promise<void> {
  const total = restores.reduce((sum, { savedKeys }) => sum + savedKeys, 0);
  let before = 0;
  for (const restore of restores) {
    const { savedKeys, counts } = restore;
    await restore[step]((keys, part) => {
      const done = total === 0 ? part : (before + part * savedKeys) / total;
      onProgress?.({ step, keyspace: counts.name, keys: before + keys, done });
    });
    before += savedKeys;
  }
}

function stillHeld(error: RaftKVError): RaftKVError {
  const { code, keyspace, index, action } = error;
  const message = `${error.message.replace(/\.$/, "")}. ${STILL_HELD}`;
  // Even if this chunk was not applied, others may have been.
  const details = { cause: error, keyspace, index, action, outcome: "unknown" } as const;
  return new RaftKVError(code, message, details);
}
