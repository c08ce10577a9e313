/** The presence module and its stored state. Field names are part of the data format. */
import { CHUNKED_MAP_ENTRIES_MIN } from "../../base/limits.ts";
import type { CommandContext, ValuePerKey } from "../../node/core-api.ts";

/** One version of a visit's data. Each update creates a new record. */
export interface VisitRecord {
  /** Unique within the sender. */
  readonly number: number;
  readonly member: string;
  readonly data: object;
  /** Milliseconds since the record was created. */
  readonly age?: number;
}

/** All visits of one sender to a room. An empty list removes the sender. */
export interface Heartbeat {
  /** The sender's id. A process has one sender for each few members of a room. */
  readonly process: string;
  /** The lease duration in milliseconds. */
  readonly lease: number;
  /** The visits, oldest record first. */
  readonly statements: readonly VisitRecord[];
}

/** A visit record with its creation time. A member's latest record wins. */
interface StoredVisit extends Omit<VisitRecord, "age"> {
  readonly at: number;
  /** Orders the records of one millisecond. */
  readonly order?: number;
}

/** A sender's lease expiry (`until`) and visits (`heard`). */
interface Sender {
  readonly until: number;
  readonly heard: readonly StoredVisit[];
  /** Only in the `SUMMARY` entry: the last `order` given to a record. */
  readonly order?: number;
  /** Only in the `SUMMARY` entry: a time before which no lease expires. */
  readonly silent?: number;
}

/** The senders by id. */
export type Room = Map<string, Sender>;

/** Member data by member id. */
export type Members = ReadonlyMap<string, object>;

/** The entry that describes the whole room. It looks like a sender without visits. */
const SUMMARY = "";

/**
 * The presence module. A query returns the room's members.
 *
 * Every heartbeat lists all visits of its sender. The next one therefore repairs a lost, late or
 * repeated heartbeat. It writes no other sender's entry, so its cost is bounded in any room.
 *
 * An alarm removes silent senders. A value with an alarm is not chunked, so in a large room the
 * heartbeats remove them instead, and a TTL deletes the room when all senders are silent.
 */
export const presenceModule: ValuePerKey<Room, string, Heartbeat, null, null, Members> = {
  kind: "presence",
  builtInVersion: 1,
  command(before, size, _name, { process, lease, statements }, context) {
    const room: Room = before ?? new Map();
    const summary = room.get(SUMMARY);
    const known = new Map(room.get(process)?.heard.map((heard) => [heard.number, heard]));
    const until = context.now + lease;
    let order = summary?.order ?? 0;
    // A delayed heartbeat makes its records look newer, so keep times monotonic per sender.
    let at = Number.NEGATIVE_INFINITY;
    const heard = statements.map(({ age = 0, ...each }) => {
      const former = known.get(each.number);
      at = Math.max(at, former?.at ?? context.now - age);
      return former ?? { ...each, at, order: ++order };
    });
    const silent = Math.min(summary?.silent ?? until, context.alarms?.silent ?? until, until);
    room.set(SUMMARY, { until: Math.max(summary?.until ?? 0, until), heard: [], order, silent });
    if (heard.length === 0) room.delete(process);
    else room.set(process, { until, heard });
    const hasTtl = context.endsAt !== undefined;
    const isDue = hasTtl && silent <= context.now;
    const visits = isDue ? removeSilent(room, context.now) : size + heard.length - known.size;
    return storeRoom(room, visits, true, context);
  },
  alarm: (room, _size, _name, _alarm, context) =>
    storeRoom(room, removeSilent(room, context.now), false, context),
  query: (room, _size, _name, _query, { now }) => [membersOf(room, now), 1],
  // Current presence is more accurate than a backup.
  resolveRestoreConflict: () => "current",
};

/** Returns the members whose lease lasts past `now`. One with several visits has the latest data. */
export function membersOf(room: Room, now = Number.NEGATIVE_INFINITY): Members {
  const latest = new Map<string, StoredVisit>();
  for (const { until, heard } of room.values()) {
    if (until <= now) continue;
    for (const each of heard) {
      const other = latest.get(each.member);
      if (other === undefined || !isOlder(each, other)) latest.set(each.member, each);
    }
  }
  return new Map(Array.from(latest, ([member, { data }]) => [member, data]));
}

function isOlder(a: StoredVisit, b: StoredVisit): boolean {
  return a.at === b.at ? (a.order ?? 0) < (b.order ?? 0) : a.at < b.at;
}

/** Removes the senders whose lease has expired. Returns the number of remaining visits. */
function removeSilent(room: Room, now: number): number {
  const summary = { until: 0, heard: [], order: room.get(SUMMARY)?.order ?? 0, silent: Infinity };
  let visits = 0;
  for (const [process, { until, heard }] of room) {
    if (process === SUMMARY) continue;
    if (until <= now) {
      room.delete(process);
      continue;
    }
    visits += heard.length;
    summary.silent = Math.min(summary.silent, until);
    summary.until = Math.max(summary.until, until);
  }
  room.set(SUMMARY, summary);
  return visits;
}

/** Returns a command's outcome, and sets the room's alarm or TTL. */
function storeRoom(
  room: Room,
  visits: number,
  mayUseTtl: boolean,
  context: CommandContext,
): [result: null, load: number, next: Room | undefined, size: number] {
  if (room.size === 1) return [null, 1, undefined, 0];
  const { until, silent = until } = room.get(SUMMARY) as Sender;
  const isLarge = mayUseTtl && room.size >= CHUNKED_MAP_ENTRIES_MIN;
  context.alarms = isLarge ? undefined : { silent };
  context.endsAt = isLarge ? until : undefined;
  return [null, 1, room, visits];
}
