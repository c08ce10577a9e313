/** Returns the results of a command log to senders that have no replica of the group. */
import { decodeMessage } from "../../base/codec/value.ts";
import type { NativeEngine } from "../addon/engine.ts";
import { readLong } from "../addon/event-buffer.ts";
import { BATCH, ENTRY, RECORD } from "../addon/frames.ts";
import { type CommandOrigin, Refusal, type Result } from "../machine/machine.ts";
import {
  type BatchResults,
  encodeResults,
  type PackedAnswer,
  packAnswer,
  RESULTS_FORMAT,
  unpackAnswer,
} from "../machine/result.ts";
import { isFinal, type Sessions } from "../machine/sessions.ts";
import { type ThrownText, thrownText } from "../machine/thrown.ts";

/** Retryable refusals that a leader retains for remote senders. */
const FOREIGN_REFUSALS_KEPT = 1024;
/** Module errors retained as text for callers on nodes without a replica. */
const FOREIGN_THROWN_KEPT = 512;
/** Forwarded entries whose results are withheld until their parked commands have run. */
const RESULTS_WAITING_MAX = 10_000;

/** The RPC that delivers some results before the rest of their entry. */
export const RESULTS_CALL = "results";

/** The result of a command whose batch was stale or whose outcome is no longer known. */
export const LATE = new Refusal(
  "STALE",
  "the batch arrived late; send the command again as a retry",
);

const NOT_YET = new Refusal("NOT_YET", "the result is not known here yet; ask again later");

interface Ticket {
  readonly number: number;
  readonly batches: {
    node: number;
    incarnation: number;
    requests: number[];
    results: PackedAnswer[];
  }[];
  /** How many results are not known yet. */
  missing: number;
}

interface ResultSlot {
  readonly ticket: Ticket;
  readonly batch: number;
  readonly at: number;
}

/** State shared by all groups, so that its limits apply per node. */
export class WaitingTickets {
  /** How many tickets wait for parked commands. */
  count = 0;
  /** The exceptions of recent forwarded commands, by request. */
  readonly thrown = new Map<string, ThrownText>();
}

/**
 * After the leader applies an entry, the engine requests its results for the remote senders.
 *
 * Most results are in the group's sessions. This class holds the others, within limits: non-final
 * refusals, exceptions, and waiters for parked commands. An unknown result is reported as stale;
 * the sender then retries, and the retry is deduplicated.
 */
export class ForwardedResults {
  private readonly engine: Pick<NativeEngine, "giveResults">;
  private readonly sessions: Sessions;
  private readonly waiting: WaitingTickets;
  private readonly refusals = new Map<string, Refusal>();
  private readonly parked = new Map<string, ResultSlot[]>();
  private readonly tickets = new Set<Ticket>();

  constructor(
    engine: Pick<NativeEngine, "giveResults">,
    sessions: Sessions,
    waiting: WaitingTickets,
  ) {
    this.engine = engine;
    this.sessions = sessions;
    this.waiting = waiting;
  }

  /** Records the refusal of a forwarded command. */
  refused(origin: CommandOrigin, refusal: Refusal): void {
    const name = requestKey(origin.node, origin.incarnation, origin.request);
    if (!isFinal(refusal)) {
      setBounded(this.refusals, name, refusal, FOREIGN_REFUSALS_KEPT);
      return;
    }
    const text = thrownText(refusal.thrown);
    if (text !== undefined) setBounded(this.waiting.thrown, name, text, FOREIGN_THROWN_KEPT);
  }

  /** Records a parked command. Its result follows through `settled`. */
  park(origin: CommandOrigin): void {
    const name = requestKey(origin.node, origin.incarnation, origin.request);
    if (!this.parked.has(name)) this.parked.set(name, []);
  }

  /** Delivers the result of a parked command. */
  settled(origin: CommandOrigin, result: Result): void {
    const name = requestKey(origin.node, origin.incarnation, origin.request);
    const slots = this.parked.get(name);
    this.parked.delete(name);
    if (result instanceof Refusal && !slots?.length) this.refused(origin, result);
    for (const { ticket, batch, at } of slots ?? []) {
      const results = ticket.batches[batch]?.results;
      if (results !== undefined) results[at] = packAnswer(result);
      if (--ticket.missing > 0) continue;
      this.tickets.delete(ticket);
      this.waiting.count--;
      this.reply(ticket);
    }
  }

  /** Replies with the results of the entry at word `entry` once all are known. */
  wanted(number: number, words: Int32Array, entry: number): void {
    const ticket: Ticket = { number, batches: [], missing: 0 };
    const mayWait = this.waiting.count < RESULTS_WAITING_MAX;
    let batch = entry + ENTRY.headerBytes / 4;
    for (let left = words[entry + ENTRY.batches] as number; left > 0; left--) {
      this.collect(ticket, words, batch, mayWait);
      batch += (words[batch + BATCH.length] as number) >> 2;
    }
    if (ticket.missing === 0) {
      this.reply(ticket);
      return;
    }
    this.tickets.add(ticket);
    this.waiting.count++;
  }

  /**
   * Called when the replica closes or resets. Senders of parked commands are asked to retry instead
   * of being left to time out.
   */
  end(): void {
    const tickets = [...this.tickets];
    this.waiting.count -= tickets.length;
    this.tickets.clear();
    this.parked.clear();
    this.refusals.clear();
    for (const ticket of tickets) this.reply(ticket);
  }

  private collect(ticket: Ticket, words: Int32Array, at: number, mayWait: boolean): void {
    const node = readLong(words, at + BATCH.node);
    const incarnation = words[at + BATCH.incarnation] as number;
    const acknowledged = readLong(words, at + BATCH.acknowledged);
    const requests: number[] = [];
    const results: PackedAnswer[] = [];
    const { thrown } = this.waiting;
    let record = at + BATCH.headerBytes / 4;
    for (let left = words[at + BATCH.records] as number; left > 0; left--) {
      const request = acknowledged + ((words[record + RECORD.request] as number) >>> 0);
      record += (words[record + RECORD.length] as number) >> 2;
      requests.push(request);
      const known = this.sessions.find(node, incarnation, request);
      if (known !== undefined && !(known.result instanceof Refusal)) {
        results.push(packAnswer(known.result));
        continue;
      }
      const name = requestKey(node, incarnation, request);
      if (known !== undefined) {
        results.push(packAnswer(known.result, thrown.get(name)));
        thrown.delete(name);
        continue;
      }
      const slots = this.parked.get(name);
      if (slots !== undefined && mayWait) {
        slots.push({ ticket, batch: ticket.batches.length, at: results.length });
        ticket.missing++;
      }
      const refusal = slots === undefined ? (this.refusals.get(name) ?? LATE) : NOT_YET;
      results.push(packAnswer(refusal));
      this.refusals.delete(name);
    }
    ticket.batches.push({ node, incarnation, requests, results });
  }

  private reply(ticket: Ticket): void {
    const batches = ticket.batches.map(
      ({ node, incarnation, requests, results }): BatchResults => [
        node,
        incarnation,
        requests,
        results,
      ],
    );
    try {
      this.engine.giveResults(ticket.number, encodeResults(batches));
    } catch {
      // The engine is closing and fails the waiting senders itself.
    }
  }
}

/**
 * Decodes results from another node and calls `settle` for those of this session. Throws before
 * settling any if the format is invalid.
 */
export function settleResults(
  bytes: Uint8Array,
  self: { readonly node: number; readonly incarnation: number },
  settle: (request: number, result: Result) => void,
): void {
  const [format, batches] = decodeMessage(bytes) as readonly [number, readonly BatchResults[]];
  if (format !== RESULTS_FORMAT) throw new TypeError(`results of format ${String(format)}`);
  const answers: [number, Result][] = [];
  for (const [node, incarnation, requests, results] of batches) {
    if (node !== self.node || incarnation !== self.incarnation) continue;
    for (const [at, request] of requests.entries()) {
      const packed = results[at];
      if (!Array.isArray(packed)) throw new TypeError(`no result for request ${request}`);
      answers.push([request, unpackAnswer(packed as PackedAnswer)]);
    }
  }
  for (const [request, result] of answers) settle(request, result);
}

/** Inserts a value and evicts the oldest one beyond `count`. */
function setBounded<T>(kept: Map<string, T>, name: string, value: T, count: number): void {
  kept.delete(name);
  kept.set(name, value);
  if (kept.size <= count) return;
  for (const oldest of kept.keys()) {
    kept.delete(oldest);
    break;
  }
}

function requestKey(node: number, incarnation: number, request: number): string {
  return `${node}/${incarnation}/${request}`;
}
