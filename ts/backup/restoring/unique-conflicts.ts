/** Compares a backup with a keyspace's unique indexes (docs/internals/unique-indexes.md). */

import { type KeyIdentity, Reader, Writer } from "../../base/codec/index.ts";
import { RaftKVError } from "../../base/errors.ts";
import { ELEMENTS_MAX } from "../../base/indexes/elements.ts";
import { hasEach } from "../../base/indexes/fields.ts";
import { TermReader } from "../../base/indexes/terms.ts";
import { describeKey } from "../../shard/module/describe-key.ts";
import { type EntryImage, readEntry, writeBackupEntry } from "../../shard/protocol/entry-codec.ts";
import type { RestoreTarget, TargetKeyspace } from "../ports.ts";
import { DIGESTS_MAX, type Digest, DigestSet, digestOf, partsFor } from "./digest-set.ts";
import { inSteps, type SavedHolder, tooManyHolders } from "./holder-order.ts";
import { digestOfKey, type KeyspaceSides, type OnRead, type SavedEntry } from "./keyspace-sides.ts";

/** The keys with traded terms that a restore keeps in memory, and the size of their entries. */
const OVERWRITTEN_MAX = 100_000;
const OVERWRITTEN_BYTES_MAX = 64 * 1024 * 1024;

/** An index's name, a colon, and the encoded terms of an entry in it. */
type Term = string;

type Side = "saved" | "current";

/**
 * Finds the current holders of the terms that the backup gives to other keys. The restore must
 * delete or overwrite each of them. Returns the saved entries of the overwritten ones, in steps.
 * Once these are written, the other entries can follow in any order.
 *
 * @throws `UNIQUE_VIOLATION` for any other holder, or if two saved keys have the same term.
 * @throws `INVALID_TERM` for a saved value on which an index cannot be enforced.
 */
export async function planHolders(
  sides: KeyspaceSides,
  target: RestoreTarget,
  into: TargetKeyspace,
  onRead: OnRead,
): Promise<SavedHolder[][]> {
  if (!into.uniqueIndexes?.length) return [];
  const check = new UniqueCheck(sides, target, into);
  const holders = await check.findHolders(onRead);
  if (holders.size === 0) return [];
  const overwritten = await check.readOverwritten(holders);
  await check.readCurrentTerms(holders, overwritten);
  return inSteps(into, [...overwritten.values()]);
}

class UniqueCheck {
  private readonly sides: KeyspaceSides;
  private readonly target: RestoreTarget;
  private readonly into: TargetKeyspace;
  private readonly readers: readonly TermReader[];

  constructor(sides: KeyspaceSides, target: RestoreTarget, into: TargetKeyspace) {
    this.sides = sides;
    this.target = target;
    this.into = into;
    this.readers = (into.uniqueIndexes ?? []).map((index) => new TermReader(index));
  }

  /** Reads both sides once for each part of the saved terms that fits in memory. */
  async findHolders(onRead: OnRead): Promise<DigestSet> {
    const { into } = this;
    const holders = new DigestSet();
    // Each term takes two digests.
    const parts = partsFor(2 * (await this.savedTermsMax()));
    for (const [at, isInPart] of parts.entries()) {
      const report = (half: number): OnRead => {
        return (keys, done) => onRead(keys, (at + (half + done) / 2) / parts.length);
      };
      const saved = await this.readSavedTerms(isInPart, report(0));
      if (!into.needsCheck || saved.size === 0) continue;
      for await (const entries of this.currentEntries(report(1))) {
        for (const entry of entries) {
          const isOthers = (term: Term) =>
            saved.has(digestOf(term)) && !saved.has(digestOfClaim(term, entry));
          if (this.termsOf(entry).some(isOthers)) holders.add(digestOfKey(entry));
        }
        if (holders.size > DIGESTS_MAX) throw tooManyHolders(into, `over ${DIGESTS_MAX} keys`);
      }
    }
    return holders;
  }

  /** The saved entries that overwrite holders. */
  async readOverwritten(holders: DigestSet): Promise<Map<KeyIdentity, SavedHolder>> {
    const overwritten = new Map<KeyIdentity, SavedHolder>();
    if (!this.sides.options.overwrite) return overwritten;
    let total = 0;
    for await (const entries of this.savedEntries()) {
      for (const entry of entries.filter((it) => holders.has(digestOfKey(it)))) {
        const { identity } = entry;
        // A view would keep the whole chunk alive.
        const bytes = new Uint8Array(entry.bytes);
        overwritten.set(identity, {
          identity,
          bytes,
          savedTerms: this.termsOf(entry),
          currentTerms: [],
        });
        total += bytes.length;
      }
      if (overwritten.size > OVERWRITTEN_MAX || total > OVERWRITTEN_BYTES_MAX)
        throw tooManyHolders(this.into, `over ${OVERWRITTEN_MAX} keys or 64 MiB of values`);
    }
    return overwritten;
  }

  /** Records the current terms of the overwritten holders. Throws if another one would stay. */
  async readCurrentTerms(
    holders: DigestSet,
    overwritten: ReadonlyMap<KeyIdentity, SavedHolder>,
  ): Promise<void> {
    for await (const entries of this.currentEntries()) {
      for (const entry of entries) {
        const saved = overwritten.get(entry.identity);
        if (saved !== undefined) saved.currentTerms = this.termsOf(entry);
        else if (!this.sides.isDeletable(entry) && holders.has(digestOfKey(entry)))
          await this.refuseSharedTerm(entry, "current");
      }
    }
  }

  private savedEntries(onRead?: OnRead): AsyncIterable<readonly SavedEntry[]> {
    return this.upgraded(this.sides.savedEntries(onRead));
  }

  private currentEntries(onRead?: OnRead): AsyncIterable<readonly EntryImage[]> {
    return this.upgraded(this.sides.currentEntries(this.into, onRead));
  }

  /** Gives entries the values whose terms leaders check. Their `bytes` stay as they are. */
  private async *upgraded<Entry extends EntryImage>(
    pages: AsyncIterable<readonly Entry[]>,
  ): AsyncGenerator<readonly Entry[], void> {
    if (!this.into.hasUpgrade) return yield* pages;
    for await (const entries of pages) {
      if (entries.length === 0) continue;
      const writer = new Writer();
      for (const entry of entries) writeBackupEntry(writer, entry);
      const converted = await this.target.convert(this.into, writer.copy());
      const values = new Map<KeyIdentity, unknown>();
      for (const reader = new Reader(converted); reader.at < converted.length;) {
        const { identity, value } = readEntry(reader);
        values.set(identity, value);
      }
      yield entries.map((it) => ({ ...it, value: values.get(it.identity) ?? it.value }));
    }
  }

  /** An upper bound on the saved terms. They are counted only if that can save passes. */
  private async savedTermsMax(): Promise<number> {
    const { sides, readers } = this;
    const perKey = readers.reduce((sum, it) => sum + (hasEach(it.index) ? ELEMENTS_MAX : 1), 0);
    const bound = perKey * (await sides.savedKeysMax());
    if (perKey === readers.length || 2 * bound < DIGESTS_MAX) return bound;
    let terms = 0;
    for await (const entries of this.savedEntries())
      for (const entry of entries) terms += this.termsOf(entry).length;
    return terms;
  }

  /** The digests of the terms in a part, alone and together with their keys. */
  private async readSavedTerms(
    isInPart: (digest: Digest) => boolean,
    onRead: OnRead,
  ): Promise<DigestSet> {
    const saved = new DigestSet();
    for await (const entries of this.savedEntries(onRead)) {
      for (const entry of entries) {
        this.refuseInvalidTerm(entry);
        for (const term of this.termsOf(entry)) {
          const digest = digestOf(term);
          if (!isInPart(digest)) continue;
          if (!saved.add(digest)) await this.refuseSharedTerm(entry, "saved");
          saved.add(digestOfClaim(term, entry));
        }
      }
    }
    return saved;
  }

  private refuseInvalidTerm({ key, value }: EntryImage): void {
    for (const reader of this.readers) {
      const invalid = reader.check(value);
      if (invalid === null) continue;
      const [keyspace, index] = [this.into.name, reader.index.name];
      const message =
        `the unique index ${index} of keyspace ${keyspace} refuses the backup's key ${describeKey(key)}, because its field ` +
        `${invalid.field} is ${invalid.problem}. Nothing was restored. Drop the index, or restore under another name`;
      throw new RaftKVError("INVALID_TERM", message, { keyspace, index, outcome: "not applied" });
    }
  }

  private termsOf({ value }: EntryImage): Term[] {
    return this.readers.flatMap((reader) =>
      reader.uniqueEntriesOf(value).map((terms) => `${reader.index.name}:${terms}`),
    );
  }

  /** Throws if another saved key has one of an entry's terms. A holder may have changed since. */
  private async refuseSharedTerm(entry: EntryImage, side: Side): Promise<void> {
    const own = new Set(this.termsOf(entry));
    for await (const entries of this.savedEntries()) {
      for (const saved of entries.filter(({ identity }) => identity !== entry.identity)) {
        const term = this.termsOf(saved).find((it) => own.has(it));
        if (term !== undefined) throw violation(this.into.name, term, saved, entry, side);
      }
    }
  }
}

/** It omits the term, since it may be logged. */
function violation(
  keyspace: string,
  term: Term,
  saved: EntryImage,
  holder: EntryImage,
  side: Side,
): RaftKVError {
  const [index] = term.split(":", 1);
  const key = describeKey(holder.key);
  const [which, remedy] =
    side === "saved"
      ? [`the backup's key ${key}`, "Drop the index, or restore under another name"]
      : [`the key ${key}, which the restore would not change,`, "Change or delete that key first"];
  const message =
    `the unique index ${index} of keyspace ${keyspace} refuses the backup's key ${describeKey(saved.key)}, ` +
    `because ${which} has the same values in the index's fields. Nothing was restored. ${remedy}`;
  return new RaftKVError("UNIQUE_VIOLATION", message, { keyspace, index, outcome: "not applied" });
}

function digestOfClaim(term: Term, entry: EntryImage): Digest {
  return digestOf(` ${digestOfKey(entry).toString("latin1")}${term}`);
}
