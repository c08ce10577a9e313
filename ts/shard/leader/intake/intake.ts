/** Receives forwarded commands on a shard's leader and replies to them. */
import { type ArrivingTask, type Slice, scheduler } from "../../../base/flow/scheduler.ts";
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import { readLong } from "../../../replica/addon/event-buffer.ts";
import { BATCH, ENTRY, FLAG_HOST, RECORD, RUN } from "../../../replica/addon/frames.ts";
import type { ReplicaContext } from "../../../replica/machine/context.ts";
import type { Result } from "../../../replica/machine/machine.ts";
import type { EventBytes } from "../../../replica/machine/native-machine.ts";
import {
  type Call,
  readCall,
  type SendResults,
  type Submitter,
  Ticket,
} from "../../commands/calls.ts";
import { acknowledgeBelow, type Sender, type Senders } from "../../commands/senders.ts";

/** Results for another node wait one to two of these intervals for the rest of their entry. */
const RESULTS_FLUSH_MS = 100;
/**
 * Forwarded entries queued at a leader, per sender. A sender keeps eight in flight, and sends more
 * after it abandons those.
 */
const BACKLOG_ENTRIES_MAX = 16;

/** The dependencies of `Intake`. */
export interface IntakeContext extends BacklogContext {
  readonly engine: Pick<NativeEngine, "completeRun">;
  readonly submitter: Submitter;
  readonly time: ReplicaContext;
  readonly senders: Senders;
  readonly tickets: OpenTickets;
}

/**
 * Queues forwarded commands per node and gives each node a fair share of time, so that one node's
 * burst does not hold up the others.
 */
export class Intake {
  private readonly context: IntakeContext;
  /** By node. */
  private readonly backlogs = new Map<number, Backlog>();

  constructor(context: IntakeContext) {
    this.context = context;
  }

  /** Accepts the commands of an event whose payload starts at word `at`, if this node leads. */
  take({ words, floats, bytes }: EventBytes, at: number, isLeading: boolean): void {
    const { engine, submitter, time, senders, tickets } = this.context;
    const waiting = words[at + RUN.results] === 1 ? null : submitter;
    const ticket = new Ticket(readLong(words, at), bytes, engine, waiting);
    const entry = at + RUN.entry;
    const batch = entry + ENTRY.headerBytes / 4;
    const node = readLong(words, batch + BATCH.node);
    const backlog = this.backlogs.get(node) ?? new Backlog(this.context);
    const sender =
      isLeading && !backlog.isFull
        ? senders.take(
            node,
            words[batch + BATCH.incarnation] as number,
            readLong(words, batch + BATCH.number),
            readLong(words, at + RUN.follows),
          )
        : null;
    if (sender === null) {
      ticket.giveUp();
      return;
    }
    this.backlogs.set(node, backlog);
    tickets.add(ticket, sender);
    if (senders.needsSweep)
      for (const idle of senders.sweep(tickets.senders())) this.backlogs.delete(idle);
    const seed = entry + ENTRY.seed;
    const now = floats.getFloat64((entry + ENTRY.now) * 4, true);
    time.enter(0, now, words[seed] as number, words[seed + 1] as number);
    backlog.add(ticket, sender, words, entry);
    scheduler.submit(node, backlog);
  }

  /** Drops the queued commands. */
  clear(): void {
    for (const backlog of this.backlogs.values()) backlog.clear();
    this.backlogs.clear();
  }
}

/** The consumer of a backlog. */
export interface BacklogContext {
  take(call: Call, isForHost: boolean): void;
  /** Runs commands outside an engine event. */
  resume(take: () => void): void;
}

/** A cursor over an entry of forwarded commands. */
class EntryCursor {
  private readonly ticket: Ticket;
  private readonly sender: Sender;
  private readonly words: Int32Array;
  /** The word offsets of the next batch and the next record. */
  private batch: number;
  private record: number;
  private acknowledged = 0;
  private leftOfBatch = 0;
  /** How many commands are left. */
  left = 0;

  constructor(ticket: Ticket, sender: Sender, words: Int32Array, entry: number) {
    this.ticket = ticket;
    this.sender = sender;
    this.words = words;
    this.batch = this.record = entry + ENTRY.headerBytes / 4;
    for (let left = words[entry + ENTRY.batches] as number, at = this.batch; left > 0; left--) {
      this.left += words[at + BATCH.records] as number;
      at += (words[at + BATCH.length] as number) >> 2;
    }
  }

  takeNext(context: BacklogContext): void {
    while (this.leftOfBatch === 0) this.beginBatch();
    const { ticket, sender, acknowledged, words, record } = this;
    this.record += (words[record + RECORD.length] as number) >> 2;
    this.leftOfBatch--;
    this.left--;
    const isForHost = ((words[record + RECORD.key] as number) & FLAG_HOST) !== 0;
    context.take(readCall(ticket, sender, acknowledged, words, record), isForHost);
  }

  private beginBatch(): void {
    const { words, batch, sender } = this;
    this.acknowledged = readLong(words, batch + BATCH.acknowledged);
    acknowledgeBelow(sender, this.acknowledged);
    this.leftOfBatch = words[batch + BATCH.records] as number;
    this.record = batch + BATCH.headerBytes / 4;
    this.batch += (words[batch + BATCH.length] as number) >> 2;
  }
}

/** The queue of commands that one node has forwarded to a shard's leader. */
class Backlog implements ArrivingTask {
  private readonly context: BacklogContext;
  private readonly entries: EntryCursor[] = [];

  constructor(context: BacklogContext) {
    this.context = context;
  }

  /** Whether further entries must be rejected. */
  get isFull(): boolean {
    return this.entries.length >= BACKLOG_ENTRIES_MAX;
  }

  /** Queues a ticket's commands. `entry` is a word offset. */
  add(ticket: Ticket, sender: Sender, words: Int32Array, entry: number): void {
    const reading = new EntryCursor(ticket, sender, words, entry);
    ticket.add(reading.left);
    if (reading.left > 0) this.entries.push(reading);
  }

  run(slice: Slice): boolean {
    const { entries, context } = this;
    for (let first = entries[0]; first !== undefined; first = entries[0]) {
      if (first.left === 1) entries.shift();
      first.takeNext(context);
      if (entries.length > 0 && slice.isOver()) return true;
    }
    return false;
  }

  resume(slice: Slice): boolean {
    if (this.entries.length > 0) this.context.resume(() => this.run(slice));
    return this.entries.length > 0;
  }

  clear(): void {
    this.entries.length = 0;
  }
}

/**
 * The unanswered tickets. A ticket is answered once all its commands have results, and once the
 * retries it requests cannot overtake those of an earlier ticket.
 */
export class OpenTickets {
  private readonly tickets = new Map<Ticket, Sender>();
  private readonly send: SendResults;
  private timer: NodeJS.Timeout | undefined;

  constructor(send: SendResults) {
    this.send = send;
  }

  /** The senders that are waiting for a reply. */
  senders(): Set<Sender> {
    return new Set(this.tickets.values());
  }

  add(ticket: Ticket, sender: Sender): void {
    this.tickets.set(ticket, sender);
    this.timer ??= setInterval(() => this.poll(), RESULTS_FLUSH_MS).unref();
  }

  /** Records the result of one of a ticket's commands. */
  settled(ticket: Ticket, call: Call, result: Result): void {
    ticket.settled(call, result);
    this.advance(ticket);
  }

  /** Returns all unanswered tickets to the engine. */
  giveUp(): void {
    const tickets = [...this.tickets.keys()];
    this.clear();
    for (const ticket of tickets) ticket.giveUp();
  }

  clear(): void {
    this.tickets.clear();
    clearInterval(this.timer);
    this.timer = undefined;
  }

  /** Sends delayed results early, so that callers do not time out behind the rest of a burst. */
  private poll(): void {
    if (this.tickets.size === 0) this.clear();
    for (const ticket of this.tickets.keys()) {
      if (ticket.results?.wereSeen) this.sendAhead(ticket);
      else if (ticket.results !== null) ticket.results.wereSeen = true;
    }
  }

  private sendAhead(ticket: Ticket): void {
    ticket.results?.sendAhead(this.send, () => this.tickets.has(ticket) && this.advance(ticket));
  }

  private advance(ticket: Ticket): void {
    if (ticket.results?.areMany) this.sendAhead(ticket);
    if (ticket.isDone) this.answer(ticket);
  }

  private answer(ticket: Ticket): void {
    if (ticket.needsRetry && this.isBehindOthers(ticket)) return;
    this.tickets.delete(ticket);
    ticket.answer();
    if (!ticket.needsRetry) return;
    for (const later of this.tickets.keys()) if (later.isDone) this.answer(later);
  }

  private isBehindOthers(ticket: Ticket): boolean {
    for (const earlier of this.tickets.keys()) {
      if (earlier === ticket) break;
      if (ticket.overtakes(earlier)) return true;
    }
    return false;
  }
}
