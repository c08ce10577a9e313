/** Entries on their way through the log, and who waits for them. */
import type { EntryWriter } from "./entry-writer.ts";
import type { LiveKey } from "./live-key.ts";
import type { Call } from "./tickets.ts";
import type { Effect } from "./told.ts";

/** A part of an entry that is no line. */
export interface Sent {
  /** The command that it is for, if it is one. */
  readonly call: Call | null;
  write(writer: EntryWriter): void;
  /** The entry with this index was applied, and this came of the part. */
  told(effect: Effect | undefined, index: number): void;
}

/** What was written in one entry. */
export class WrittenEntry {
  readonly number: number;
  readonly parts: readonly (LiveKey | Sent)[];
  /** The place of the first one among its sections. */
  readonly first: number;
  /** In which round of the node's crowd it was written. */
  readonly round: number;
  readonly bytes: number;
  readonly since: number = performance.now();
  /** To be called once all that it brought has been told of. */
  onTold: (() => void) | null = null;

  constructor(
    number: number,
    parts: readonly (LiveKey | Sent)[],
    first: number,
    round: number,
    bytes: number,
  ) {
    this.bytes = bytes;
    this.round = round;
    this.number = number;
    this.parts = parts;
    this.first = first;
  }
}

const NOTHING = new WrittenEntry(0, [], 0, -1, 0);

/** See the head of this file. */
export class Written {
  // Not a Map: each table that it has outworn points to the next one, and has V8 move all that was in any of them
  // among the old objects.
  private readonly entries: WrittenEntry[] = [];
  private last = 0;
  /** Of so many the engine has told what came of them, also of those that were forgotten. */
  private answered = 0;
  /** Of all that there ever were. */
  bytes = 0;
  /** How long they have lately been on their way. It grows by a millisecond at most with each: one that is slow says little. */
  commitMs = 0;

  /** How many there are. */
  get size(): number {
    return this.entries.length;
  }

  /** What was written in them. */
  get parts(): (LiveKey | Sent)[] {
    return this.entries.flatMap(({ parts }) => parts);
  }

  /** Is there one of which the engine has not told yet, forgotten or not? */
  get hasUnanswered(): boolean {
    return this.answered < this.last;
  }

  /** Is one of this number on its way, as far as is known here? */
  has(number: number): boolean {
    return this.placeOf(number) >= 0;
  }

  /** Adds one, and returns its number. */
  add(parts: readonly (LiveKey | Sent)[], first: number, round: number, bytes: number): number {
    this.bytes += bytes;
    this.entries.push(new WrittenEntry(++this.last, parts, first, round, bytes));
    return this.last;
  }

  /** It was applied: what was written in it. */
  take(number: number): WrittenEntry {
    this.answered++;
    const at = this.placeOf(number);
    if (at < 0) return NOTHING;
    const entry = (at === 0 ? this.entries.shift() : this.entries.splice(at, 1)[0]) as WrittenEntry;
    this.commitMs = Math.min(performance.now() - entry.since, this.commitMs + 1);
    return entry;
  }

  /** One was not applied, or nobody knows. */
  notTaken(): void {
    this.answered++;
  }

  /** Has `callback` called once the last one was applied; `false`: that was before. */
  await(callback: () => void): boolean {
    const entry = this.entries.at(-1);
    if (entry?.number !== this.last) return false;
    const { onTold: before } = entry;
    entry.onTold = () => {
      before?.();
      callback();
    };
    return true;
  }

  /** Forgets all, and returns them. */
  clear(): WrittenEntry[] {
    return this.entries.splice(0);
  }

  private placeOf(number: number): number {
    return this.entries.findIndex((entry) => entry.number === number);
  }
}
