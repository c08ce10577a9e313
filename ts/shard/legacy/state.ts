/** The replicated state of a legacy shard. */
import type { RetainedResults } from "../../replica/machine/machine.ts";
import type { EntryImage } from "../protocol/entry-codec.ts";
import type { HashRange } from "../protocol/status.ts";
import { type Entry, type HashedKey, HashTrie } from "./hash-trie.ts";
import { ParkedCommands } from "./parked-commands.ts";
import type { Copying, EndedTransfer, Receiving, ShardStatus } from "./status.ts";
import { Tally } from "./tally.ts";

/** An open point-in-time view; implemented by `StateView`. */
export interface OpenView {
  readonly number: number;
  /** Captures an entry's current state. */
  take(entry: Entry): void;
}

/**
 * All entry changes go through this class, which keeps the statistics, the transfer's change
 * log and open views consistent with the table.
 */
export class ShardState {
  readonly keyspace: string;
  readonly group: number;
  readonly retained: RetainedResults;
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
  /** Number of the latest view. */
  epoch = 0;
  /** Open views, oldest first. */
  private views: readonly OpenView[] = [];
  /** Equals `status` while copying. Cached because every command checks it. */
  copying: Copying | null = null;

  constructor(keyspace: string, group: number, range: HashRange | null, retained: RetainedResults) {
    this.keyspace = keyspace;
    this.group = group;
    this.retained = retained;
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

  /** Creates an owned entry of a key that the table does not have. */
  create(key: HashedKey, value: unknown, size: number): void {
    this.update(this.insert(key), value, size);
  }

  /** Inserts an entry without a value. */
  private insert({ key, identity, hash, fingerprint }: HashedKey): Entry {
    const { epoch } = this;
    const entry = {
      key,
      identity,
      hash,
      fingerprint,
      value: undefined,
      size: 0,
      version: 0,
      epoch,
    };
    this.table.insert(entry);
    return entry;
  }

  /** Sets the value of an owned entry or tombstone. */
  update(entry: Entry, value: unknown, size: number): void {
    const copying = this.copyingOf(entry.hash);
    const before = entry.version;
    const existed = entry.value !== undefined;
    this.size += size - entry.size;
    entry.value = value;
    entry.size = size;
    entry.version = ++this.clock;
    if (!existed) this.keys++;
    if (copying === null) return;
    // An entry with a version but no value was a tombstone.
    if (!existed && before > 0) copying.changes.tombstoneCount--;
    copying.changes.record(entry, before);
  }

  /** Removes an owned entry that has a value; a range in transfer keeps a tombstone of it. */
  remove(entry: Entry): void {
    const copying = this.copyingOf(entry.hash);
    this.keys--;
    this.size = this.keys === 0 ? 0 : this.size - entry.size;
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
    const entry = present ?? this.insert(image);
    const existed = entry.value !== undefined;
    if (existed) receiving.tally.remove(entry);
    entry.value = value;
    entry.size = size;
    entry.version = version;
    if (value !== undefined) receiving.tally.add(entry);
    else receiving.tombstones.add(entry);
  }

  /** Inserts an entry from a snapshot, regardless of ownership. */
  restoreEntry(image: EntryImage): void {
    const { value, size, version } = image;
    Object.assign(this.insert(image), { value, size, version });
  }

  /** Removes a tombstone, unless the key has been recreated. */
  removeTombstone(entry: Entry): void {
    if (entry.value !== undefined) return;
    this.beforeChange(entry);
    this.table.remove(entry);
  }

  /** Drops the entries of the range in transfer. */
  drop(start: number, end: number): void {
    // If nothing is owned, those are all entries. Open views go on with the old table.
    if (this.start === this.end) this.table = new HashTrie();
    for (const entry of this.table.within(start, end)) {
      this.beforeChange(entry);
      this.table.remove(entry);
    }
  }

  /** Tallies the entries of a range. */
  tally({ start, end }: HashRange): Tally {
    const tally = new Tally();
    for (const entry of this.table.within(start, end))
      if (entry.value !== undefined) tally.add(entry);
    return tally;
  }

  /** Must be called before an entry changes or leaves the table. */
  beforeChange(entry: Entry): void {
    if (this.views.length > 0 && entry.epoch !== this.epoch) this.captureInViews(entry, this.epoch);
  }

  /** Passes an entry to each view up to `number` that has not captured it yet. */
  captureInViews(entry: Entry, number: number): void {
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
