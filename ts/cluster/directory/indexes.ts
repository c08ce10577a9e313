/** Changes a keyspace's declared indexes in the directory. */
import {
  describeIndex,
  INDEXES_MAX,
  type IndexDefinition,
  type IndexSet,
  isSameIndex,
  NO_INDEXES,
  type StoredIndex,
} from "../../base/indexes/definition.ts";
import type { AddIndexes, DirectoryError, DropIndex, EndIndexStage } from "./commands.ts";
import type { KeyspaceEntry } from "./state.ts";

/** A keyspace's current indexes. */
export function indexesOf({ settings }: Pick<KeyspaceEntry, "settings">): IndexSet {
  return settings.indexes ?? NO_INDEXES;
}

/** Whether an index is not unique, or was free of duplicates when it was last searched. */
export function isConfirmed({ settings }: KeyspaceEntry, { number, stage }: StoredIndex): boolean {
  return stage === undefined && !settings.duplicated?.includes(number);
}

/** The indexes after a command. Repeating it changes nothing. */
export function changeIndexes(
  keyspace: KeyspaceEntry,
  command: AddIndexes | DropIndex | EndIndexStage,
): IndexSet | DirectoryError {
  let { version, indexes } = indexesOf(keyspace);
  if (command.type === "dropIndex") {
    const others = indexes.filter(({ number }) => number !== command.number);
    return { version: version + indexes.length - others.length, indexes: others };
  }
  if (command.type === "endIndexStage") {
    const at = indexes.findIndex(
      (it) => it.number === command.number && it.stage === command.stage,
    );
    if (at < 0) return { version, indexes };
    const { stage, ...ready } = indexes[at] as StoredIndex;
    // Shards treat the last two stages alike.
    if (stage === "checking") return { version, indexes: indexes.with(at, ready) };
    return { version: version + 1, indexes: indexes.with(at, { ...ready, stage: "checking" }) };
  }
  for (const wanted of command.indexes) {
    const existing = indexes.find(({ name }) => name === wanted.name);
    if (existing === undefined) {
      const { name, fields, unique } = wanted;
      const stage = unique && ({ stage: "building" } as const);
      indexes = [...indexes, { name, fields, unique, number: ++version, ...stage }];
    } else if (!isSameIndex(existing, wanted)) {
      const message = describeConflict(keyspace.name, existing, wanted);
      return { ok: false, code: "INDEX_CONFLICT", message };
    }
  }
  if (indexes.length <= INDEXES_MAX) return { version, indexes };
  const message = `keyspace ${keyspace.name} would have more than ${INDEXES_MAX} indexes: remove unused ones with dropIndex`;
  return { ok: false, code: "INVALID_OPTION", message };
}

/** The message for a declaration that differs from the stored index of that name. */
export function describeConflict(
  keyspace: string,
  stored: IndexDefinition,
  declared: IndexDefinition,
): string {
  return (
    `the index ${stored.name} of keyspace ${keyspace} is on ${describeIndex(stored)}, but is declared ` +
    `on ${describeIndex(declared)}. Declare it under a new name, or remove the existing one with dropIndex`
  );
}
