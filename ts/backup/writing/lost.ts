/**
 * Backs up a cluster with lost shards. Their keys are copied from an earlier backup or omitted. The
 * caller must name these shards, and the manifest marks them as lost.
 */

import { Reader } from "../../base/codec/index.ts";
import { RaftKVError } from "../../base/errors.ts";
import { parseShardName } from "../../cluster/directory/state.ts";
import { readEntry } from "../../shard/protocol/entry-codec.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import { hintFor, selectKeyspaces } from "../common.ts";
import { HASH_VERSION, type RangeContent } from "../format.ts";
import type { OpenedBackup } from "../open.ts";
import type { EntryChunk, NamedRange, SourceKeyspace } from "../ports.ts";
import type { BackupKeyspace, BackupOptions } from "../types.ts";

/** A shard that is not read. */
export interface LostShard extends NamedRange {
  readonly keyspace: string;
  readonly earlier?: { readonly backup: OpenedBackup; readonly saved: BackupKeyspace };
}

/**
 * Resolves the `lost` and `lostFrom` options.
 *
 * @param backup - The backup at `lostFrom`.
 * @throws `NO_SUCH_SHARD`, `NO_SUCH_KEYSPACE`, `BACKUP_DAMAGED`, `BACKUP_FAILED`
 */
export async function lostShards(
  keyspaces: readonly SourceKeyspace[],
  backup: OpenedBackup | undefined,
  { lost = [], onProgress, signal }: BackupOptions,
): Promise<LostShard[]> {
  const shards = lost.map((name) => find(keyspaces, name));
  if (backup === undefined) return shards;
  await backup.verify({ onProgress, signal });
  const { location, view } = backup;
  if (view.hashVersion !== HASH_VERSION)
    throw incompatible(`${location} uses a different key hash: use raft-kv ${view.madeBy}`);
  return shards.flatMap((shard) =>
    selectKeyspaces(view.keyspaces, [shard.keyspace], location).map((saved) => ({
      ...shard,
      earlier: { backup, saved },
    })),
  );
}

/** What stands in for a lost shard. */
export function lostContent(shard: LostShard, signal: AbortSignal | undefined): RangeContent {
  const { name, start, end, earlier } = shard;
  const ranges = earlier?.saved.ranges.filter((range) => overlap(range, shard)) ?? [];
  const [at = new Date().toISOString()] = ranges.map((range) => range.at).sort();
  return {
    range: { shard: name, start, end, index: 0, at, node: "", lost: true },
    chunks: earlierChunks(shard, signal),
  };
}

function find(keyspaces: readonly SourceKeyspace[], name: string): LostShard {
  const all = keyspaces.flatMap(({ name: keyspace, shards }) =>
    shards.map((shard) => ({ ...shard, keyspace })),
  );
  // Match by hash: the directory may have missed the split that created the shard, or be the only
  // group that saw the merge that removed it.
  const { keyspace, start = 0 } = parseShardName(name) ?? {};
  const enclosing = all.find(
    (it) => it.keyspace === keyspace && it.start <= start && start < it.end,
  );
  if (enclosing !== undefined) return { ...enclosing, name, start };
  const message = `the selected keyspaces have no shard ${name}.${hintFor(name, all)}`;
  throw new RaftKVError("NO_SUCH_SHARD", message, { shard: name, outcome: "not applied" });
}

async function* earlierChunks(
  shard: LostShard,
  signal: AbortSignal | undefined,
): AsyncGenerator<EntryChunk, void, undefined> {
  if (shard.earlier === undefined) return;
  for await (const chunk of shard.earlier.backup.chunks(shard.earlier.saved)) {
    signal?.throwIfAborted();
    const { range = shard } = chunk;
    if (range.start >= shard.end) return;
    const own = overlap(range, shard) ? entriesWithin(shard, chunk) : [];
    if (own.length > 0) yield { count: own.length, entries: Buffer.concat(own) };
  }
}

function entriesWithin({ start, end }: HashRange, { entries }: EntryChunk): Uint8Array[] {
  const own: Uint8Array[] = [];
  for (const reader = new Reader(entries); reader.at < entries.length;) {
    const from = reader.at;
    const { hash } = readEntry(reader);
    if (start <= hash && hash < end) own.push(entries.subarray(from, reader.at));
  }
  return own;
}

function overlap(one: HashRange, other: HashRange): boolean {
  return one.start < other.end && other.start < one.end;
}

function incompatible(message: string): RaftKVError {
  return new RaftKVError("BACKUP_FAILED", message, { action: "fix" });
}
