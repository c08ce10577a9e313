/**
 * Commands as the engine hands them over: those of one entry share a ticket, by which it hears once
 * all of them have their outcome.
 */
import { readCommandId } from "../codec/command-id.ts";
import { Reader } from "../codec/reader.ts";
import { TAG } from "../codec/tags.ts";
import { copyHeld, encodeHeld, lendHeld, readValue } from "../codec/value.ts";
import { Refusal, type Result } from "../machine/machine.ts";
import { isFinal } from "../machine/sessions.ts";
import type { NativeEngine } from "../native/engine-types.ts";
import { FLAG_RETRY, KEY_LENGTH_MASK, RAN, RECORD } from "../native/frames.ts";
import type { ShardEntry } from "../shard/entry.ts";
import { CommandId } from "./command-id.ts";
import { NOBODY, type Sender } from "./senders.ts";
import type { Shown } from "./shown.ts";
import { TicketResults } from "./ticket-results.ts";

const NOTHING = new Uint8Array(0);

/** What callers keep of a key that is not in use any more. */
export interface ForgottenKey {
  readonly hash: number;
  readonly lastSent: number;
  readonly lastHere: number;
}

/** The callers of this node, whose commands come without a ticket. */
export interface Callers {
  /** Commands on a key with this hash that is not in use yet have lower numbers, if any are under way. */
  openFrom(hash: number): number;
  /** All requests below this number are settled. */
  acknowledged(): number;
  /** A key is forgotten, and with it the last commands that were made on it. Without one: any keys may be. */
  forgot(key?: ForgottenKey): void;
  settled(request: number, result: Result): void;
  /** A command has no outcome here, since this node does not lead; `unknown`: it may have had an effect. */
  givenBack(request: number, unknown: boolean): void;
  /** A shard has committed, and has more commands than it runs at once. */
  workedOff(group: number): void;
}

/** A command that is to run, and what came of it when it last did. */
export class Call {
  /** `null`: it is of a caller of this node, who gave the argument as it is. */
  readonly ticket: Ticket | null;
  sender: Sender;
  readonly request: number;
  /** Was it sent before? */
  readonly isRetry: boolean;
  /** Hash and fingerprint of its key. */
  readonly hash: number;
  readonly fingerprint: number;
  /** Is nobody told of it: a command on all keys, as it runs on one of them, or what an alarm does? */
  isSwept = false;
  /** Where its key is in the ticket's bytes, and where its argument starts, which has no end of its own. */
  keyStart = 0;
  keyEnd = 0;
  argumentStart = 0;
  /** How many of these bytes it has in all. */
  bytes = 0;
  /** What it is known by if it is repeated; `null`: its program gave it no id. */
  id: CommandId | null = null;
  /** The key, where its bytes are not the ticket's; the argument, held, where there is no ticket. */
  key: ShardEntry | null = null;
  argument: unknown = undefined;
  /** The caller's route, where there is no ticket. */
  route = 0;
  /** The last request before it that came without a ticket on its key too. */
  previous = -1;
  /** Is it in an entry that was proposed? */
  isWritten = false;
  result: Result = undefined;
  /** What the leader hook is shown, if it is to hear of the command. */
  shown: Shown | null = null;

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

  /** That of a caller of this node on a key in use; nobody else has the argument. */
  static here(route: number, key: ShardEntry, request: number, argument: unknown): Call {
    const call = new Call(null, NOBODY, request, false, key.hash, key.fingerprint);
    call.key = key;
    call.argument = argument;
    call.route = route;
    return call;
  }

  /** What an alarm of a key does. */
  static rung(key: ShardEntry, name: string): Call {
    const call = Call.here(0, key, 0, name);
    call.isSwept = true;
    return call;
  }

  /** The same command as it runs on one of all keys. */
  swept(): Call {
    const { ticket, sender, request, isRetry, hash, fingerprint } = this;
    const call = new Call(ticket, sender, request, isRetry, hash, fingerprint);
    call.isSwept = true;
    call.keyStart = this.keyStart;
    call.keyEnd = this.keyEnd;
    call.argumentStart = this.argumentStart;
    return call;
  }

  /** Notes that an entry was proposed that has it. */
  written(): void {
    this.isWritten = true;
    if (this.ticket !== null) this.ticket.isWritten = true;
  }
}

/** See the head of this file. */
export class Ticket {
  /** What the commands came in; it stays as it is. */
  readonly bytes: Uint8Array;
  /** Is any of them in an entry that was proposed? */
  isWritten = false;
  /** What another node waits for, once there is any. */
  results: TicketResults | null = null;
  private readonly number: number;
  private readonly engine: Pick<NativeEngine, "ran">;
  private readonly callers: Callers | null;
  private left = 0;
  /** Hashes of keys on which another node is to send commands again. */
  private again: Set<number> | null = null;

  /** `callers` are those of this node; `null`: those of another node wait. */
  constructor(
    number: number,
    bytes: Uint8Array,
    engine: Pick<NativeEngine, "ran">,
    callers: Callers | null,
  ) {
    this.number = number;
    this.bytes = bytes;
    this.engine = engine;
    this.callers = callers;
  }

  /** So many more commands came with the ticket. */
  add(commands: number): void {
    this.left += commands;
  }

  /** Have all commands their outcome, and can that be told? */
  get isDone(): boolean {
    return this.left === 0 && this.results?.holdsTicket !== true;
  }

  /** A command has its outcome. */
  settled({ request, hash, sender }: Call, result: Result): void {
    if (this.callers === null) {
      this.results ??= new TicketResults(sender);
      this.results.add(request, result);
      if (!isFinal(result)) this.again = (this.again ?? new Set()).add(hash);
    } else {
      this.callers.settled(request, result);
    }
    if (result instanceof Refusal) result.thrown = undefined;
    this.left--;
  }

  /** Are some commands to come again? */
  get asksAgain(): boolean {
    return this.again !== null;
  }

  /** Would commands come again before those on the same keys that an earlier ticket asks for? */
  overtakes({ again }: Ticket): boolean {
    for (const hash of this.again ?? []) if (again?.has(hash)) return true;
    return false;
  }

  /** Tells what came of the commands. */
  answer(): void {
    this.engine.ran(this.number, RAN.done, this.results?.encoded() ?? NOTHING);
  }

  /** The commands that are left will have no outcome here. */
  giveUp(): void {
    this.engine.ran(this.number, this.isWritten ? RAN.unknown : RAN.notRun, NOTHING);
  }
}

/** A command's encoded key; it belongs to the ticket. */
export function encodedKey({ ticket, keyStart, keyEnd }: Call): Uint8Array {
  return ticket?.bytes.subarray(keyStart, keyEnd) ?? NOTHING;
}

/** A command's encoded argument; it belongs to the ticket. @throws when it cannot be read */
export function encodedArgument({ ticket, argumentStart, argument }: Call): Uint8Array {
  if (ticket === null) return encodeHeld(argument);
  const reader = new Reader(ticket.bytes, argumentStart);
  readValue(reader);
  return ticket.bytes.subarray(argumentStart, reader.at);
}

/** The same for a shard that does not own the key: nothing of a command that cannot be read, for nobody runs it. */
export function parkedArgument(call: Call): Uint8Array {
  try {
    return encodedArgument(call);
  } catch {
    return NOTHING;
  }
}

/** A command's argument, made anew. @throws when it cannot be read */
export function readArgument({ ticket, argumentStart, isSwept, argument }: Call): unknown {
  if (ticket === null) return copyHeld(argument);
  const read = readValue(new Reader(ticket.bytes, argumentStart));
  return isSwept ? (read as { readonly argument: unknown }).argument : read;
}

/** The same for a module that does without copies. */
export function lentArgument(call: Call): unknown {
  return call.ticket === null ? lendHeld(call.argument) : readArgument(call);
}

/** The command whose record begins at a word of a ticket's bytes; its request number counts from `base`. */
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
  if (ticket.bytes[call.keyEnd] === TAG.commandId) readId(call, ticket.bytes);
  return call;
}

/** Reads the id that stands before a command's argument. */
function readId(call: Call, bytes: Uint8Array): void {
  const reader = new Reader(bytes, call.keyEnd);
  try {
    const id = readCommandId(reader);
    call.argumentStart = reader.at;
    call.id = new CommandId(encodedKey(call), id, encodedArgument(call));
  } catch {
    // It is refused as a command that cannot be read.
    call.argumentStart = call.keyEnd;
  }
}
