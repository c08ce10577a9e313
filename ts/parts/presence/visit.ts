/** Visits to a room, and the heartbeats that keep them alive. */

import { randomUUID } from "node:crypto";
import { CLEANUP, guardArguments } from "../../calls/argument-guards.ts";
import { copyMemberData } from "./member-data.ts";
import type { Heartbeat, VisitRecord } from "./module.ts";

/** A partial update of a member's data. `undefined` removes a property. */
export type PresenceChanges<Data extends object> = {
  readonly [Name in keyof Data]?: Data[Name] | undefined;
};

/** Heartbeats per lease period. */
const RENEWALS = 3;

/** Each change resends all visits of its sender, so a sender takes no more members than this. */
const SENDER_MEMBERS_MAX = 8;

/** This process's senders for one room. A member's visits share one, which keeps them in order. */
export class RoomSenders {
  private readonly byMember = new Map<string, HeartbeatSender>();
  /** The senders that can take another member. */
  private readonly open = new Set<HeartbeatSender>();
  private readonly create: (left: (member: string) => void) => HeartbeatSender;
  private readonly ended: () => void;

  constructor(create: RoomSenders["create"], ended: () => void) {
    this.create = create;
    this.ended = ended;
  }

  /** Starts a visit. Its sender's next heartbeat announces it. */
  add<Data extends object>(
    room: string,
    member: string,
    data: Data,
  ): [Visit<Data>, HeartbeatSender] {
    const [vacant] = this.open;
    const sender = this.byMember.get(member) ?? vacant ?? this.create((left) => this.remove(left));
    this.byMember.set(member, sender);
    const visit = new Visit(sender, room, member, data);
    if (sender.memberCount < SENDER_MEMBERS_MAX) this.open.add(sender);
    else this.open.delete(sender);
    return [visit, sender];
  }

  private remove(member: string): void {
    const sender = this.byMember.get(member) as HeartbeatSender;
    this.byMember.delete(member);
    if (sender.memberCount > 0) this.open.add(sender);
    else this.open.delete(sender);
    if (this.byMember.size === 0) this.ended();
  }
}

/** Sends heartbeats for some of this process's visits to one room, until the last of them ends. */
export class HeartbeatSender {
  private readonly process = randomUUID();
  private readonly lease: number;
  private readonly send: (message: Heartbeat) => Promise<unknown>;
  /** Called when a member's last visit has ended. */
  private readonly left: (member: string) => void;
  /** Traces a change, and makes `close()` wait for it. */
  private readonly follow: (operation: string, sent: Promise<void>) => Promise<void>;
  private readonly records = new Map<number, { statement: VisitRecord; saidAt: number }>();
  /** The number of visits of each member. */
  private readonly visits = new Map<string, number>();
  private readonly renewing: NodeJS.Timeout;
  private count = 0;
  private sent: Promise<unknown> = Promise.resolve();
  private next: Promise<void> | undefined;

  constructor(
    lease: number,
    send: (message: Heartbeat) => Promise<unknown>,
    left: (member: string) => void,
    follow: HeartbeatSender["follow"],
  ) {
    this.follow = follow;
    this.lease = lease;
    this.send = send;
    this.left = left;
    // The next heartbeat makes up for a failed one, even after the node was reactivated.
    const renew = () => void this.flush().catch(() => undefined);
    this.renewing = setInterval(renew, lease / RENEWALS).unref();
  }

  get memberCount(): number {
    return this.visits.size;
  }

  /** Adds a record to later heartbeats, replacing `former`. Returns its number. */
  addRecord(member: string, data: object, former?: number): number {
    if (former !== undefined) this.records.delete(former);
    else this.visits.set(member, (this.visits.get(member) ?? 0) + 1);
    const number = ++this.count;
    this.records.set(number, { statement: { number, member, data }, saidAt: performance.now() });
    return number;
  }

  /** Removes a record. Periodic heartbeats stop when none is left. */
  removeRecord(member: string, number: number): void {
    this.records.delete(number);
    if (this.records.size === 0) clearInterval(this.renewing);
    const others = (this.visits.get(member) ?? 0) - 1;
    if (others > 0) this.visits.set(member, others);
    else if (this.visits.delete(member)) this.left(member);
  }

  /** Sends a heartbeat that the node's `close()` waits for. */
  flushChange(operation: "update" | "leave"): Promise<void> {
    return this.follow(operation, this.flush());
  }

  /** Sends a heartbeat. One is in flight at a time, and waiting callers share the next. */
  flush(): Promise<void> {
    this.next ??= this.sent.then(async () => {
      this.next = undefined;
      const { process, lease } = this;
      const now = performance.now();
      // The age stops records resent after a partition from overriding newer ones.
      const statements = Array.from(this.records.values(), ({ statement, saidAt }) => ({
        ...statement,
        age: Math.floor(now - saidAt),
      }));
      await this.send({ process, lease, statements });
    });
    this.sent = this.next.catch(() => undefined);
    return this.next;
  }
}

/** One connection of a member to a room, such as a browser tab. Renewed until `leave`. */
export class Visit<Data extends object = Record<string, unknown>> implements AsyncDisposable {
  readonly room: string;
  /** The member's id. */
  readonly id: string;
  private readonly heartbeats: HeartbeatSender;
  private current: Data;
  /** The number of the current record, or `null` after `leave`. */
  private number: number | null;

  /** @internal Created by `Presence`. */
  constructor(heartbeats: HeartbeatSender, room: string, id: string, data: Data) {
    this.heartbeats = heartbeats;
    this.room = room;
    this.id = id;
    this.current = data;
    this.number = heartbeats.addRecord(id, data);
  }

  /** The data that this visit last set. */
  get data(): Readonly<Data> {
    return this.current;
  }

  /**
   * Updates the member's data and resolves once it is stored. Rapid updates are coalesced. Does
   * nothing after `leave`.
   *
   * @param changes - The properties to change. `undefined` removes a property.
   * @throws `INVALID_OPTION` if the data is invalid or too large; `DATA_CLONE` if it cannot be
   *   copied.
   * @throws The errors of `Keyspace.command`. A later heartbeat then delivers the update.
   */
  async update(changes: PresenceChanges<Data>): Promise<void> {
    const data = copyMemberData(this.id, changes as Data, this.current);
    if (this.number === null) return;
    this.current = data;
    this.number = this.heartbeats.addRecord(this.id, data, this.number);
    await this.heartbeats.flushChange("update");
  }

  /** Ends the visit. Never rejects: if the cluster is unreachable, the lease expires instead. */
  async leave(): Promise<void> {
    if (this.number === null) return;
    this.heartbeats.removeRecord(this.id, this.number);
    this.number = null;
    await this.heartbeats.flushChange("leave").catch(() => undefined);
  }

  /** Ends the visit: for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.leave();
  }
}

guardArguments(Visit, "visit", {
  update: "changes",
  leave: CLEANUP,
});
