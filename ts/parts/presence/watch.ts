/** Streams of changes to a room's members. */
import { isDeepStrictEqual } from "node:util";
import { RaftKVError, type Watch } from "../../node/core-api.ts";
import { type Members, membersOf, type Room } from "./module.ts";

/** A member of a room. */
export interface Member<Data extends object> {
  readonly id: string;
  /** Shared with other watchers of the room. Do not modify it. */
  readonly data: Readonly<Data>;
}

/**
 * A change in a room. `"present"` reports a member who was there when the watch began, and `"came"`
 * one who joined later. `"left"` carries the member's last data.
 */
export interface PresenceChange<Data extends object> extends Member<Data> {
  readonly type: "present" | "came" | "changed" | "left";
}

/** One consumer of a room's changes. */
export interface Reader {
  readonly signal: AbortSignal | undefined;
  /** Whether the consumer has closed its iterator. */
  isGone: boolean;
  wake?: () => void;
}

/** Callbacks by signal. They share one listener, because adding or removing one is O(n). */
const bySignal = new WeakMap<AbortSignal, Set<() => void>>();

function wakeAborted(this: AbortSignal): void {
  for (const wake of bySignal.get(this) ?? []) wake();
}

/** Calls `wake` on abort. Returns a function that unsubscribes. */
function onAbort(signal: AbortSignal, wake: () => void): () => void {
  const all = bySignal.get(signal) ?? new Set();
  if (all.size === 0) signal.addEventListener("abort", wakeAborted, { once: true });
  bySignal.set(signal, all.add(wake));
  return () => {
    all.delete(wake);
    if (all.size === 0) signal.removeEventListener("abort", wakeAborted);
  };
}

/**
 * Shares one keyspace watch among all of this process's readers of a room.
 *
 * Each reader yields the difference between the members it last saw and the current ones. A slow
 * reader skips intermediate states and needs no buffer. Member maps are immutable, so readers at
 * the same state share both the map and the difference.
 */
export class RoomWatch {
  private readonly readers = new Set<Reader>();
  private readonly end: () => void;
  /** `null` until the first event. Unchanged data keeps its object identity. */
  private members: Members | null = null;
  /** Memoized differences from earlier member maps to `members`. */
  private diffs = new WeakMap<Members, readonly PresenceChange<object>[]>();
  /** Whether the room had members when the watch began. */
  private wasOccupied = false;
  private failure: unknown;

  /**
   * `end` is called when the last reader leaves or the watch fails. The instance is then unusable.
   */
  constructor(changes: Watch<string, Room>, end: () => void) {
    this.end = end;
    void this.read(changes);
  }

  /** Yields the current members, then changes. */
  async *changes<Data extends object>(
    reader: Reader,
  ): AsyncGenerator<PresenceChange<Data>, void, undefined> {
    const isLate = this.members !== null;
    let last: Members | null = null;
    this.readers.add(reader);
    const forget = reader.signal && onAbort(reader.signal, () => this.leave(reader));
    try {
      for (;;) {
        if (reader.signal?.aborted)
          throw new RaftKVError("ABORTED", "the caller's signal ended the watch");
        if (this.failure !== undefined) throw this.failure;
        const { members } = this;
        if (members === null || members === last) {
          if (reader.isGone) return;
          await new Promise<void>((resolve) => {
            reader.wake = resolve;
          });
          continue;
        }
        if (last === null) {
          const type = isLate || this.wasOccupied ? "present" : "came";
          for (const [id, data] of members) yield { type, id, data: data as Data };
        } else {
          const changes: readonly PresenceChange<object>[] =
            this.diffs.get(last) ?? differences(last, members);
          this.diffs.set(last, changes);
          for (const { type, id, data } of changes) yield { type, id, data: data as Data };
        }
        last = members;
      }
    } finally {
      forget?.();
      this.leave(reader);
    }
  }

  private leave(reader: Reader): void {
    if (this.readers.delete(reader) && this.readers.size === 0) this.end();
    reader.wake?.();
  }

  private async read(changes: Watch<string, Room>): Promise<void> {
    try {
      for await (const { after, isPresent } of changes) {
        this.wasOccupied ||= isPresent;
        this.update(membersOf(after ?? new Map()));
      }
    } catch (error) {
      this.failure = error;
      this.end();
      for (const { wake } of this.readers) wake?.();
    }
  }

  private update(members: Members): void {
    const before = this.members;
    let isNew = before?.size !== members.size;
    const next = new Map<string, object>();
    for (const [id, data] of members) {
      const known = before?.get(id);
      const isKnown = known !== undefined && isDeepStrictEqual(known, data);
      next.set(id, isKnown ? known : data);
      isNew ||= !isKnown;
    }
    if (!isNew) return;
    this.members = next;
    this.diffs = new WeakMap();
    for (const { wake } of this.readers) wake?.();
  }
}

function differences(before: Members, members: Members): PresenceChange<object>[] {
  const changes: PresenceChange<object>[] = [];
  for (const [id, data] of before) if (!members.has(id)) changes.push({ type: "left", id, data });
  for (const [id, data] of members) {
    const known = before.get(id);
    if (known !== data) changes.push({ type: known === undefined ? "came" : "changed", id, data });
  }
  return changes;
}
