/** The adjustable clock of a test cluster. */
import { RaftKVError } from "../../../base/errors.ts";
import { announceClockJump } from "../../../base/flow/clock-jumps.ts";
import { describeInput } from "../../../base/validation.ts";
import type { TestableEngine } from "../../../replica/addon/engine.ts";
import { readLong, toEventBuffer } from "../../../replica/addon/event-buffer.ts";
import { ENTRY, EVENT, EVENT_TYPE, RUN } from "../../../replica/addon/frames.ts";
import type { ReadLease } from "../../../replica/addon/read-lease.ts";

/** The start of the year 10000, from which ISO dates have a different format. */
const TIME_MS_END = Date.UTC(10_000, 0);
/** The number of words between an "entry" event's header and its payload. */
const ENTRY_WORDS = 4;
/** Captured at load time: log entries carry the real time even if a test fakes `Date`. */
const systemTime = Date.now;

/** Entries from log position `from` on are shifted by `ahead` milliseconds. */
interface OffsetChange {
  readonly from: number;
  readonly ahead: number;
}

/** The offsets assigned to a group's entries. */
interface GroupOffsets {
  /** The last log position delivered to any replica. */
  last: number;
  readonly moves: OffsetChange[];
}

/**
 * The system clock plus an offset that tests can advance.
 *
 * It rewrites entry timestamps between each engine and its JS runtime. Raft leases, elections and
 * timers are unaffected. The first replica to apply an entry fixes its offset, so all replicas and
 * replays see the same time.
 */
export class TestClock {
  /** The offset from the system clock, in milliseconds. */
  private ahead = 0;
  private readonly groups = new Map<number, GroupOffsets>();
  private readonly engines = new Set<TestableEngine>();

  /** Unix time in milliseconds. */
  get now(): number {
    return systemTime() + this.ahead;
  }

  /** Advances the clock. @throws `INVALID_ARGUMENT` */
  advance(milliseconds: number): void {
    const { now } = this;
    if (!Number.isInteger(milliseconds) || milliseconds < 0 || now + milliseconds >= TIME_MS_END) {
      const allowed =
        "a non-negative whole number of milliseconds that keeps the clock before the year 10000";
      const message = `advanceTime takes ${allowed}, not ${describeInput(milliseconds)}`;
      throw new RaftKVError("INVALID_ARGUMENT", message);
    }
    this.ahead += milliseconds;
    for (const engine of this.engines) {
      try {
        engine.setClockOffset(this.ahead);
      } catch {
        // Its node has stopped.
        this.engines.delete(engine);
      }
    }
    announceClockJump();
  }

  /** Patches an engine to use this clock. Events that it pushes must also go through `restamp`. */
  attach(engine: TestableEngine): TestableEngine {
    const [drain, groupTime, resumeTimeFrom, hostReady] = [
      engine.drain.bind(engine),
      engine.groupTime.bind(engine),
      engine.resumeTimeFrom.bind(engine),
      engine.hostReady.bind(engine),
    ];
    const readLease = engine.readLease.bind(engine);
    const requestClientLease = engine.requestClientLease.bind(engine);
    this.engines.add(engine);
    engine.setClockOffset(this.ahead);
    return Object.assign(engine, {
      readLease: (group: number) => this.withHorizon(readLease(group)),
      requestClientLease: (...request: Parameters<typeof requestClientLease>) =>
        this.withHorizon(requestClientLease(...request)),
      timeOfDay: () => this.now,
      // A new leader continues from the last entry's time, which has been shifted.
      groupTime: (group: number) => Math.max(groupTime(group), this.now),
      resumeTimeFrom: (group: number, time: number) =>
        resumeTimeFrom(group, Math.max(0, time - this.ahead)),
      hostReady: (group: number, term: number, time: number) =>
        hostReady(group, term, Math.max(0, time - this.ahead)),
      drain: (bytesMax: number) => {
        const events = drain(bytesMax);
        return events === null ? null : this.restamp(events);
      },
    });
  }

  /** Shards follow this clock at once, even past the horizon that a read lease has promised. */
  private withHorizon(lease: ReadLease | null): ReadLease | null {
    if (lease === null) return null;
    const promised = () => Reflect.get(Object.getPrototypeOf(lease), "horizon", lease) as number;
    const get = () => Math.max(promised(), this.now);
    return Object.defineProperty(lease, "horizon", { get, configurable: true });
  }

  /** Rewrites the timestamps of engine events in place. */
  restamp<Bytes extends Uint8Array>(events: Bytes): Bytes {
    const { words, floats } = toEventBuffer(events);
    for (let at = 0; at < words.length; at += (words[at + EVENT.length] as number) >> 2) {
      const type = words[at + EVENT.type];
      const rest = at + EVENT.rest;
      if (type === EVENT_TYPE.entry) {
        const position = readLong(words, rest + 2) * 2 ** 32 + readLong(words, rest);
        const time = (rest + ENTRY_WORDS + ENTRY.now) * 4;
        const ahead = this.offsetAt(words[at + EVENT.group] as number, position);
        floats.setFloat64(time, floats.getFloat64(time, true) + ahead, true);
      } else if (type === EVENT_TYPE.run) {
        // The results of these commands are logged with the time that the commands saw.
        const time = (rest + RUN.entry + ENTRY.now) * 4;
        floats.setFloat64(time, Math.max(floats.getFloat64(time, true), this.now), true);
      }
    }
    return events;
  }

  /**
   * Returns an entry's offset. `position` combines its term and index into one increasing number.
   */
  private offsetAt(group: number, position: number): number {
    const offsets = this.groups.getOrInsertComputed(group, () => ({ last: -1, moves: [] }));
    const { moves, last } = offsets;
    if (position <= last) return moves.findLast(({ from }) => from <= position)?.ahead ?? 0;
    offsets.last = position;
    if (this.ahead !== (moves.at(-1)?.ahead ?? 0))
      moves.push({ from: position, ahead: this.ahead });
    return this.ahead;
  }
}
