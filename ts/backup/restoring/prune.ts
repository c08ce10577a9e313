/** Finds the keys that an exact restore deletes. */
import { Writer } from "../../base/codec/index.ts";
import { type EntryImage, writeBackupEntry } from "../../shard/protocol/entry-codec.ts";
import type { EntryChunk, TargetKeyspace } from "../ports.ts";
import { type Digest, DigestSet, partsFor } from "./digest-set.ts";
import { digestOfKey, type KeyspaceSides, type OnRead } from "./keyspace-sides.ts";

/**
 * Yields tombstones for the current keys that the backup lacks. The two sides cannot be merged in
 * hash order: hashes depend on the keyspace's name, and 0.4.0 may have saved unsorted ranges. Both
 * are therefore read once for each part of the saved keys that fits in memory.
 */
export async function* surplusKeys(
  sides: KeyspaceSides,
  into: TargetKeyspace,
  onRead: OnRead,
): AsyncGenerator<EntryChunk, void> {
  const parts = partsFor(await sides.savedKeysMax());
  for (const [at, isInPart] of parts.entries()) {
    const report = (half: number): OnRead => {
      return (keys, done) => onRead(keys, (at + (half + done) / 2) / parts.length);
    };
    let saved: DigestSet | undefined;
    const isSurplus = (digest: Digest) => isInPart(digest) && !saved?.has(digest);
    for await (const entries of sides.currentEntries(into, report(1))) {
      // An empty keyspace needs no pass over the backup.
      saved ??= await savedKeys(sides, isInPart, report(0));
      const surplus = entries.filter((it) => sides.isDeletable(it) && isSurplus(digestOfKey(it)));
      if (surplus.length > 0) yield tombstones(surplus);
    }
  }
}

/** Entries that expired long ago, which delete their keys under the rule `exact`. */
export function tombstones(
  keys: readonly Pick<EntryImage, "key" | "identity" | "hash" | "fingerprint">[],
): EntryChunk {
  const writer = new Writer();
  for (const key of keys)
    writeBackupEntry(writer, { ...key, version: 0, value: null, size: 0, ends: 1, alarms: null });
  return { count: keys.length, entries: writer.copy() };
}

async function savedKeys(
  sides: KeyspaceSides,
  isInPart: (digest: Digest) => boolean,
  onRead: OnRead,
): Promise<DigestSet> {
  const saved = new DigestSet();
  for await (const entries of sides.savedEntries(onRead))
    for (const digest of entries.map(digestOfKey)) if (isInPart(digest)) saved.add(digest);
  return saved;
}
