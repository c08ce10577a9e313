/** Decides what a restore does to each keyspace, and refuses where its intent is unclear. */

import { RaftKVError } from "../../base/errors.ts";
import { checkIndexes } from "../../base/indexes/definition.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../shard/protocol/transaction-record.ts";
import { refusal, selectKeyspaces } from "../common.ts";
import { HASH_VERSION } from "../format.ts";
import { isSavedGroup } from "../group-names.ts";
import type { OpenedBackup } from "../open.ts";
import {
  type ClusterDescription,
  describeKeyspace,
  type RestoreTarget,
  type SourceKeyspace,
  type WantedKeyspace,
} from "../ports.ts";
import { ALL_IDS } from "../saved-ids.ts";
import type {
  BackupKeyspace,
  BackupView,
  Omission,
  RestoredKeyspace,
  RestoreOptions,
  RestoreView,
} from "../types.ts";
import { treatmentOf } from "./restore-parts.ts";

/** No keyspace has this history, so all of its idempotency keys count as later. */
const BEFORE_CREATION = { history: "", version: 0 };

/** A keyspace or group that is restored. */
export interface PlannedKeyspace {
  readonly saved: BackupKeyspace;
  /** Where it goes, with only the indexes that are added. */
  readonly wanted: WantedKeyspace;
  /** The options as they apply to its part. */
  readonly options: RestoreOptions;
  readonly shown: Pick<RestoredKeyspace, "addedIndexes" | "skippedIndexes" | "note">;
}

/** Everything that a restore decides before it compares keys. */
export interface RestorePlan {
  /** It also has the keyspaces that are emptied, without keys. */
  readonly backup: OpenedBackup;
  readonly keyspaces: readonly PlannedKeyspace[];
  /** A copy may overwrite keys, so its counts must pass `checkReplacedCopy` first. */
  readonly replacesCopy: boolean;
  readonly shown: Pick<RestoreView, "from" | "into" | "time" | "leftAlone" | "omitted">;
}

/**
 * Changes nothing. `exact` must come with `overwrite`.
 *
 * @throws `INVALID_ARGUMENT`, `NO_SUCH_KEYSPACE`, `MODULE_NOT_BOUND`, `INVALID_MODULE`
 */
export async function planRestore(
  opened: OpenedBackup,
  target: RestoreTarget,
  options: RestoreOptions,
): Promise<RestorePlan> {
  const { view } = opened;
  const { as, prefix } = options;
  const cluster = await target.source.describe();
  const current = new Map(cluster.keyspaces.filter(isData).map((it) => [it.name, it]));
  const known = new Set([...view.keyspaces, ...(view.omitted ?? [])].map(({ name }) => name));
  const mayEmpty = options.exact && as === undefined && view.isWhole;
  const newer = mayEmpty ? [...current.values()].filter(({ name }) => !known.has(name)) : [];
  const backup = withEmpty(opened, options.keyspaces === undefined ? [] : newer);
  const selected = select(backup.view, options).map((saved) => {
    const name = as ?? saved.name;
    // Backups from before 0.3.0 do not name their parts.
    const kind = (saved.builtIn ?? current.get(name)?.builtIn)?.kind;
    const wanted = { ...describeKeyspace(saved), name, ...(as && { isCopy: true as const }) };
    return { saved, wanted, ...treatmentOf(saved.name, kind, options) };
  });
  const restored = selected.flatMap(({ options, ...it }) => (options ? { ...it, options } : []));
  const existing = await target.inspect(restored.map(({ wanted }) => wanted));
  const used = new Set(existing.filter((it) => it.needsCheck).map(({ name }) => name));
  if (used.size > 0) checkCluster(opened, cluster, options);
  if (options.overwrite && (options.keyspaces ?? as ?? prefix) === undefined) {
    const names = restored.map(({ wanted }) => wanted.name);
    checkComplete(view, current, names);
    await checkNoNewer(target, newer, names, options, whyLacking(view, cluster));
  }
  const keyspaces = restored.map(({ saved, wanted, options, reason }): PlannedKeyspace => {
    const into = current.get(wanted.name);
    const isOriginal = as === undefined && isSameKeyspace(view, saved, cluster, into);
    const { indexes, ...shown } = planIndexes(saved, into, (isUnique) => {
      // The original's index was dropped on purpose. Elsewhere it would bind keys that stay.
      return !isOriginal && (!used.has(wanted.name) || (!isUnique && prefix === undefined));
    });
    const isOccupied = as !== undefined && used.has(as);
    const text = isOccupied ? describeOccupied(saved.name, options) : reason;
    const note = text === undefined ? {} : { note: text };
    return { saved, wanted: { ...wanted, indexes }, options, shown: { ...shown, ...note } };
  });
  const others = [...current.values()].filter((it) => !selected.some(isNamed(it.name)));
  const leftAlone = [
    ...selected.flatMap(({ saved: { name }, options, reason = "" }) =>
      options === null ? { name, reason } : [],
    ),
    ...(as === undefined ? others.map((it) => whyNotSelected(it, known, options)) : []),
  ];
  const shown = {
    from: { name: view.clusterName, id: view.clusterId },
    into: { name: cluster.clusterName, id: cluster.clusterId },
    time: view.startedAt,
    leftAlone,
    omitted: [...(view.omitted ?? []), ...restored.flatMap(({ saved }) => lostShardsOf(saved))],
  };
  const replacesCopy =
    as !== undefined && used.has(as) && keyspaces.some(({ options }) => options.overwrite);
  return { backup, keyspaces, replacesCopy, shown };
}

function describeOccupied(original: string, { exact, overwrite }: RestoreOptions): string {
  const effect = exact ? "replaces" : overwrite ? "overwrites or joins" : "joins";
  return `it already has keys, which the copy of ${original} ${effect}`;
}

/**
 * Nothing marks a keyspace as a copy, but an earlier copy shares entries with the backup.
 *
 * @throws `INVALID_ARGUMENT` if the dry run would destroy keys of a keyspace that shares none.
 */
export function checkReplacedCopy({ keyspaces }: RestorePlan, counted: RestoreView): void {
  for (const { name, equal, overwritten, deleted } of counted.keyspaces) {
    if (equal > 0 || overwritten + deleted === 0) continue;
    throw refusal(
      `keyspace ${name} does not look like a copy of ${keyspaces[0]?.saved.name}: no key has the saved value, and the restore would overwrite ${overwritten} and delete ${deleted} of its keys. Choose a new name for the copy, or first remove ${name} with deregisterKeyspace`,
      name,
    );
  }
}

/** The transactions' IDs follow their writes instead. */
function isData({ name }: { readonly name: string }): boolean {
  return name !== TRANSACTION_IDS_KEYSPACE;
}

function isNamed(name: string): (it: { readonly saved: BackupKeyspace }) => boolean {
  return ({ saved }) => saved.name === name;
}

/** Presents keyspaces that were created after a backup as saved without keys. */
function withEmpty(backup: OpenedBackup, newer: readonly SourceKeyspace[]): OpenedBackup {
  const empty = newer.map((keyspace): BackupKeyspace => {
    const ranges = [{ ...ALL_IDS, position: BEFORE_CREATION, keys: 0 }];
    return { ...describeKeyspace(keyspace), keys: 0, file: "", bytes: 0, sha256: "", ranges };
  });
  return {
    ...backup,
    view: { ...backup.view, keyspaces: [...backup.view.keyspaces, ...empty] },
    async *chunks(keyspace) {
      if (!empty.includes(keyspace)) yield* backup.chunks(keyspace);
    },
  };
}

function select(view: BackupView, options: RestoreOptions): readonly BackupKeyspace[] {
  const { keyspaces, prefix, as, exact } = options;
  for (const omission of view.omitted ?? []) {
    const { name } = omission;
    if (!keyspaces?.includes(name)) continue;
    const message = `the backup of ${view.startedAt} lacks ${describeOmission(omission)}. Use an earlier one, or leave it out`;
    throw new RaftKVError("NO_SUCH_KEYSPACE", message, { keyspace: name, outcome: "not applied" });
  }
  const wanted = selectKeyspaces(view.keyspaces, keyspaces, "the backup").filter(isData);
  const names = wanted.map(({ name }) => name).join(", ");
  if (as !== undefined && wanted.length !== 1)
    throw refusal(`a copy is of one keyspace: select one of ${names}`);
  if (prefix !== undefined && keyspaces === undefined && wanted.length > 1)
    throw refusal(`a prefix needs the keyspaces that it applies to: select some of ${names}`);
  for (const { name, ranges } of wanted) {
    if (as === name) throw refusal(`the copy of ${name} needs another name`, name);
    if (isSavedGroup(name) && (as ?? prefix) !== undefined)
      throw refusal(
        `${name} is a consensus group, which can only be restored whole and under its name`,
      );
    // Hashes depend on the keyspace's name.
    const isRehashed = as !== undefined || view.hashVersion !== HASH_VERSION;
    if (exact && isRehashed && ranges.some(({ lost }) => lost)) {
      const message = `the backup of ${name} skipped a lost shard, whose keys cannot be told from newer ones in ${as ?? name}. Restore it with overwrite instead of exact`;
      throw refusal(message, name);
    }
  }
  return wanted;
}

/**
 * A destination may be shared, so the only series in it need not be meant for a cluster that has
 * data. A namesake may add keys: it is a rebuilt cluster whose application has started. It may
 * also overwrite them, unless it has points of its own, which the operator may mean.
 */
function checkCluster(
  { view, location, series }: OpenedBackup,
  { clusterId, clusterName, writesPoints }: ClusterDescription,
  { overwrite }: RestoreOptions,
): void {
  if (series === undefined || view.clusterId === clusterId) return;
  if (view.clusterName === clusterName && !(overwrite && writesPoints)) return;
  throw refusal(
    `${location} has no restore point of this cluster, ${clusterName} (${clusterId}), which has data. To restore one of the cluster ${view.clusterName} (${view.clusterId}) into it, use the location ${series}`,
  );
}

/** Returning only some keyspaces to the past would split their transactions with the others. */
function checkComplete(
  { omitted = [], startedAt }: BackupView,
  current: ReadonlyMap<string, SourceKeyspace>,
  restored: readonly string[],
): void {
  const lacking = omitted.filter(({ name }) => current.has(name));
  if (lacking.length === 0) return;
  const names = lacking.map(describeOmission).join(", ");
  throw refusal(
    `the backup of ${startedAt} lacks ${names}. Use an earlier one, or select the keyspaces ${restored} to restore only those`,
  );
}

/** Both emptying and keeping a keyspace that is newer than the backup may be a surprise. */
async function checkNoNewer(
  target: RestoreTarget,
  newer: readonly SourceKeyspace[],
  restored: readonly string[],
  options: RestoreOptions,
  cause: string,
): Promise<void> {
  const all = newer.filter((it) => treatmentOf(it.name, it.builtIn?.kind, options).options?.exact);
  const found = await target.inspect(all.filter(({ name }) => !isSavedGroup(name)));
  const isEmpty = (name: string) => found.some((it) => it.name === name && !it.needsCheck);
  const names = all.map(({ name }) => name).filter((name) => !isEmpty(name));
  if (names.length === 0) return;
  throw refusal(
    `${cause} ${names.join(", ")}. Select the keyspaces ${[...restored, ...names]} to delete that data too, or ${restored.join() || "none"} to keep it`,
    names[0],
  );
}

function whyLacking(view: BackupView, { clusterId, clusterName }: ClusterDescription): string {
  if (view.clusterId === clusterId) return "the backup is older than";
  return `the backup is of another cluster, ${view.clusterName} (${view.clusterId}), not of this one, ${clusterName} (${clusterId}). Check the location. If it is right, the backup lacks`;
}

/** False if the keyspace was removed and created again, or is another cluster's. */
function isSameKeyspace(
  view: BackupView,
  { ranges }: BackupKeyspace,
  { clusterId }: ClusterDescription,
  into: SourceKeyspace | undefined,
): boolean {
  if (into === undefined || view.clusterId !== clusterId) return false;
  return ranges.every(({ position }) => position?.history.endsWith(`/${into.number}`) ?? true);
}

/** Divides the saved indexes that a keyspace lacks. */
function planIndexes(
  { indexes: saved = {} }: BackupKeyspace,
  into: SourceKeyspace | undefined,
  isAdded: (isUnique: boolean) => boolean,
): Pick<WantedKeyspace, "indexes"> & PlannedKeyspace["shown"] {
  const missing = checkIndexes(saved).filter(
    ({ name }) => !Object.hasOwn(into?.indexes ?? {}, name),
  );
  const added = missing.filter(({ unique }) => isAdded(unique === true)).map(({ name }) => name);
  const skipped = missing.map(({ name }) => name).filter((name) => !added.includes(name));
  const indexes = Object.fromEntries(Object.entries(saved).filter(([it]) => added.includes(it)));
  return {
    ...(added.length > 0 && { indexes, addedIndexes: added }),
    ...(skipped.length > 0 && { skippedIndexes: skipped }),
  };
}

function whyNotSelected(
  { name, builtIn }: SourceKeyspace,
  known: ReadonlySet<string>,
  { prefix }: RestoreOptions,
): Omission {
  if (prefix !== undefined && builtIn?.kind === "a queue")
    return { name, reason: "a queue keeps its jobs, also those about the restored keys" };
  if (prefix !== undefined && builtIn?.kind === "streams")
    return { name, reason: "streams keep their entries, also those about the restored keys" };
  return { name, reason: known.has(name) ? "not selected" : "not in the backup" };
}

/** Names what a backup lacks, why, and where to find it. */
export function describeOmission({ name, reason, lastTime }: Omission): string {
  return `${name} (${reason}${lastTime === undefined ? "" : `; the point of ${lastTime} has it`})`;
}

function lostShardsOf({ ranges }: BackupKeyspace): Omission[] {
  return ranges
    .filter(({ lost }) => lost)
    .map(({ shard, keys, at }) => {
      const what = keys === 0 ? "none of its keys" : `its keys as of ${at}`;
      return { name: shard, reason: `the shard was lost, and the backup has ${what}` };
    });
}
