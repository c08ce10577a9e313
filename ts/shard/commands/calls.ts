/** A command on the leader (`Call`), and the reply handle of forwarded commands (`Ticket`). */
import { readCommandId } from "../../base/codec/command-id.ts";
import { Reader } from "../../base/codec/reader.ts";
import { TAG } from "../../base/codec/tags.ts";
import {
  copyCaptured,
  copyUnlessShared,
  encodeCaptured,
  encodedCaptureBytes,
  readValue,
} from "../../base/codec/value.ts";
import { ANSWER_BYTES } from "../../base/limits.ts";
import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import {
  FLAG_RETRY,
  FLAG_STAMP,
  KEY_LENGTH_MASK,
  RECORD,
  RUN_OUTCOME,
} from "../../replica/addon/frames.ts";
import { estimateResultBytes, Refusal, type Result } from "../../replica/machine/machine.ts";
import {
  encodeResults,
  type PackedAnswer,
  type PackedResult,
  packAnswer,
  unpackResult,
} from "../../replica/machine/result.ts";
import { isFinal } from "../../replica/machine/sessions.ts";
import type { Change, Content } from "../format/entry.ts";
import type { ShardEntry } from "../protocol/entry.ts";
import { IdempotencyKey } from "./idempotency.ts";
import { acknowledgeBelow, NOBODY, type Sender } from "./senders.ts";

const NOTHING = new Uint8Array(0);

/** The ordering state that the client keeps from an evicted key. */
export interface EvictedKey {
  readonly hash: number;
  readonly lastSent: number;
  readonly lastLocal: number;
}

/** The leader's interface to the sender of local commands. */
export interface Callers {
  /** A number above every in-flight request on an uncached key with this hash. */
  openFrom(hash: number): number;
  /** All requests below this number are settled. */
  acknowledged(): number;
  /** Reports an evicted key and its last requests. Without a key, any may have been evicted. */
  evicted(key?: EvictedKey): void;
  settled(request: number, result: Result): void;
  /**
   * Returns a command because this node does not lead. With `unknown`, it may have been applied.
   */
  returnToCaller(request: number, unknown: boolean): void;
  /** Reports a commit on a shard that is working through a burst. */
  madeProgress(group: number): void;
}

/** The sender of commands that reach the leader through its own engine. */
export type Submitter = Pick<Callers, "settled">;

/** A command, and the result of its latest execution. */
export class Call {
  /** `null` for a command from the local fast path. */
  readonly ticket: Ticket | null;
  sender: Sender;
  readonly request: number;
  readonly isRetry: boolean;
  /** Hash and fingerprint of its key. */
  readonly hash: number;
  readonly fingerprint: number;
  /** Whether no caller awaits it: an alarm, or a bulk command's run on one key. */
  hasNoCaller = false;
  /** Offsets into the ticket's bytes. The argument is self-delimiting. */
  keyStart = 0;
  keyEnd = 0;
  argumentStart = 0;
  /** The size of the command's record, or of a local command's argument if that is encoded. */
  bytes = 0;
  /** The stamp for the eviction fence, or 0 for none. */
  stamp = 0;
  /** The idempotency key, if any. */
  id: IdempotencyKey | null = null;
  /** The key and the captured argument, when they are not in a ticket's bytes. */
  key: ShardEntry | null = null;
  argument: unknown = undefined;
  /** A local command's route. */
  route = 0;
  /** The previous local request on the same key. */
  previous = -1;
  /** Whether it is in a proposed entry. */
  isProposed = false;
  result: Result = undefined;
  /** Set if the command has a hook event. */
  hookImage: HookImage | null = null;

  constructor(
    ticket: Ticket | null,
    sender: Sender,
    request: number,
    isRetry: boolean,
    hash: number,
    fingerprint: number,
  ) {
    this.ticket = ticket;
    this.sender = sender;
    this.request = request;
    this.isRetry = isRetry;
    this.hash = hash;
    this.fingerprint = fingerprint;
  }

  /** Creates a local command, which takes ownership of `argument`. */
  static local(route: number, key: ShardEntry, request: number, argument: unknown): Call {
    const call = new Call(null, NOBODY, request, false, key.hash, key.fingerprint);
    call.key = key;
    call.argument = argument;
    call.bytes = encodedCaptureBytes(argument);
    call.route = route;
    return call;
  }

  /** Creates the call for an alarm. */
  static forAlarm(key: ShardEntry, name: string): Call {
    const call = Call.local(0, key, 0, name);
    call.hasNoCaller = true;
    return call;
  }

  /** Copies a bulk command for its run on one key. */
  perKeyCall(): Call {
    const { ticket, sender, request, isRetry, hash, fingerprint } = this;
    const call = new Call(ticket, sender, request, isRetry, hash, fingerprint);
    call.hasNoCaller = true;
    call.stamp = this.stamp;
    call.keyStart = this.keyStart;
    call.keyEnd = this.keyEnd;
    call.argumentStart = this.argumentStart;
    return call;
  }

  /** Marks the command as proposed. */
  markProposed(): void {
    this.isProposed = true;
    if (this.ticket !== null) this.ticket.isProposed = true;
  }
}

/** An entry of forwarded commands. The engine gets one reply once all of them have results. */
export class Ticket {
  /** The encoded commands, which are never overwritten. */
  readonly bytes: Uint8Array;
  /** Whether any of the commands is in a proposed entry. */
  isProposed = false;
  /** The results for a remote sender, created on demand. */
  results: TicketResults | null = null;
  readonly number: number;
  private readonly engine: Pick<NativeEngine, "completeRun">;
  private readonly submitter: Submitter | null;
  private left = 0;
  /** The hashes of keys on which the remote sender must retry. */
  private again: Set<number> | null = null;

  /** `submitter` is `null` for a remote sender. */
  constructor(
    number: number,
    bytes: Uint8Array,
    engine: Pick<NativeEngine, "completeRun">,
    submitter: Submitter | null,
  ) {
    this.number = number;
    this.bytes = bytes;
    this.engine = engine;
    this.submitter = submitter;
  }

  /** Adds to the number of outstanding commands. */
  add(commands: number): void {
    this.left += commands;
  }

  /** Whether the reply is ready. */
  get isDone(): boolean {
    return this.left === 0 && this.results?.holdsTicket !== true;
  }

  /** Records a command's result. */
  settled({ request, hash, sender }: Call, result: Result): void {
    if (this.submitter === null) {
      this.results ??= new TicketResults(sender);
      this.results.add(request, result);
      if (!isFinal(result)) this.again = (this.again ?? new Set()).add(hash);
    } else {
      this.submitter.settled(request, result);
    }
    if (result instanceof Refusal) result.thrown = undefined;
    this.left--;
  }

  /** Whether the reply requests retries. */
  get needsRetry(): boolean {
    return this.again !== null;
  }

  /** Whether this ticket and an earlier one request retries on the same key. */
  overtakes({ again }: Ticket): boolean {
    for (const hash of this.again ?? []) if (again?.has(hash)) return true;
    return false;
  }

  /**
   * The reply once `calls` have settled with their present results. `null` if it would be local,
   * incomplete or large, or would request a retry.
   */
  replyAfter(calls: readonly Call[]): Uint8Array | null {
    if (this.submitter !== null || calls.length !== this.left || this.needsRetry) return null;
    // A copy, because results that are not committed must never be sent ahead.
    const results = this.results?.copy() ?? new TicketResults((calls[0] as Call).sender);
    for (const { request, result } of calls) {
      if (!isFinal(result)) return null;
      results.add(request, result);
    }
    return results.areMany ? null : results.encoded();
  }

  /** Sends the reply. */
  answer(): void {
    this.engine.completeRun(this.number, RUN_OUTCOME.done, this.results?.encoded() ?? NOTHING);
  }

  /** Returns the ticket to the engine without results. */
  giveUp(): void {
    this.engine.completeRun(
      this.number,
      this.isProposed ? RUN_OUTCOME.unknown : RUN_OUTCOME.notRun,
      NOTHING,
    );
  }
}

/** A command's encoded key, borrowed from the ticket. */
export function encodedKey({ ticket, keyStart, keyEnd }: Call): Uint8Array {
  return ticket?.bytes.subarray(keyStart, keyEnd) ?? NOTHING;
}

/** A command's encoded argument, borrowed from the ticket. Throws if it is malformed. */
export function encodedArgument({ ticket, argumentStart, argument }: Call): Uint8Array {
  if (ticket === null) return encodeCaptured(argument);
  const reader = new Reader(ticket.bytes, argumentStart);
  readValue(reader);
  return ticket.bytes.subarray(argumentStart, reader.at);
}

/** The argument to log for a key that is not owned. Empty if malformed, as it will never run. */
export function parkedArgument(call: Call): Uint8Array {
  try {
    return encodedArgument(call);
  } catch {
    return NOTHING;
  }
}

/** A fresh copy of a command's argument. Throws if it is malformed. */
export function readArgument({ ticket, argumentStart, hasNoCaller, argument }: Call): unknown {
  if (ticket === null) return copyCaptured(argument);
  const read = readValue(new Reader(ticket.bytes, argumentStart));
  return hasNoCaller ? (read as { readonly argument: unknown }).argument : read;
}

/** The argument for a module with `copies: false`. */
export function lentArgument(call: Call): unknown {
  return call.ticket === null ? copyUnlessShared(call.argument) : readArgument(call);
}

/** Decodes the command at word offset `record`. Its request number is relative to `base`. */
export function readCall(
  ticket: Ticket,
  sender: Sender,
  base: number,
  words: Int32Array,
  record: number,
): Call {
  const request = base + ((words[record + RECORD.request] as number) >>> 0);
  const hash = words[record + RECORD.hash] as number;
  const fingerprint = words[record + RECORD.fingerprint] as number;
  const key = words[record + RECORD.key] as number;
  const call = new Call(ticket, sender, request, (key & FLAG_RETRY) !== 0, hash, fingerprint);
  call.keyStart = record * 4 + RECORD.headerBytes;
  call.keyEnd = call.keyStart + (key & KEY_LENGTH_MASK);
  call.argumentStart = call.keyEnd;
  call.bytes = words[record + RECORD.length] as number;
  if ((key & FLAG_STAMP) !== 0)
    call.stamp = (words[record + (call.bytes >> 2) - 1] as number) >>> 0;
  if (ticket.bytes[call.keyEnd] === TAG.commandId) readId(call, ticket.bytes);
  return call;
}

/** Reads the idempotency key that precedes the argument. */
function readId(call: Call, bytes: Uint8Array): void {
  const reader = new Reader(bytes, call.keyEnd);
  try {
    const id = readCommandId(reader);
    call.argumentStart = reader.at;
    call.id = new IdempotencyKey(encodedKey(call), id, encodedArgument(call));
  } catch {
    // The command will be refused as unreadable.
    call.argumentStart = call.keyEnd;
  }
}

/**
 * A command's before and after images for the leader hook. They stay encoded until the commit,
 * because the cached value keeps changing.
 */
export interface HookImage {
  /** The command's argument, encoded. */
  readonly argument: Uint8Array;
  /** The encoded before image, or `null` for a chunked value. */
  readonly before: Uint8Array | null;
  readonly sizeBefore: number;
  /** The kind of change and the after image. */
  readonly change: Change;
  readonly content: Content;
  readonly sizeAfter: number;
  /** The expiry time after the command. */
  readonly endsAfter: number;
}

/**
 * Sends results to a node. Resolves to its acknowledgement, or rejects if they were not accepted.
 */
export type SendResults = (to: Sender, results: Uint8Array) => Promise<number>;

/**
 * The results that a remote node awaits for one ticket. They normally travel with the ticket's
 * reply. If they exceed a message or the last ones are slow, they are sent ahead, one part at a
 * time.
 */
export class TicketResults {
  private isSending = false;
  /** Whether results were already waiting at the last poll. */
  wereSeen = false;
  private readonly sender: Sender;
  /** Keyed by request number. */
  private readonly answers = new Map<number, PackedAnswer>();
  /** The size of the unsent results. */
  private bytes = 0;
  /** The size of the last part. */
  private partBytes = 0;
  /** Whether the node has rejected a part. */
  private isRefused = false;

  constructor(sender: Sender) {
    this.sender = sender;
  }

  add(request: number, result: Result): void {
    this.answers.set(request, packAnswer(result));
    this.bytes += estimateResultBytes(result);
  }

  /** Copies the results that the node has not confirmed, including a part in flight. */
  copy(): TicketResults {
    const copy = new TicketResults(this.sender);
    for (const [request, answer] of this.answers) copy.answers.set(request, answer);
    // A part that the node refused stays among the answers.
    copy.bytes = this.bytes + (this.isSending || this.isRefused ? this.partBytes : 0);
    return copy;
  }

  /** Whether the results exceed the target message size. */
  get areMany(): boolean {
    return this.bytes > ANSWER_BYTES;
  }

  /**
   * Whether the reply must wait for the part in flight. A small part is repeated in the reply
   * instead, because it may be queued behind RPCs that wait for that reply.
   */
  get holdsTicket(): boolean {
    return this.isSending && this.bytes + this.partBytes > ANSWER_BYTES;
  }

  /** Sends a part ahead if possible, and calls back when the send ends. */
  sendAhead(send: SendResults, then: () => void): void {
    const { answers } = this;
    if (this.isSending || this.isRefused) return;
    this.partBytes = 0;
    const requests: number[] = [];
    for (const [request, answer] of answers) {
      if (this.partBytes >= ANSWER_BYTES) break;
      const result = unpackResult(answer as PackedResult);
      // Retryable refusals must be delivered in order.
      if (!isFinal(result)) continue;
      requests.push(request);
      this.partBytes += estimateResultBytes(result);
    }
    if (requests.length === 0) return;
    this.bytes -= this.partBytes;
    this.isSending = true;
    const sent = (settled: number) => {
      // Entries carry the acknowledgement from call time, so a burst's results would pile up.
      acknowledgeBelow(this.sender, settled);
      for (const request of requests) answers.delete(request);
    };
    // A sender that did not take this part gets all remaining results with the reply.
    const refused = () => {
      this.isRefused = true;
    };
    void send(this.sender, this.encoded(requests))
      .then(sent, refused)
      .then(() => {
        this.isSending = false;
        then();
      });
  }

  /** Encodes the given results, or by default all remaining ones. */
  encoded(requests: number[] = [...this.answers.keys()]): Uint8Array {
    const { node, incarnation } = this.sender;
    const answers = requests.map((request) => this.answers.get(request) as PackedAnswer);
    return encodeResults([[node, incarnation, requests, answers]]);
  }
}
