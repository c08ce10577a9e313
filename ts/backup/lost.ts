/**
 * What stands in a backup for shards that are *lost*: their keys as an earlier backup has them, or none. Only who names
 * such shards gets a backup without them, and it says so.
 */
import { placeOfShardName } from "../directory/state.ts";
import { RaftKVError } from "../errors.ts";
import type { HashRange } from "../shard/status.ts";
import { chosen, hintFor } from "./choice.ts";
import { cutTo } from "./cutting.ts";
import { HASH_VERSION } from "./format.ts";
import type { EntriesPiece, NamedRange, SourceKeyspace } from "./ports.ts";
import { piecesOf, verifyBackup } from "./reader.ts";
import type { BackupKeyspace, BackupOptions } from "./types.ts";
import type { KeyspaceWriter } from "./writer.ts";

/** A shard that is not read. */
export interface LostShard extends NamedRange {
  readonly keyspace: string;
  readonly earlier?: { readonly directory: string; readonly saved: BackupKeyspace };
}

/** Those that the options name. @throws `NO_SUCH_SHARD`, `NO_SUCH_KEYSPACE`, `BACKUP_DAMAGED`, `BACKUP_FAILED` */
export async function lostShards(
  keyspaces: readonly SourceKeyspace[],
  { lost = [], lostFrom: directory, onProgress, signal }: BackupOptions,
): Promise<LostShard[]> {
  const shards = lost.map((name) => find(keyspaces, name));
  if (directory === undefined) return shards;
  const backup = await verifyBackup(directory, { onProgress, signal });
  if (backup.hashVersion !== HASH_VERSION)
    throw unfit(`${directory} spreads keys in another way: use raft-kv ${backup.madeBy}`);
  return shards.flatMap((shard) =>
    chosen(backup.keyspaces, [shard.keyspace], directory).map((saved) => ({
      ...shard,
      earlier: { directory, saved },
    })),
  );
}

/** Writes the range of one, and says where the next begins. */
export async function saveLost(
  file: KeyspaceWriter,
  shard: LostShard,
  signal: AbortSignal | undefined,
): Promise<number> {
  const { name, start, end, earlier } = shard;
  const ranges = earlier?.saved.ranges.filter((range) => overlap(range, shard)) ?? [];
  const [at = new Date().toISOString()] = ranges.map((range) => range.at).sort();
  await file.range(
    { shard: name, start, end, index: 0, at, node: "", lost: true },
    cutTo(shard, earlierPieces(shard, signal)),
  );
  return end;
}

function find(keyspaces: readonly SourceKeyspace[], name: string): LostShard {
  const all = keyspaces.flatMap(({ name: keyspace, shards }) => {
    if (shards === undefined)
      throw unfit("this node's release cannot leave shards out: ask an upgraded one");
    return shards.map((shard) => ({ ...shard, keyspace }));
  });
  // The directory may not have heard of the split that made it, or it alone of the merge that ended it.
  const { keyspace, start = 0 } = placeOfShardName(name) ?? {};
  const around = all.find((it) => it.keyspace === keyspace && it.start <= start && start < it.end);
  if (around !== undefined) return { ...around, name, start };
  const message = `the keyspaces that are saved have no shard ${name}.${hintFor(name, all)}`;
  throw new RaftKVError("NO_SUCH_SHARD", message, { shard: name, outcome: "not applied" });
}

async function* earlierPieces(
  shard: LostShard,
  signal: AbortSignal | undefined,
): AsyncGenerator<EntriesPiece, void, undefined> {
  if (shard.earlier === undefined) return;
  for await (const piece of piecesOf(shard.earlier.directory, shard.earlier.saved)) {
    signal?.throwIfAborted();
    if (piece.range.start >= shard.end) return;
    if (overlap(piece.range, shard)) yield piece;
  }
}

function overlap(one: HashRange, other: HashRange): boolean {
  return one.start < other.end && other.start < one.end;
}

function unfit(message: string): RaftKVError {
  return new RaftKVError("BACKUP_FAILED", message, { action: "fix" });
}
