/**
 * Makes idempotency keys agree with the restored data: an ID is known if, and only if, its write is
 * in place. Where that cannot be told it stays known, since applying a write twice is the worse error.
 */

import { keyIdentity, Reader, readKey, Writer } from "../../base/codec/index.ts";
import type { Key } from "../../base/codec/key.ts";
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { type CommandId, packIds, unpackIds } from "../../shard/protocol/command-id.ts";
import { type EntryImage, readEntry, writeBackupEntry } from "../../shard/protocol/entry-codec.ts";
import {
  type RecordedKey,
  TRANSACTION_IDS_KEYSPACE,
  type TransactionRecord,
} from "../../shard/protocol/transaction-record.ts";
import { isSavedGroup } from "../group-names.ts";
import { type IdStore, idPages } from "../id-store.ts";
import type { OpenedBackup } from "../open.ts";
import {
  type ClusterDescription,
  describeKeyspace,
  type EntryChunk,
  type Registration,
  type RestoreTarget,
  type TargetKeyspace,
} from "../ports.ts";
import { scanEntries } from "../reading/scan.ts";
import { isKnown, savedIds } from "../saved-ids.ts";
import type { BackupKeyspace, RestoredIds, RestoreOptions } from "../types.ts";
import { DigestSet, partsFor } from "./digest-set.ts";
import { digestOfKey, type KeyspaceSides } from "./keyspace-sides.ts";
import { tombstones } from "./prune.ts";
import { RestoredKeys } from "./restored-keys.ts";

/** The partly undone transactions that a report names. */
const EXAMPLES_MAX = 100;
const NO_REPLY = new Uint8Array(0);

/** A keyspace that is being restored. Only in a dry run can it be missing from the cluster. */
export interface RestoredPair {
  readonly sides: KeyspaceSides;
  readonly into: TargetKeyspace | undefined;
}

/** An existing keyspace, with packed pages of the IDs that were stored since the backup. */
interface Affected {
  readonly into: TargetKeyspace;
  readonly keys: RestoredKeys;
  readonly commands: Uint8Array[];
}

/** A transaction that the backup lacks, with the keys of its record. */
type LaterTransaction = readonly [
  id: Key,
  written: readonly RecordedKey[],
  read: readonly RecordedKey[],
];

/** A transaction of the backup, with the written keys that are not restored. */
interface SavedRecord {
  readonly id: Key;
  readonly bytes: Uint8Array;
  readonly left: readonly RecordedKey[];
}

/** Whether the restore has undone the writes to a key. */
type IsUndone = (keys: RestoredKeys, key: Key) => boolean;

const IS_MISSING: IsUndone = (keys, key) => keys.isMissing(key);
const IS_RESTORED: IsUndone = (keys, key) => keys.isRestored(key);

/**
 * `plan` collects the later IDs before the first key is written, so that no write which follows the
 * restore of its key loses its ID. Those of keys that a plain restore finds missing go in `begin`,
 * since a repeat could not tell them. All others go in `finish`, so that a restore which is abandoned
 * forgets no write that is in place.
 */
export class IdRestore {
  private readonly counts = { saved: 0, forgotten: 0, partlyUndone: 0 };
  private readonly examples: NonNullable<RestoredIds["examples"]>[number][] = [];
  /** The numbers of the cluster's keyspaces. */
  private numbers: ReadonlyMap<string, number | undefined> = new Map();
  private readonly backup: OpenedBackup;
  private readonly target: RestoreTarget;
  private readonly options: RestoreOptions;
  private readonly pairs: readonly RestoredPair[];
  private readonly affected = new Map<string, Affected>();
  /** The names of those, and of the keyspaces that only a dry run has yet to create. */
  private readonly comparable = new Set<string>();
  /** Encoded pages of `LaterTransaction`s, which take much less memory than decoded ones. */
  private readonly transactions: Uint8Array[] = [];
  /** By keyspace, their keys that an import may have brought back after it was removed. */
  private readonly returned = new Map<string, DigestSet>();
  private transactionIds: Registration | undefined;

  constructor(
    backup: OpenedBackup,
    target: RestoreTarget,
    pairs: readonly RestoredPair[],
    options: RestoreOptions,
  ) {
    this.backup = backup;
    this.target = target;
    this.pairs = pairs;
    this.options = options;
  }

  /** Changes nothing. */
  async plan({ keyspaces }: ClusterDescription): Promise<void> {
    const { pairs, target, affected } = this;
    for (const { sides, into } of pairs) {
      // Backups of 0.4.0 have no positions, and may lack the IDs of transactions that they hold.
      const { ranges } = sides.saved;
      const isComplete =
        ranges.some((it) => it.position) && ranges.every((it) => it.position ?? it.lost);
      if (isComplete) this.comparable.add(sides.name);
      if (into === undefined || !isComplete) continue;
      const keys = new RestoredKeys(sides, into, target);
      affected.set(into.name, {
        into,
        keys,
        commands: await this.laterCommands(sides.saved, into, keys),
      });
    }
    this.numbers = new Map(keyspaces.map(({ name, number }) => [name, number]));
    this.transactionIds = keyspaces.find(({ name }) => name === TRANSACTION_IDS_KEYSPACE);
    await this.collectTransactions(keyspaces);
    for (const { sides } of pairs) {
      const hasSavedIds =
        (sides.saved.ids ?? sides.saved.hookCalls ?? this.savedTransactions) !== undefined;
      await affected.get(sides.name)?.keys.beforeWriting(hasSavedIds);
    }
  }

  /** Runs right before the first write. Like `finish`, it only counts in a dry run. */
  async begin(): Promise<void> {
    await this.forget(IS_MISSING);
  }

  /** Runs after the last write: forgets the IDs of the other undone writes, then adds the saved ones. */
  async finish(): Promise<void> {
    for (const { keys } of this.affected.values()) await keys.afterWriting();
    await this.forget(IS_RESTORED, IS_MISSING);
    for (const { sides, into } of this.pairs)
      for await (const page of savedIds(sides.saved, (file) => this.backup.chunks(file))) {
        const ids = page.filter((id) => this.hasSavedState([sides.name, keyOf(id)]));
        this.counts.saved += ids.length;
        await this.write(into, ids);
      }
    await this.addSavedTransactions();
  }

  /** Undefined if no ID was concerned. */
  get report(): RestoredIds | undefined {
    const { counts, examples } = this;
    if (Object.values(counts).every((count) => count === 0)) return undefined;
    return { ...counts, ...(examples.length > 0 && { examples }) };
  }

  private notePartial(id: Key, left: readonly RecordedKey[]): void {
    if (left.length === 0 || this.counts.partlyUndone++ >= EXAMPLES_MAX) return;
    this.examples.push({
      id: String(id),
      keyspaces: [...new Set(left.map(([keyspace]) => keyspace))],
    });
  }

  /** Halves the records until the cluster lacks all of a part, or none. */
  private async unknownAmong(records: readonly SavedRecord[]): Promise<readonly SavedRecord[]> {
    const { transactionIds } = this;
    const { length } = records;
    if (length === 0 || transactionIds === undefined) return records;
    const entries = Buffer.concat(records.map(({ bytes }) => bytes));
    const { placed, differing } = await this.target.check(transactionIds, entries, {
      overwrite: true,
    });
    if (placed === differing) return [];
    if (placed - differing === length) return records;
    const first = await this.unknownAmong(records.slice(0, length >> 1));
    return [...first, ...(await this.unknownAmong(records.slice(length >> 1)))];
  }

  private get store(): IdStore {
    return this.target.source.ids as IdStore;
  }

  private get savedTransactions(): BackupKeyspace | undefined {
    return this.backup.view.keyspaces.find(({ name }) => name === TRANSACTION_IDS_KEYSPACE);
  }

  private isSelected([keyspace, key]: RecordedKey): boolean {
    return this.pairs.some(({ sides }) => sides.name === keyspace && sides.isSelected(key));
  }

  private isComparable(it: RecordedKey): boolean {
    return this.comparable.has(it[0]) && this.isSelected(it);
  }

  /** Whether the restore has left a key as the backup has it. */
  hasSavedState(it: RecordedKey): boolean {
    return this.isSelected(it) && this.affected.get(it[0])?.keys.isKept(it[1]) !== true;
  }

  /** Whether a key's keyspace was removed, and another one has taken the name. */
  private hasNamesake([keyspace, , number]: RecordedKey): boolean {
    const current = this.numbers.get(keyspace);
    return current !== undefined && current !== (number ?? current);
  }

  /** Whether a write has gone with its keyspace. An import may have brought it back with its key. */
  private isRemoved(it: RecordedKey): boolean {
    const [keyspace, key] = it;
    if (!this.hasNamesake(it)) return this.numbers.get(keyspace) === undefined;
    return !this.returned.get(keyspace)?.has(digestOfKey({ key }));
  }

  /** A saved record whose restored writes are now in this cluster's keyspaces. */
  private renumbered(entry: EntryImage): Uint8Array {
    const renumber = (it: RecordedKey): RecordedKey =>
      this.hasSavedState(it) ? [it[0], it[1], this.numbers.get(it[0])] : [it[0], it[1]];
    const { written, read, ...rest } = entry.value as TransactionRecord;
    const used = written
      ? { written: written.map(renumber) }
      : read && { read: read.map(renumber) };
    const writer = new Writer();
    writeBackupEntry(writer, { ...entry, value: { ...rest, ...used } });
    return writer.copy();
  }

  private async write(into: Registration | undefined, ids: readonly CommandId[]): Promise<void> {
    this.options.signal?.throwIfAborted();
    if (this.options.dryRun || into === undefined || ids.length === 0) return;
    await this.store.write(into, ids);
  }

  /** Skips the IDs that `wasUndone` has selected before. */
  private async forget(isUndone: IsUndone, wasUndone: IsUndone = () => false): Promise<void> {
    const { affected, counts, target } = this;
    for (const { into, keys, commands } of affected.values())
      for (const page of commands) {
        const ids = unpackIds(page).filter(
          (id) => isUndone(keys, keyOf(id)) && !wasUndone(keys, keyOf(id)),
        );
        counts.forgotten += ids.length;
        await this.write(into, ids);
      }
    const on = (test: IsUndone) => (it: RecordedKey) => {
      const keys = affected.get(it[0])?.keys;
      if (keys !== undefined && test(keys, it[1])) return true;
      return test === IS_RESTORED && this.isComparable(it) && this.isRemoved(it);
    };
    const isAffected = ([, written, read]: LaterTransaction, test: IsUndone) =>
      [...written, ...read].some(on(test));
    const leftOf = ([, written]: LaterTransaction, test: IsUndone) =>
      written.filter((it) => !this.isRemoved(it) && !on(test)(it));
    const isFreed = (it: LaterTransaction, test: IsUndone) =>
      isAffected(it, test) && (this.options.reapply === true || leftOf(it, test).length === 0);
    for (const page of this.transactions) {
      const all = (decodeValue(page) as LaterTransaction[]).filter((it) =>
        isAffected(it, isUndone),
      );
      const undone = all.filter((it) => isFreed(it, isUndone) && !isFreed(it, wasUndone));
      if (isUndone === IS_RESTORED)
        for (const it of all) this.notePartial(it[0], leftOf(it, isUndone));
      counts.forgotten += undone.length;
      if (this.options.dryRun || undone.length === 0) continue;
      // The cluster hashes the keys again.
      const { entries } = tombstones(
        undone.map(([key]) => ({ key, identity: keyIdentity(key), hash: 0, fingerprint: 0 })),
      );
      await target.place(this.owned(this.transactionIds as Registration), entries, {
        overwrite: true,
        exact: true,
      });
    }
  }

  /** Collects the IDs stored since the backup on the selected keys, without their replies. */
  private async laterCommands(
    saved: BackupKeyspace,
    into: TargetKeyspace,
    keys: RestoredKeys,
  ): Promise<Uint8Array[]> {
    const pages: Uint8Array[] = [];
    for (const { start, end, position } of saved.ranges) {
      if (position === undefined) continue;
      for await (const ids of idPages(this.store, into, { start, end, after: position })) {
        this.options.signal?.throwIfAborted();
        const selected = ids.filter((id) => isKnown(id) && keys.consider(keyOf(id)));
        pages.push(packIds(selected.map(([key, name]) => [key, name, NO_REPLY])));
      }
    }
    return pages;
  }

  /** Reads the saved and the current records once for each part of the saved IDs that fits in memory. */
  private async collectTransactions(keyspaces: ClusterDescription["keyspaces"]): Promise<void> {
    const { transactionIds, savedTransactions, affected } = this;
    if (transactionIds === undefined || this.comparable.size === 0) return;
    // Without all saved IDs, a later one cannot be told from them.
    const isOmitted = this.backup.view.omitted?.some(({ name }) => name === transactionIds.name);
    if (isOmitted || savedTransactions?.ranges.some(({ lost }) => lost)) return;
    const consider = (it: RecordedKey) =>
      affected.get(it[0])?.keys.consider(it[1]) ?? this.isComparable(it);
    const imported = keyspaces.filter(({ wasImported }) => wasImported);
    const candidates = new Map(imported.map(({ name }) => [name, new DigestSet()]));
    for (const isInPart of partsFor(savedTransactions?.keys ?? 0)) {
      const saved = new DigestSet();
      for await (const chunk of savedTransactions ? this.backup.chunks(savedTransactions) : [])
        for (const digest of entriesOf(chunk).map(digestOfKey))
          if (isInPart(digest)) saved.add(digest);
      for await (const page of scanEntries(
        this.target.source,
        transactionIds,
        this.options.signal,
      )) {
        const later = page.entries.flatMap((entry): LaterTransaction[] => {
          const digest = digestOfKey(entry);
          if (!isInPart(digest) || saved.has(digest)) return [];
          const { written = [], read = [] } = entry.value as TransactionRecord;
          const used = [...written, ...read];
          if (used.filter(consider).length === 0) return [];
          for (const [name, key] of used.filter((it) => this.hasNamesake(it)))
            candidates.get(name)?.add(digestOfKey({ key }));
          return [[entry.key as Key, written, read]];
        });
        if (later.length > 0) this.transactions.push(encodeValue(later));
      }
    }
    for (const [name, keys] of candidates) if (keys.size > 0) await this.findReturned(name, keys);
  }

  private async findReturned(name: string, candidates: DigestSet): Promise<void> {
    const { target, options, numbers } = this;
    const [keyspace, found] = [{ name, number: numbers.get(name) }, new DigestSet()];
    for await (const { entries } of scanEntries(target.source, keyspace, options.signal))
      for (const digest of entries.map(digestOfKey)) if (candidates.has(digest)) found.add(digest);
    this.returned.set(name, found);
  }

  /** Adds the IDs of the saved transactions that used a restored key. */
  private async addSavedTransactions(): Promise<void> {
    const { target, savedTransactions } = this;
    const { as, keyspaces, dryRun, signal } = this.options;
    // The writes in a copy say nothing about the original.
    if (savedTransactions === undefined || as !== undefined) return;
    const takesAll = keyspaces?.includes(TRANSACTION_IDS_KEYSPACE) === true;
    let into: Registration | undefined;
    for await (const chunk of this.backup.chunks(savedTransactions)) {
      signal?.throwIfAborted();
      const records = entriesOf(chunk).flatMap((entry): SavedRecord[] => {
        const { written = [], read = [] } = entry.value as TransactionRecord;
        const used = [...written, ...read];
        const isWhole = takesAll || used.length === 0;
        if (!isWhole && !used.some((it) => this.hasSavedState(it))) return [];
        const left = isWhole ? [] : written.filter((it) => !this.hasSavedState(it));
        return [{ id: entry.key as Key, bytes: this.renumbered(entry), left }];
      });
      // If the cluster knows such a transaction, it has its other writes too.
      const halves = new Set(
        await this.unknownAmong(records.filter(({ left }) => left.length > 0)),
      );
      for (const { id, left } of halves) this.notePartial(id, left);
      const selected = this.options.reapply ? records.filter((it) => !halves.has(it)) : records;
      this.counts.saved += selected.length;
      if (dryRun || selected.length === 0) continue;
      into ??= (await target.begin([describeKeyspace(savedTransactions)]))[0] as Registration;
      const entries = Buffer.concat(selected.map(({ bytes }) => bytes));
      await target.place(this.owned(into), entries, { overwrite: true });
    }
  }

  /** Adds the restore's token. Only its claims on keyspaces entitle it to the transactions' IDs. */
  private owned({ name, number }: Registration): Registration {
    const keyspace = this.pairs.find(({ sides }) => !isSavedGroup(sides.name));
    return { name, number, owner: keyspace?.into?.owner };
  }
}

function keyOf([key]: CommandId): Key {
  return readKey(new Reader(key));
}

function entriesOf({ entries }: EntryChunk): EntryImage[] {
  const found: EntryImage[] = [];
  for (const reader = new Reader(entries); reader.at < entries.length;)
    found.push(readEntry(reader));
  return found;
}
