/** Tells which keys of a keyspace a restore returns to their saved state. */
import type { Key } from "../../base/codec/key.ts";
import { isExpired } from "../../shard/protocol/restore.ts";
import type { RestoreTarget, TargetKeyspace } from "../ports.ts";
import { DigestSet } from "./digest-set.ts";
import { digestOfKey, type KeyspaceSides, type SavedEntry } from "./keyspace-sides.ts";

/** Allows for the difference between the clocks of the shards' leaders. */
const EXPIRY_MARGIN_MS = 1_000;

/**
 * Answers only for the keys passed to `consider`, and holds no more than their digests. Call the
 * methods in the order in which they are declared.
 */
export class RestoredKeys {
  private readonly sides: KeyspaceSides;
  private readonly into: TargetKeyspace;
  private readonly target: RestoreTarget;
  private readonly candidates = new DigestSet();
  /** Keys that are written, or hold their saved value already. */
  private readonly replaced = new DigestSet();
  /** Without `overwrite`: the saved keys that do not exist. */
  private readonly missing = new DigestSet();
  /** Keys that keep a state which is not the saved one. */
  private readonly kept = new DigestSet();
  private readonly begunAt = performance.now();

  constructor(sides: KeyspaceSides, into: TargetKeyspace, target: RestoreTarget) {
    this.sides = sides;
    this.into = into;
    this.target = target;
  }

  /** Returns whether the key has the prefix, if there is one. */
  consider(key: Key): boolean {
    const isSelected = this.sides.isSelected(key);
    if (isSelected) this.candidates.add(digestOfKey({ key }));
    return isSelected;
  }

  /** Compares both sides. With `hasSavedIds`, it also finds the keys that `isKept`. */
  async beforeWriting(hasSavedIds: boolean): Promise<void> {
    const { exact, overwrite } = this.sides.options;
    const hasCandidates = this.candidates.size > 0;
    if (exact && hasCandidates) await this.findUndeletable();
    if (overwrite) return;
    if (hasCandidates) await this.findMissing();
    if (!this.into.needsCheck || !(hasCandidates || hasSavedIds)) return;
    for await (const entries of this.sides.savedEntries()) await this.findResolved(entries);
  }

  isMissing(key: Key): boolean {
    return this.missing.size > 0 && this.missing.has(digestOfKey({ key }));
  }

  /** An entry that has expired by now may have left its key alone, unless the restore is exact. */
  async afterWriting(): Promise<void> {
    const { sides, into, candidates } = this;
    if (sides.options.exact || !sides.options.overwrite || candidates.size === 0) return;
    const now = (into.now ?? Date.now()) + performance.now() - this.begunAt + EXPIRY_MARGIN_MS;
    for await (const entries of sides.savedEntries())
      for (const digest of entries.filter((it) => !isExpired(it, now)).map(digestOfKey))
        if (candidates.has(digest)) this.replaced.add(digest);
  }

  isRestored(key: Key): boolean {
    if (this.sides.options.exact) return this.sides.isSelected(key) && !this.isKept(key);
    return this.isMissing(key) || this.replaced.has(digestOfKey({ key }));
  }

  isKept(key: Key): boolean {
    return this.kept.size > 0 && this.kept.has(digestOfKey({ key }));
  }

  private async savedCandidates(): Promise<DigestSet> {
    const saved = new DigestSet();
    for await (const entries of this.sides.savedEntries())
      for (const digest of entries.map(digestOfKey))
        if (this.candidates.has(digest)) saved.add(digest);
    return saved;
  }

  /** An exact restore deletes nothing in the range of a lost shard. */
  private async findUndeletable(): Promise<void> {
    const { sides, into } = this;
    if (!sides.saved.ranges.some(({ lost }) => lost)) return;
    const saved = await this.savedCandidates();
    for await (const entries of sides.currentEntries(into))
      for (const digest of entries.filter((it) => !sides.isDeletable(it)).map(digestOfKey))
        if (this.candidates.has(digest) && !saved.has(digest)) this.kept.add(digest);
  }

  private async findMissing(): Promise<void> {
    const { sides, into, candidates } = this;
    const present = new DigestSet();
    for await (const entries of sides.currentEntries(into))
      for (const digest of entries.map(digestOfKey))
        if (candidates.has(digest)) present.add(digest);
    for await (const entries of sides.savedEntries())
      for (const digest of entries.map(digestOfKey))
        if (candidates.has(digest) && !present.has(digest)) this.missing.add(digest);
  }

  /** Halves the entries until `resolveRestoreConflict` has treated all of a part alike. */
  private async findResolved(entries: readonly SavedEntry[]): Promise<void> {
    const { target, into } = this;
    const { length } = entries;
    if (length === 0) return;
    const joined = Buffer.concat(entries.map(({ bytes }) => bytes));
    const { differing } = await target.check(into, joined, { overwrite: true });
    if (differing === 0) return;
    if (differing === length) {
      const { placed } = await target.check(into, joined);
      const winners = placed === 0 ? this.kept : this.replaced;
      if (placed === 0 || placed === length) {
        for (const entry of entries) winners.add(digestOfKey(entry));
        return;
      }
    }
    await this.findResolved(entries.slice(0, length >> 1));
    await this.findResolved(entries.slice(length >> 1));
  }
}
