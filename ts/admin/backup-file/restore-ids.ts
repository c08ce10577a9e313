/**
 * Makes idempotency keys agree with the restored data: an ID is known if, and only if, its write is
 * in place. Where that cannot be told it stays known, since applying a write twice is the worse error.
 */

import { type KeyIdentity, keyIdentity, Reader, readKey } from "../../base/codec/index.ts";
import type { Key } from "../../base/codec/key.ts";
import { RaftKVError } from "../../base/errors.ts";
import { type CommandId, packIds, unpackIds } from "../../shard/protocol/command-id.ts";
import { type EntryImage, readEntry } from "../../shard/protocol/entry-codec.ts";
import {
  TRANSACTION_IDS_KEYSPACE,
  type TransactionRecord,
} from "../../shard/protocol/transaction-record.ts";
import { type IdStore, idPages } from "./id-store.ts";
import type { KeyspaceSides } from "./keyspace-sides.ts";
import type { OpenedBackup } from "./open.ts";
import {
  describeKeyspace,
  type EntryChunk,
  type Registration,
  type RestoreTarget,
  type TargetKeyspace,
} from "./ports.ts";
import { tombstones } from "./prune.ts";
import { isKnown, savedIds } from "./saved-ids.ts";
import { scanEntries } from "./scan.ts";
import type { RestoredIds, RestoreOptions } from "./types.ts";

/** Transaction IDs that one request deletes. */
const DELETED_IDS_MAX = 1_000;
const NO_REPLY = new Uint8Array(0);

/** A keyspace that is being restored. Only in a dry run can it be missing from the cluster. */
export interface RestoredPair {
  readonly sides: KeyspaceSides;
  readonly into: TargetKeyspace | undefined;
}

/** A transaction that the backup lacks, and that wrote to a restored keyspace. */
interface LaterTransaction {
  readonly id: Pick<EntryImage, "key" | "identity" | "hash" | "fingerprint">;
  readonly written: readonly (readonly [keyspace: string, key: Key])[];
}

/**
 * `plan` decides what to forget before the first key is written, so that no write which follows the
 * restore of its key loses its ID. `apply` runs after the last, so that a restore which is abandoned
 * forgets nothing.
 */
export class IdRestore {
  readonly counts: { -readonly [Field in keyof RestoredIds]: number } = {
    saved: 0,
    forgotten: 0,
    partlyUndone: 0,
  };
  private readonly backup: OpenedBackup;
  private readonly target: RestoreTarget;
  private readonly options: RestoreOptions;
  private readonly pairs: readonly RestoredPair[];
  /** Encoded pages of IDs to forget, which take much less memory than decoded ones. */
  private readonly undoneCommands = new Map<TargetKeyspace, Uint8Array[]>();
  private undoneTransactions: LaterTransaction[] = [];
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

  /** Changes nothing. @throws `UPGRADE_REQUIRED` */
  async plan(): Promise<void> {
    const { servesIds, keyspaces } = await this.target.source.describe();
    if (servesIds !== true) {
      // A cluster with a member of 0.4.0 stores IDs without their keys or versions.
      if (this.pairs.every(({ sides }) => sides.saved.ids === undefined)) return;
      const message =
        "the backup's idempotency keys cannot be restored while some nodes run an older raft-kv. Upgrade them first";
      throw new RaftKVError("UPGRADE_REQUIRED", message, { outcome: "not applied" });
    }
    this.transactionIds = keyspaces.find(({ name }) => name === TRANSACTION_IDS_KEYSPACE);
    const transactions = await this.laterTransactions();
    const undone = new Map<string, Set<KeyIdentity>>();
    for (const { sides, into } of this.pairs) {
      if (into === undefined) continue;
      const keys = new Set<KeyIdentity>();
      const consider = (key: Key) => sides.isSelected(key) && keys.add(keyIdentity(key));
      for (const { written } of transactions)
        for (const [keyspace, key] of written) if (keyspace === into.name) consider(key);
      const pages = await this.laterCommands(sides, into, consider);
      const restored = await restoredAmong(keys, sides, into);
      undone.set(into.name, restored);
      const select = (entries: Uint8Array) => {
        const ids = unpackIds(entries).filter((id) => restored.has(keyIdentity(keyOf(id))));
        this.counts.forgotten += ids.length;
        return ids.length === 0 ? [] : [packIds(ids)];
      };
      this.undoneCommands.set(into, pages.flatMap(select));
    }
    const isUndone = ([keyspace, key]: readonly [string, Key]) =>
      undone.get(keyspace)?.has(keyIdentity(key)) === true;
    const affected = transactions.filter(({ written }) => written.some(isUndone));
    this.undoneTransactions = affected.filter(({ written }) => written.every(isUndone));
    this.counts.forgotten += this.undoneTransactions.length;
    this.counts.partlyUndone = affected.length - this.undoneTransactions.length;
  }

  /** Forgets the IDs of undone writes, then adds the saved ones. A dry run only counts. */
  async apply(): Promise<void> {
    const { target, transactionIds, undoneTransactions } = this;
    const { dryRun, signal } = this.options;
    const write = async (into: Registration | undefined, ids: readonly CommandId[]) => {
      signal?.throwIfAborted();
      if (dryRun || into === undefined || ids.length === 0) return;
      await this.store.write({ name: into.name, number: into.number }, ids);
    };
    for (const [into, pages] of this.undoneCommands)
      for (const page of pages) await write(into, unpackIds(page));
    for (const { sides, into } of this.pairs)
      for await (const page of savedIds(sides.saved, (file) => this.backup.chunks(file))) {
        const ids = page.filter((id) => sides.isSelected(keyOf(id)));
        this.counts.saved += ids.length;
        await write(into, ids);
      }
    for (let at = 0; !dryRun && at < undoneTransactions.length; at += DELETED_IDS_MAX) {
      const { entries } = tombstones(
        undoneTransactions.slice(at, at + DELETED_IDS_MAX).map(({ id }) => id),
      );
      await target.place(transactionIds as Registration, entries, { overwrite: true, exact: true });
    }
    await this.addSavedTransactions();
  }

  private get store(): IdStore {
    return this.target.source.ids as IdStore;
  }

  private get savedTransactions() {
    return this.backup.view.keyspaces.find(({ name }) => name === TRANSACTION_IDS_KEYSPACE);
  }

  /** Collects the IDs stored since the backup, without their replies, if `consider` accepts their keys. */
  private async laterCommands(
    { saved }: KeyspaceSides,
    into: TargetKeyspace,
    consider: (key: Key) => unknown,
  ): Promise<Uint8Array[]> {
    const pages: Uint8Array[] = [];
    for (const { start, end, position } of saved.ranges) {
      if (position === undefined) continue;
      for await (const ids of idPages(this.store, into, { start, end, after: position })) {
        this.options.signal?.throwIfAborted();
        const selected = ids.filter((id) => isKnown(id) && consider(keyOf(id)));
        pages.push(packIds(selected.map(([key, name]) => [key, name, NO_REPLY])));
      }
    }
    return pages;
  }

  private async laterTransactions(): Promise<LaterTransaction[]> {
    const { transactionIds, savedTransactions } = this;
    // Backups of 0.4.0 have no positions, and may lack the IDs of transactions that they hold.
    const complete = this.pairs.filter(({ sides }) =>
      sides.saved.ranges.every((it) => it.position),
    );
    const names = new Set(complete.map(({ into }) => into?.name));
    if (transactionIds === undefined || names.size === 0) return [];
    if (savedTransactions?.ranges.some(({ lost }) => lost)) return [];
    const saved = new Set<KeyIdentity>();
    for await (const chunk of savedTransactions ? this.backup.chunks(savedTransactions) : [])
      for (const [{ identity }] of entriesOf(chunk)) saved.add(identity);
    const later: LaterTransaction[] = [];
    for await (const page of scanEntries(this.target.source, transactionIds, this.options.signal))
      for (const { key, identity, hash, fingerprint, value } of page.entries) {
        const { written = [] } = value as TransactionRecord;
        if (saved.has(identity) || !written.some(([keyspace]) => names.has(keyspace))) continue;
        later.push({ id: { key, identity, hash, fingerprint }, written });
      }
    return later;
  }

  /** Adds the IDs of the saved transactions that wrote to a restored key. */
  private async addSavedTransactions(): Promise<void> {
    const { target, savedTransactions, pairs } = this;
    const { as, keyspaces, dryRun, signal } = this.options;
    // The writes in a copy say nothing about the original.
    if (savedTransactions === undefined || as !== undefined) return;
    const takesAll = keyspaces?.includes(TRANSACTION_IDS_KEYSPACE) === true;
    const isRestored = ([keyspace, key]: readonly [string, Key]) =>
      pairs.some(({ sides }) => sides.name === keyspace && sides.isSelected(key));
    let into: Registration | undefined;
    for await (const chunk of this.backup.chunks(savedTransactions)) {
      signal?.throwIfAborted();
      const selected = entriesOf(chunk).filter(([{ value }]) => {
        const { written = [] } = value as TransactionRecord;
        return takesAll || written.length === 0 || written.some(isRestored);
      });
      this.counts.saved += selected.length;
      if (dryRun || selected.length === 0) continue;
      into ??= (await target.begin([describeKeyspace(savedTransactions)]))[0] as Registration;
      const entries = Buffer.concat(selected.map(([, bytes]) => bytes));
      await target.place(into, entries, { overwrite: false, keepExisting: true });
    }
  }
}

/** Those of the selected keys that the restore returns to their saved state. */
async function restoredAmong(
  keys: Set<KeyIdentity>,
  sides: KeyspaceSides,
  into: TargetKeyspace,
): Promise<Set<KeyIdentity>> {
  const { exact, overwrite } = sides.options;
  // A queue that is overwritten also discards the jobs that the backup lacks.
  if (keys.size === 0 || exact || (overwrite && into.needsMarks)) return keys;
  const restored = new Set<KeyIdentity>();
  for await (const entries of sides.savedEntries())
    for (const { identity } of entries) if (keys.has(identity)) restored.add(identity);
  if (overwrite || restored.size === 0) return restored;
  // Without `overwrite`, only missing keys are written.
  for await (const entries of sides.currentEntries(into))
    for (const { identity } of entries) restored.delete(identity);
  return restored;
}

function keyOf([key]: CommandId): Key {
  return readKey(new Reader(key));
}

function entriesOf({ entries }: EntryChunk): [EntryImage, Uint8Array][] {
  const found: [EntryImage, Uint8Array][] = [];
  for (const reader = new Reader(entries); reader.at < entries.length; ) {
    const from = reader.at;
    found.push([readEntry(reader), entries.subarray(from, reader.at)]);
  }
  return found;
}
