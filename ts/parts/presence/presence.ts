/** The public presence API. */

import {
  checkArguments,
  checkLease,
  checkOptions,
  checkString,
  invalidOption,
} from "../../base/validation.ts";
import { guardArguments, throws } from "../../calls/argument-guards.ts";
import type { Keyspace } from "../../node/core-api.ts";
import { nextTurn, openPart, type PartOptions } from "../part.ts";
import { copyMemberData } from "./member-data.ts";
import { type Heartbeat, type Members, presenceModule, type Room } from "./module.ts";
import { HeartbeatSender, type PresenceChanges, RoomSenders, type Visit } from "./visit.ts";
import { type Member, type PresenceChange, type Reader, RoomWatch } from "./watch.ts";

export type { Member, PresenceChange, PresenceChanges, Visit };

/** Options of {@link openPresence}. */
export interface PresenceOptions extends PartOptions {
  /**
   * Milliseconds for which members stay present after their process fails. Default: 10,000. A
   * process writes three heartbeats per lease for every eight members that it has in a room. In a
   * room of about 500 or more, watchers can learn of a crash up to a third of a lease late.
   */
  readonly lease?: number;
}

/** Options of {@link Presence.watch}. */
export interface PresenceWatchOptions {
  /** Ends the watch. Leaving the loop also ends it. */
  readonly signal?: AbortSignal | undefined;
}

const LEASE_MS_DEFAULT = 10_000;
const LEASE_MS_MIN = 1_000;

/**
 * Tracks who is online in rooms, such as chats or shared documents, with a little data per member.
 * Created by {@link openPresence}.
 */
export class Presence<Data extends object = Record<string, unknown>> {
  private readonly keyspace: Keyspace<string, Heartbeat, null, null, Members>;
  private readonly lease: number;
  /** The rooms in which this process has visits. */
  private readonly rooms = new Map<string, RoomSenders>();
  /** The rooms that this process watches. */
  private readonly watched = new Map<string, RoomWatch>();

  /** @internal Created by `openPresence`. */
  constructor(keyspace: Keyspace<string, Heartbeat, null, null, Members>, lease: number) {
    this.keyspace = keyspace;
    this.lease = lease;
  }

  /**
   * Adds a member to a room until the visit is left or this process dies. Visits with the same id
   * form one member, who has the most recent data and leaves with the last visit.
   *
   * @param room - The room's name.
   * @param id - The member's id.
   * @param data - A plain object of at most 2 KiB, including the id.
   * @returns The visit, once it is stored.
   * @throws `DATA_CLONE` if the data cannot be copied.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async join(room: string, id: string, data: Data): Promise<Visit<Data>> {
    checkString("name of a room", room);
    checkString("id", id);
    const copy = copyMemberData(id, data);
    const senders = this.rooms.get(room) ?? this.startHeartbeats(room);
    const [visit, heartbeats] = senders.add(room, id, copy);
    try {
      await this.keyspace.traceWrite("join", () => heartbeats.flush());
    } catch (error) {
      void visit.leave();
      throw error;
    }
    return visit;
  }

  /**
   * Lists a room's current members.
   *
   * @param room - The room's name.
   * @returns The members, sorted by id.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.query`.
   */
  async members(room: string): Promise<Member<Data>[]> {
    const members = await this.keyspace.query(checkString("name of a room", room), null);
    const all = [...(members ?? [])].map(([id, data]) => ({ id, data: data as Data }));
    return all.sort((a, b) => (a.id < b.id ? -1 : 1));
  }

  /**
   * Watches a room. A slow consumer skips intermediate states.
   *
   * @param room - The room's name.
   * @param options - A signal that ends the watch.
   * @returns An iterator of the current members, followed by joins, updates and departures.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.watch`.
   */
  watch(
    room: string,
    options: PresenceWatchOptions = {},
  ): AsyncGenerator<PresenceChange<Data>, void, undefined> {
    checkString("name of a room", room);
    checkOptions(options, ["signal"]);
    const { signal } = options;
    if (signal !== undefined && !(signal instanceof AbortSignal))
      throw invalidOption("The option signal", signal, "an AbortSignal");
    const reader: Reader = { signal, isGone: false };
    const changes = this.changes(room, reader);
    // A generator queues these calls after a pending `next`, which might never resolve.
    for (const name of ["return", "throw"] as const) {
      const end = changes[name].bind(changes);
      changes[name] = (given: undefined) => {
        reader.isGone = true;
        reader.wake?.();
        return end(given);
      };
    }
    return changes;
  }

  private async *changes(
    room: string,
    reader: Reader,
  ): AsyncGenerator<PresenceChange<Data>, void, undefined> {
    try {
      yield* (this.watched.get(room) ?? this.startWatch(room)).changes<Data>(reader);
    } finally {
      await nextTurn();
    }
  }

  private startWatch(room: string): RoomWatch {
    const ending = new AbortController();
    const { signal } = ending;
    const changes = this.keyspace.watch<Room>({ keys: [room], present: true, signal });
    const watch = new RoomWatch(changes, () => {
      ending.abort();
      if (this.watched.get(room) === watch) this.watched.delete(room);
    });
    this.watched.set(room, watch);
    return watch;
  }

  private startHeartbeats(room: string): RoomSenders {
    const send = (message: Heartbeat) => this.keyspace.command(room, message);
    const follow = (operation: string, sent: Promise<void>) =>
      this.keyspace.traceWrite(operation, () => this.keyspace.beforeClose(sent));
    const senders = new RoomSenders(
      (left) => new HeartbeatSender(this.lease, send, left, follow),
      () => this.rooms.delete(room),
    );
    this.rooms.set(room, senders);
    return senders;
  }
}

guardArguments(Presence, "presence", {
  join: { takes: "room, id, data", remedy: "Set the lease in openPresence()." },
  members: { takes: "room", remedy: "Filter the results in your own code." },
  watch: { takes: "room, options", fails: throws },
});

/**
 * Opens presence tracking shared by all processes.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The lease duration and the node to use.
 * @returns The presence tracker.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const presence = await openPresence("rooms");
 * await using visit = await presence.join("lobby", "ada", { typing: false });
 * await visit.update({ typing: true });
 * ```
 */
export async function openPresence<Data extends object = Record<string, unknown>>(
  name: string,
  options: PresenceOptions = {},
): Promise<Presence<Data>> {
  checkArguments(arguments, "openPresence(name, options)");
  checkOptions(options, ["kv", "policy", "lease"]);
  const { lease = LEASE_MS_DEFAULT } = options;
  checkLease(lease, LEASE_MS_MIN);
  return new Presence(await openPart(name, presenceModule, options, ["lease"]), lease);
}
