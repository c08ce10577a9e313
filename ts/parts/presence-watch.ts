/**
 * Who is in a room, for all who watch it in this process: they share one look at its changes.
 *
 * Each compares what it gave last with how things stand, so one that is slow misses what came and went meanwhile,
 * and nothing is kept for it. No map of members is ever changed: so all who gave the same one share it, and
 * what differs from it.
 */
import { isDeepStrictEqual } from "node:util";
import { RaftKVError, type Watch } from "../index.ts";
import { type Members, membersOf, type Room } from "./presence-module.ts";

/** Somebody who is in a room. */
export interface Member<Data extends object> {
  readonly id: string;
  /** Others who watch the room get the same object: leave it as it is. */
  readonly data: Readonly<Data>;
}

/** What happened in a room; `"present"`: was there when the watch began. Who left has the last data. */
export interface PresenceChange<Data extends object> extends Member<Data> {
  readonly type: "present" | "came" | "changed" | "left";
}

/** One who watches. */
export interface Reader {
  readonly signal: AbortSignal | undefined;
  /** Has it ended the watch while that waits? */
  isGone: boolean;
  wake?: () => void;
}

/** Who watches with each signal. It would look through its listeners whenever one comes or goes: so it gets one for all. */
const bySignal = new WeakMap<AbortSignal, Set<() => void>>();

function wakeAborted(this: AbortSignal): void {
  for (const wake of bySignal.get(this) ?? []) wake();
}

/** Calls back when a signal is aborted; returns what takes that back. */
function onAbort(signal: AbortSignal, wake: () => void): () => void {
  const all = bySignal.get(signal) ?? new Set();
  if (all.size === 0) signal.addEventListener("abort", wakeAborted, { once: true });
  bySignal.set(signal, all.add(wake));
  return () => {
    all.delete(wake);
    if (all.size === 0) signal.removeEventListener("abort", wakeAborted);
  };
}

/** See the head of this file. Made by `Presence`. */
export class RoomWatch {
  private readonly readers = new Set<Reader>();
  private readonly end: () => void;
  /** `null` until something was heard of the room. Data that did not change stay the same object. */
  private members: Members | null = null;
  /** What leads to `members` from earlier ones, as far as somebody has asked. */
  private since = new WeakMap<Members, readonly PresenceChange<object>[]>();
  /** Was somebody there when this began? */
  private began = false;
  private failure: unknown;

  /** `end` is called when nobody reads any more, or nothing more comes: who watches then needs another one. */
  constructor(changes: Watch<string, Room>, end: () => void) {
    this.end = end;
    void this.read(changes);
  }

  /** Gives who is there, and then what changes. */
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
          const type = isLate || this.began ? "present" : "came";
          for (const [id, data] of members) yield { type, id, data: data as Data };
        } else {
          const changes: readonly PresenceChange<object>[] =
            this.since.get(last) ?? differences(last, members);
          this.since.set(last, changes);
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
        this.began ||= isPresent;
        this.take(membersOf(after ?? new Map()));
      }
    } catch (error) {
      this.failure = error;
      this.end();
      for (const { wake } of this.readers) wake?.();
    }
  }

  private take(members: Members): void {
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
    this.since = new WeakMap();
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
