/** The visits that one process has to a room: their data, and that they go on, are told again and again. */
import { randomUUID } from "node:crypto";
import { copyOfData } from "./presence-data.ts";
import type { Message, Statement } from "./presence-module.ts";

/** Changes of a member's data, by name; `undefined` removes one. */
export type PresenceChanges<Data extends object> = {
  readonly [Name in keyof Data]?: Data[Name] | undefined;
};

/** A room is told of its visits so many times within a lease. */
const RENEWALS = 3;

/** All visits of this process to one room, until there is none. Made by `Presence`. */
export class Attendance {
  private readonly process = randomUUID();
  private readonly lease: number;
  private readonly send: (message: Message) => Promise<unknown>;
  private readonly ended: () => void;
  private readonly beforeClose: (told: Promise<void>) => Promise<void>;
  private readonly statements = new Map<number, { statement: Statement; saidAt: number }>();
  private readonly renewing: NodeJS.Timeout;
  private count = 0;
  private sent: Promise<unknown> = Promise.resolve();
  private next: Promise<void> | undefined;

  constructor(
    lease: number,
    send: (message: Message) => Promise<unknown>,
    ended: () => void,
    beforeClose: (told: Promise<void>) => Promise<void>,
  ) {
    this.beforeClose = beforeClose;
    this.lease = lease;
    this.send = send;
    this.ended = ended;
    // What fails is said again next time, also by a node that was closed and is active again.
    const renew = () => void this.tell().catch(() => undefined);
    this.renewing = setInterval(renew, lease / RENEWALS).unref();
  }

  /** Has the next message say this, in place of a former statement; returns its number. */
  state(member: string, data: object, former?: number): number {
    if (former !== undefined) this.statements.delete(former);
    const number = ++this.count;
    this.statements.set(number, { statement: { number, member, data }, saidAt: performance.now() });
    return number;
  }

  /** Has the next message leave a statement out. Without any it is the last message. */
  withdraw(number: number): void {
    this.statements.delete(number);
    if (this.statements.size > 0) return;
    clearInterval(this.renewing);
    this.ended();
  }

  /** Tells the room of a visit's change or end, also where the node is closed next. */
  tellChange(): Promise<void> {
    return this.beforeClose(this.tell());
  }

  /** Tells the room how things stand. One message at a time is under way, and the next is for all who wait. */
  tell(): Promise<void> {
    this.next ??= this.sent.then(async () => {
      this.next = undefined;
      const { process, lease } = this;
      const now = performance.now();
      // Who was cut off for a while says again what is old by then.
      const statements = Array.from(this.statements.values(), ({ statement, saidAt }) => ({
        ...statement,
        age: Math.floor(now - saidAt),
      }));
      await this.send({ process, lease, statements });
    });
    this.sent = this.next.catch(() => undefined);
    return this.next;
  }
}

/** Somebody's visit to a room, such as one tab of a browser. It goes on by itself until `leave`. */
export class Visit<Data extends object = Record<string, unknown>> implements AsyncDisposable {
  readonly room: string;
  /** Whose visit it is. */
  readonly id: string;
  private readonly attendance: Attendance;
  private said: Data;
  /** That of the statement on it; `null` once it is over. */
  private number: number | null;

  /** @internal made by `Presence` */
  constructor(attendance: Attendance, room: string, id: string, data: Data) {
    this.attendance = attendance;
    this.room = room;
    this.id = id;
    this.said = data;
    this.number = attendance.state(id, data);
  }

  /** What was said last by this visit. */
  get data(): Readonly<Data> {
    return this.said;
  }

  /**
   * Changes the data that are named, and leaves others as they are; resolves once the room has them. Of changes
   * that come faster than the room takes them only the last are told. After `leave` nothing happens.
   *
   * @throws `INVALID_OPTION`, `DATA_CLONE`; and as `command` does: then it is told later, if the visit goes on
   */
  async update(changes: PresenceChanges<Data>): Promise<void> {
    const data = copyOfData(this.id, changes as Data, this.said);
    if (this.number === null) return;
    this.said = data;
    this.number = this.attendance.state(this.id, data, this.number);
    await this.attendance.tellChange();
  }

  /** Ends the visit; resolves once the room knows. If it is out of reach, it finds out when the lease is over. */
  async leave(): Promise<void> {
    if (this.number === null) return;
    this.attendance.withdraw(this.number);
    this.number = null;
    await this.attendance.tellChange().catch(() => undefined);
  }

  /** Ends the visit: for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.leave();
  }
}
