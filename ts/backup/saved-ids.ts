/**
 * The idempotency keys of a keyspace's commands in a backup. They have files of their own, with the
 * frames of a keyspace that has one range. Each chunk is the result of `packIds`. A backup
 * has one file. A restore point adds one with the changes, in which an empty reply cancels an ID.
 * Pending hook calls have one such file, whose chunks are entries.
 */
import { HASH_END } from "../base/limits.ts";
import { type CommandId, packIds, unpackIds } from "../shard/protocol/command-id.ts";
import type { FileWriter } from "./format.ts";
import { type IdQuery, type IdStore, idPages } from "./id-store.ts";
import type { EntryChunk, Registration } from "./ports.ts";
import type { BackupKeyspace, BackupRange, IdsFile } from "./types.ts";

/** No keyspace's or group's name starts with this. */
const PREFIX = "ids:";

/** The only range in a file of IDs. */
export const ALL_IDS: Omit<BackupRange, "keys"> = {
  shard: "",
  start: 0,
  end: HASH_END,
  index: 0,
  at: "",
  node: "",
};

/** A saved range, and the position up to which earlier files have its IDs. */
export type IdRange = Pick<BackupRange, "start" | "end" | "position"> & Pick<IdQuery, "after">;

/** Whether a description comes from `idsFilesOf`. */
export function isIdsFile({ name }: Pick<BackupKeyspace, "name">): boolean {
  return name.startsWith(PREFIX);
}

/** Describes a keyspace's files of IDs, oldest first, and of hook calls like files of entries. */
export function idsFilesOf({
  name,
  policy,
  replicas,
  ids = [],
  hookCalls,
}: Pick<BackupKeyspace, "name" | "policy" | "replicas" | "ids" | "hookCalls">): BackupKeyspace[] {
  return ids.concat(hookCalls ?? []).map(({ count: keys, ...file }) => {
    return { ...file, name: PREFIX + name, policy, replicas, keys, ranges: [{ ...ALL_IDS, keys }] };
  });
}

/**
 * Saves the IDs that the ranges had, unless there are none. Their versions tell which came later, so
 * this needs no pinned shards.
 */
export function saveIds(
  store: IdStore,
  keyspace: Registration,
  ranges: readonly IdRange[],
  writer: FileWriter,
): Promise<IdsFile[]> {
  return saveChunks(keyspace.name, idChunks(store, keyspace, ranges), writer);
}

/** Writes a file beside a keyspace's entries, unless it would be empty. */
export async function saveChunks(
  keyspace: string,
  chunks: AsyncGenerator<EntryChunk, void, undefined>,
  writer: FileWriter,
): Promise<IdsFile[]> {
  const first = await chunks.next();
  if (first.done) return [];
  const all = async function* () {
    yield first.value;
    yield* chunks;
  };
  const content = [{ range: ALL_IDS, chunks: all() }];
  const { keys: count, file, bytes, sha256 } = await writer.write(PREFIX + keyspace, content);
  return [{ count, file, bytes, sha256 }];
}

async function* idChunks(
  store: IdStore,
  keyspace: Registration,
  ranges: readonly IdRange[],
): AsyncGenerator<EntryChunk, void, undefined> {
  for (const { start, end, position, after } of ranges) {
    if (position === undefined || position.version === after?.version) continue;
    for await (const page of idPages(store, keyspace, {
      start,
      end,
      after,
      upTo: position.version,
    })) {
      const ids = after === undefined ? page.filter(isKnown) : page;
      if (ids.length > 0) yield { count: ids.length, entries: packIds(ids) };
    }
  }
}

/** Yields the IDs that a saved keyspace knew. */
export async function* savedIds(
  { hookCalls: _, ...keyspace }: BackupKeyspace,
  read: (file: BackupKeyspace) => AsyncIterable<EntryChunk>,
): AsyncGenerator<CommandId[], void, undefined> {
  const cancelled = new Set<string>();
  const nameOf = ([, name]: CommandId) => Buffer.from(name).toString("latin1");
  const isCurrent = (id: CommandId) => cancelled.size === 0 || !cancelled.has(nameOf(id));
  for (const file of idsFilesOf(keyspace).reverse())
    for await (const { entries } of read(file)) {
      const ids = unpackIds(entries);
      for (const id of ids) if (!isKnown(id)) cancelled.add(nameOf(id));
      yield ids.filter(isCurrent);
    }
}

/** False for an ID that a restore has forgotten. */
export function isKnown([, , reply]: CommandId): boolean {
  return reply.length > 0;
}
