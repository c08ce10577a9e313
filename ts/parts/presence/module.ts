/** The presence module and its stored state. Field names are part of the data format. */
import type { CommandContext, ValuePerKey } from "../../node/core-api.ts";

/** One version of a visit's data. Each update creates a new record. */
export interface VisitRecord {
  /** Unique within the process. */
  readonly number: number;
  readonly member: string;
  readonly data: object;
  /** Milliseconds since the record was created. Older releases omit it. */
  readonly age?: number;
}

/** All visits of one process to a room. An empty list removes the process. */
export interface Heartbeat {
  readonly process: string;
  /** The lease duration in milliseconds. */
  readonly lease: number;
  /** The visits, oldest record first. */
  readonly statements: readonly VisitRecord[];
}

/** A visit record with its creation time. A member's latest record wins. */
interface StoredVisit extends Omit<VisitRecord, "age"> {
  readonly at: number;
}

/** Each process's lease expiry (`until`) and visits (`heard`). */
export type Room = Map<string, { readonly until: number; readonly heard: readonly StoredVisit[] }>;

/** Member data by member id. */
export type Members = ReadonlyMap<string, object>;

/** A tie-breaking increment that is still representable when added to a Unix time. */
const TIE_BREAK_MS: number = 2 ** -10;

/**
 * The presence module. A query returns the room's members.
 *
 * Every heartbeat lists all visits of its process. The next one therefore repairs a lost, late or
 * repeated heartbeat, and one command renews any number of visits.
 */
export const presenceModule: ValuePerKey<Room, string, Heartbeat, null, null, Members> = {
  kind: "presence",
  builtInVersion: 1,
  command(before, _size, _name, { process, lease, statements }, context) {
    const room: Room = before ?? new Map();
    const known = new Map(room.get(process)?.heard.map((heard) => [heard.number, heard]));
    // A delayed heartbeat makes its records look newer, so keep times monotonic per process.
    let at = Number.NEGATIVE_INFINITY;
    let latest: Map<string, StoredVisit> | undefined;
    const heard = statements.map(({ age = 0, ...each }) => {
      const former = known.get(each.number);
      if (former === undefined) latest ??= latestIn(room);
      at = Math.max(at, former?.at ?? breakTie(latest?.get(each.member), context.now - age));
      return former ?? { ...each, at };
    });
    if (heard.length === 0) room.delete(process);
    else room.set(process, { until: context.now + lease, heard });
    return [null, 1, ...storeRoom(room, context)];
  },
  alarm(room, _size, _name, _alarm, context) {
    for (const [process, { until }] of room) if (until <= context.now) room.delete(process);
    return [null, 1, ...storeRoom(room, context)];
  },
  query: (room) => [membersOf(room), 1],
  // Current presence is more accurate than a backup.
  resolveRestoreConflict: () => "current",
};

/** Returns a room's members. A member with several visits gets the most recent data. */
export function membersOf(room: Room): Members {
  return new Map(Array.from(latestIn(room), ([member, { data }]) => [member, data]));
}

/** Orders a record after an earlier one from the same millisecond. */
function breakTie(other: StoredVisit | undefined, at: number): number {
  return other !== undefined && Math.floor(other.at) === at ? other.at + TIE_BREAK_MS : at;
}

function latestIn(room: Room): Map<string, StoredVisit> {
  const latest = new Map<string, StoredVisit>();
  for (const { heard } of room.values()) {
    for (const each of heard) {
      const other = latest.get(each.member);
      if (other === undefined || each.at >= other.at) latest.set(each.member, each);
    }
  }
  return latest;
}

/** Returns the room's next value and size, and sets an alarm for the earliest lease expiry. */
function storeRoom(room: Room, context: CommandContext): [next: Room | undefined, size: number] {
  if (room.size === 0) return [undefined, 0];
  const all = [...room.values()];
  context.alarms = { silent: Math.min(...all.map(({ until }) => until)) };
  return [room, all.reduce((sum, { heard }) => sum + heard.length, 0)];
}
