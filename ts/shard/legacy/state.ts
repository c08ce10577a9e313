/** The replicated state of a legacy shard. */
import type { RetainedResults } from "../../replica/machine/machine.ts";
import {
  type KeyIdentity,
  type KeyIndex,
  link,
  type Shard,
  ShardEntry,
  unlink,
} from "../protocol/entry.ts";
import type { EntryImage } from "../protocol/entry-codec.ts";
import type { HashRange } from "../protocol/status.ts";
import { DroppedEntries } from "./dropped-entries.ts";
import { HashTrie } from "./hash-trie.ts";
import { ParkedCommands } from "./parked-commands.ts";
import type { Copying, EndedTransfer, Receiving, ShardStatus } from "./status.ts";

/** An open point-in-time view; implemented by `StateView`. */
export interface OpenView {
  readonly number: number;
  /** Captures an entry's current state. */
  take(entry: ShardEntry): void;
  /** Receives entries that were cut from the table and no longer change. */
  keep(cut: HashTrie): void;
}

/**
 * All entry changes go through this class, which keeps the statistics, key index, transfer change
 * log and open views consistent with the table.
 */
export class ShardState {
  readonly keyspace: string;
  readonly group: number;
  readonly index: KeyIndex;
  readonly retained: RetainedResults;
  readonly garbage: DroppedEntries;
  readonly parking = new ParkedCommands();
  table = new HashTrie();
  status: ShardStatus;
  ended: EndedTransfer | null = null;
  /** The owned range; empty when nothing is owned. */
  start = 0;
  end = 0;
  /** Change counter. Opening a range advances it to the sender's, so versions never decrease. */
  clock = 0;
  /** Keys of the owned range, and the sum of their sizes. */
  keys = 0;
  size = 0;
  /** Load counted on this node since it was last taken; not replicated. */
  load = 0;
  /** Number of the latest view. */
  epoch = 0;
  /** Open views, oldest first. */
  private views: readonly OpenView[] = [];
  /** Equals `status` while copying. Cached because every command checks it. */
  copying: Copying | null = null;
  private readonly owner: Shard;

  constructor(
    owner: Shard,
    keyspace: string,
    group: number,
    index: KeyIndex,
    range: HashRange | null,
    retained: RetainedResults,
  ) {
    this.owner = owner;
    this.keyspace = keyspace;
    this.group = group;
    this.index = index;
    this.retained = retained;
    this.garbage = new DroppedEntries(index);
    this.status = range === null ? { type: "uninitialised" } : { type: "serving" };
    if (range !== null) this.own(range.start, range.end);
  }

  /** Sets the owned range. */
  own(start: number, end: number): void {
    this.start = start;
    this.end = end;
  }

  setStatus(status: ShardStatus): void {
    this.status = status;
    this.copying = status.type === "copying" ? status : null;
  }

  /**
   * Finds the entry or tombstone of an owned key. The index is faster than the table, and a hit
   * cannot be stale, because dropped entries are cleared before a range is received.
   */
  find(hash: number, fingerprint: number, identity: KeyIdentity): ShardEntry | undefined {
    const first = this.index.get(identity);
    if (first !== undefined && first.shard === this.owner) return first;
    return this.table.find(hash, fingerprint, identity);
  }

  /** Creates an owned entry of a key that the table does not have. */
  create(
    key: unknown,
    identity: KeyIdentity,
    hash: number,
    fingerprint: number,
    value: unknown,
    size: number,
  ): void {
    const entry = new ShardEntry(this.owner, key, identity, hash, fingerprint, this.epoch);
    this.table.insert(entry);
    this.update(entry, value, size);
  }

  /** Sets the value of an owned entry or tombstone. */
  update(entry: ShardEntry, value: unknown, size: number): void {
    const copying = this.copyingOf(entry.hash);
    const before = entry.version;
    const existed = entry.value !== undefined;
    if (copying !== null && existed) copying.tally.remove(entry);
    this.size += size - entry.size;
    entry.value = value;
    entry.size = size;
    entry.version = ++this.clock;
    if (!existed) {
      this.keys++;
      link(this.index, entry);
    }
    if (copying === null) return;
    // An entry with a version but no value was a tombstone.
    if (!existed && before > 0) copying.changes.tombstoneCount--;
    copying.tally.add(entry);
    copying.changes.record(entry, before);
  }

  /** Removes an owned entry that has a value; a range in transfer keeps a tombstone of it. */
  remove(entry: ShardEntry): void {
    const copying = this.copyingOf(entry.hash);
    if (copying !== null) copying.tally.remove(entry);
    this.keys--;
    this.size = this.keys === 0 ? 0 : this.size - entry.size;
    unlink(this.index, entry);
    this.clock++;
    if (copying === null) {
      this.table.remove(entry);
      return;
    }
    const before = entry.version;
    entry.value = undefined;
    entry.size = 0;
    entry.version = this.clock;
    copying.changes.tombstoneCount++;
    copying.changes.record(entry, before);
  }

  /** Buffers a received entry, unless the same or a later version is present. */
  buffer(image: EntryImage, receiving: Receiving): void {
    const { hash, fingerprint, identity, version, value, size } = image;
    const present = this.table.find(hash, fingerprint, identity);
    if (present !== undefined && present.version >= version) return;
    if (present !== undefined) this.beforeChange(present);
    const entry = present ?? this.entryOf(image);
    const existed = entry.value !== undefined;
    if (existed) receiving.tally.remove(entry);
    entry.value = value;
    entry.size = size;
    entry.version = version;
    if (present === undefined) this.table.insert(entry);
    if (value !== undefined) receiving.tally.add(entry);
    else receiving.tombstones.add(entry);
    if (!existed && value !== undefined) link(this.index, entry);
    else if (existed && value === undefined) unlink(this.index, entry);
  }

  /** Creates a buffer entry. It shares its key with the sender's entry if that is local. */
  private entryOf(image: EntryImage): ShardEntry {
    const { key, identity } = this.index.get(image.identity) ?? image;
    return new ShardEntry(this.owner, key, identity, image.hash, image.fingerprint, this.epoch);
  }

  /** Inserts an entry from a snapshot, regardless of ownership. */
  restoreEntry(image: EntryImage): ShardEntry {
    const { hash, fingerprint, identity, version, value, size, key } = image;
    const entry = new ShardEntry(this.owner, key, identity, hash, fingerprint, this.epoch);
    entry.value = value;
    entry.size = size;
    entry.version = version;
    this.table.insert(entry);
    if (value !== undefined) link(this.index, entry);
    return entry;
  }

  /** Removes a tombstone, unless the key has been recreated. */
  removeTombstone(entry: ShardEntry): void {
    if (entry.value !== undefined) return;
    this.beforeChange(entry);
    this.table.remove(entry);
  }

  /** Drops a range's entries. They leave the key index incrementally. */
  drop(start: number, end: number): void {
    const cut = this.table.cut(start, end);
    for (const view of this.views) view.keep(cut);
    this.garbage.add(cut);
  }

  /** Must be called before an entry changes or leaves the table. */
  beforeChange(entry: ShardEntry): void {
    if (this.views.length > 0 && entry.epoch !== this.epoch) this.captureInViews(entry, this.epoch);
  }

  /** Passes an entry to each view up to `number` that has not captured it yet. */
  captureInViews(entry: ShardEntry, number: number): void {
    const { epoch } = entry;
    entry.epoch = number;
    for (const view of this.views) {
      if (view.number > epoch && view.number <= number) view.take(entry);
    }
  }

  /** Registers a view and returns its number. */
  beginView(view: OpenView): number {
    this.views = [...this.views, view];
    return ++this.epoch;
  }

  endView(view: OpenView): void {
    this.views = this.views.filter((other) => other !== view);
  }

  private copyingOf(hash: number): Copying | null {
    const { copying } = this;
    return copying !== null && hash >= copying.start && hash < copying.end ? copying : null;
  }
}
