/**
 * The byte layout of a native shard's log entries and of their apply results. The counterpart is
 * `crates/state`; docs/internals/formats.md describes the format.
 */

import { type KeyIdentity, writeIdentity } from "../../base/codec/key.ts";
import { Reader, readLength, readVarint } from "../../base/codec/reader.ts";
import { TAG } from "../../base/codec/tags.ts";
import { encodeValue } from "../../base/codec/value.ts";
import { Writer, writeByte, writeBytes, writeVarint } from "../../base/codec/writer.ts";
import { RaftKVError } from "../../base/errors.ts";
import type { IndexSet } from "../../base/indexes/definition.ts";
import { pathOf, positionOfEach } from "../../base/indexes/fields.ts";
import { ENTRY_BYTES_MAX, UNFRAGMENTED_ENTRY_BYTES_MAX } from "../../base/limits.ts";
import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import { EncodedResult, Refusal, type Result } from "../../replica/machine/machine.ts";
import type { SessionId } from "../../replica/machine/native-machine.ts";
import type { CommandId } from "../protocol/command-id.ts";
import { movedRefusal } from "../protocol/ownership.ts";
import { badStampRefusal } from "../protocol/refusals.ts";
import type { ShardCommand, ShardReply } from "../protocol/requests.ts";
import {
  beginSized,
  endSized,
  readLong,
  readSized,
  writeAmount,
  writeLong,
  writeOutcome,
  writeSized,
  writeSizedValue,
} from "./fields.ts";
import { withStamp } from "./hook-stamps.ts";
import { writeNativeCertificate } from "./migration.ts";
import { readVerdict, type Verdict } from "./transactions.ts";

/** The entry buffer's initial capacity, and the largest capacity kept for reuse. */
const BUFFER_BYTES = 16 * 1024;
const BUFFER_BYTES_MAX = 2 * ENTRY_BYTES_MAX;

const FORMAT = 2;
/** Section kinds of mutations. `part` patches chunks; `renew` changes only the expiry time. */
const MUTATION = { keep: 1, set: 3, delete: 5, expire: 7, part: 9, renew: 9 } as const;
const CHECK = 2;
const HOOK = 31;
const HOOK_DELIVERED = 33;
const CALL = 15;
const FRAGMENT = 37;
const STAMPS = 39;
const INDEX_KEYS = 61;
const IDS = 63;
const INDEXES = 71;
const RESTORED_IDS = 73;
const RETIRE_IDS = 75;

const FRAGMENT_BYTES = 1024 * 1024;

/** The base version of a chained mutation: whichever version the preceding mutation produces. */
export const CHAINED_BASE: number = 2 ** 53;

/** A session as listed in an entry's header. */
export interface EntrySession extends SessionId {
  /** The sender has acknowledged all requests below this number. */
  acknowledged: number;
  /** The session's index in the header of the entry being written. */
  position: number;
}

/** The lowest and highest stamp among a session's commands in one entry. */
export interface StampRange {
  lowestStamp: number;
  highestStamp: number;
}

/** The effect of a mutation on its key. */
export type Change = keyof typeof MUTATION;

/** A chunk's number and content. `null` marks a deleted chunk. */
export type ValueChunk = readonly [number: number, content: Uint8Array | null];

/** The changed chunks of a value. With `replacesAll`, the value has no other chunks. */
export interface ChunkPatch {
  readonly replacesAll: boolean;
  readonly chunks: readonly ValueChunk[];
}

/** A mutation's payload: an encoded value, a chunk patch, or `null` to encode the key's value. */
export type Content = Uint8Array | ChunkPatch | null;

const EMPTY_PATCH: ChunkPatch = { replacesAll: false, chunks: [] };
const NOTHING = new Uint8Array(0);

/** Shared by all shards, each of which would otherwise retain its largest buffer. */
let idle: EntryWriter | null = null;

/** Encodes log entries, one at a time. */
export class EntryWriter {
  /** If set after `begin`, the entry's hook events get stamps with this source. */
  stampSource: string | undefined;
  private readonly entry = new Writer(BUFFER_BYTES);
  private now = 0;

  /** Borrows a writer until its entry is proposed. */
  static take(): EntryWriter {
    const writer = idle ?? new EntryWriter();
    idle = null;
    return writer;
  }

  /** How many bytes were written since `begin`. */
  get length(): number {
    return this.entry.length;
  }

  /** Truncates the entry. */
  set length(length: number) {
    this.entry.length = length;
  }

  /** Starts an entry. `senders` must list each of its sessions exactly once. */
  begin(leader: number, now: number, senders: EntrySession[]): void {
    const { entry } = this;
    this.stampSource = undefined;
    this.now = now;
    entry.reset();
    writeByte(entry, FORMAT);
    writeLong(entry, leader);
    writeLong(entry, now);
    senders.sort((a, b) => a.node - b.node || a.incarnation - b.incarnation);
    writeVarint(entry, senders.length);
    for (const [position, sender] of senders.entries()) {
      sender.position = position;
      writeLong(entry, sender.node);
      writeVarint(entry, sender.incarnation);
      writeLong(entry, sender.acknowledged);
    }
  }

  /** Adds the stamps of all sessions, in header order. This must be the first section. */
  addStamps(ranges: readonly StampRange[]): void {
    const section = this.beginSection(STAMPS);
    for (const { lowestStamp, highestStamp } of ranges) {
      writeLong(this.entry, lowestStamp);
      writeLong(this.entry, highestStamp);
    }
    endSized(this.entry, section);
  }

  /** Proposes the entry under the given proposal number, with the replies that it completes. */
  propose(
    engine: Pick<NativeEngine, "propose">,
    group: number,
    number: number,
    replies?: Uint8Array,
  ): void {
    const { bytes, length } = this.entry;
    engine.propose(group, number, bytes, length, replies);
    if (bytes.length <= BUFFER_BYTES_MAX) idle = this;
  }

  /**
   * If the entry is too large to replicate whole, proposes all its fragments but the last, each
   * under a number from `register`. The last one replaces the entry and gets its results.
   */
  proposeLeadingFragments(
    engine: Pick<NativeEngine, "propose">,
    group: number,
    register: () => number,
  ): void {
    const { entry } = this;
    if (entry.length <= UNFRAGMENTED_ENTRY_BYTES_MAX) return;
    const whole = entry.copy();
    for (let offset = 0; offset < whole.length; offset += FRAGMENT_BYTES) {
      if (offset > 0) engine.propose(group, register(), entry.bytes, entry.length);
      this.begin(0, 0, []);
      const section = this.beginSection(FRAGMENT);
      writeLong(entry, offset);
      writeLong(entry, whole.length);
      writeBytes(entry, whole.subarray(offset, offset + FRAGMENT_BYTES));
      endSized(entry, section);
    }
  }

  /** Adds a mutation. */
  addMutation(
    key: ChangedKey,
    change: Change,
    outcomes: readonly Outcome[],
    content: Content = null,
  ): void {
    const { entry } = this;
    const kind = MUTATION[change];
    const section = this.beginSection(kind);
    const start = beginSized(entry);
    writeIdentity(entry, key.identity);
    endSized(entry, start);
    writeLong(entry, key.version);
    writeAmount(entry, Math.min(key.load, Number.MAX_VALUE));
    if (kind === MUTATION.set || kind === MUTATION.part) {
      writeAmount(entry, key.size);
      writeLong(entry, key.endsAfter);
      if (change === "renew") writeChunks(entry, EMPTY_PATCH);
      else if (content === null) writeSizedValue(entry, key.value);
      else if (content instanceof Uint8Array) writeSized(entry, content);
      else writeChunks(entry, content);
    }
    for (const outcome of outcomes) writeCommand(entry, outcome);
    endSized(entry, section);
  }

  /** Adds the deletion of an encoded key at a version, with the command that it carries, if any. */
  addDeletion(key: Uint8Array, version: number, outcome: Outcome | null): void {
    const { entry } = this;
    const section = this.beginSection(MUTATION.delete);
    writeSized(entry, key);
    writeLong(entry, version);
    writeAmount(entry, 0);
    if (outcome !== null) writeCommand(entry, outcome);
    endSized(entry, section);
  }

  /** Adds a command that has not run, since the shard does not own its key. */
  addCall(sender: EntrySession, request: number, key: Uint8Array, argument: Uint8Array): void {
    const { entry } = this;
    const section = this.beginSection(CALL);
    writeVarint(entry, sender.position);
    writeLong(entry, request);
    writeSized(entry, key);
    writeSized(entry, argument);
    endSized(entry, section);
  }

  /** Adds a step of a transfer. */
  addStep(step: StepCommand): void {
    const section = this.beginSection(kindOfStep(step));
    writeStep(this.entry, step);
    endSized(this.entry, section);
  }

  /** Adds a section whose content `write` supplies. It may add nested sections through `writer`. */
  addSection(kind: number, write: (content: Writer, writer: EntryWriter) => void): void {
    const section = this.beginSection(kind);
    write(this.entry, this);
    endSized(this.entry, section);
  }

  /** Adds a hook event for the preceding mutation, with its command's argument. */
  addHook(argument: Uint8Array): void {
    const { stampSource: source, now } = this;
    this.addSavedHook(source === undefined ? argument : withStamp(argument, source, now));
  }

  /** Like `addHook`, for an event from a backup, which keeps its stamp. */
  addSavedHook(argument: Uint8Array): void {
    writeByte(this.entry, HOOK);
    writeSized(this.entry, argument);
  }

  /** Adds a hook event for the preceding mutation, which this alarm caused. */
  addAlarmHook(name: string): void {
    this.addHook(Uint8Array.of(TAG.alarms, ...encodeValue(name)));
  }

  /** Adds a hook event for the preceding expiry. */
  addExpiryHook(): void {
    this.addHook(NOTHING);
  }

  /** Adds a reading of the ID clock, and the idempotency keys of the preceding mutation. */
  addIds(clock: number, ids: readonly NewId[]): void {
    const { entry } = this;
    const section = this.beginSection(IDS);
    writeLong(entry, clock);
    for (const { name, reply } of ids) {
      writeBytes(entry, name);
      writeSized(entry, reply);
    }
    endSized(entry, section);
  }

  /** Adds a reading of the ID clock, and the idempotency keys that a restore adds or forgets. */
  addRestoredIds(clock: number, ids: readonly CommandId[]): void {
    const { entry } = this;
    const section = this.beginSection(RESTORED_IDS);
    writeLong(entry, clock);
    for (const [key, name, reply] of ids) {
      writeSized(entry, key);
      writeBytes(entry, name);
      writeSized(entry, reply);
    }
    endSized(entry, section);
  }

  /** Adds a reading of the ID clock, and lets all stored idempotency keys expire. Needs level 5. */
  addIdRetirement(clock: number): void {
    const section = this.beginSection(RETIRE_IDS);
    writeLong(this.entry, clock);
    endSized(this.entry, section);
  }

  /** Adds sections that are already encoded. */
  addSections(sections: Uint8Array): void {
    if (this.stampSource === undefined) {
      writeBytes(this.entry, sections);
      return;
    }
    for (const reader = new Reader(sections); reader.at < sections.length;) {
      const start = reader.at;
      const [kind, content] = [readVarint(reader), readSized(reader)];
      if (kind === HOOK) this.addHook(content);
      else writeBytes(this.entry, sections.subarray(start, reader.at));
    }
  }

  /** Marks the hook events up to this log index as delivered. */
  addHookDelivered(index: number): void {
    const section = this.beginSection(HOOK_DELIVERED);
    writeLong(this.entry, index);
    endSized(this.entry, section);
  }

  /** Makes every replica compute its state checksum after this entry. */
  addCheck(): void {
    endSized(this.entry, this.beginSection(CHECK));
  }

  /**
   * Creates the declared indexes, or else the index in key order, and adds the next batch of
   * existing keys to them.
   */
  addIndexKeys(declared?: IndexSet): void {
    const start = this.beginSection(declared ? INDEXES : INDEX_KEYS);
    if (declared) writeIndexSet(this.entry, declared);
    endSized(this.entry, start);
  }

  private beginSection(kind: number): number {
    writeByte(this.entry, kind);
    return beginSized(this.entry);
  }
}

function writeChunks(w: Writer, { replacesAll, chunks }: ChunkPatch): void {
  writeByte(w, replacesAll ? 1 : 0);
  const start = beginSized(w);
  for (const [number, content] of chunks) {
    writeLong(w, number * 2 + (content === null ? 0 : 1));
    if (content !== null) writeSized(w, content);
  }
  endSized(w, start);
}

/** A command's identity and result. */
export interface Outcome {
  readonly sender: EntrySession;
  readonly request: number;
  readonly result: Result;
}

/** An idempotency key to store. */
export interface NewId {
  /** Eight bytes of the hash of key and id. */
  readonly name: Uint8Array;
  readonly reply: Uint8Array;
}

/** A key's state after a batch. */
export interface ChangedKey {
  readonly identity: KeyIdentity;
  /** The base version, or 0 if the key did not exist. */
  readonly version: number;
  /** The load reported by the batch's commands. */
  readonly load: number;
  readonly value: unknown;
  readonly size: number;
  /** The expiry time in Unix milliseconds, or 0 for none. */
  readonly endsAfter: number;
}

/** Writes a command's sender, request number and result. */
function writeCommand(w: Writer, { sender, request, result }: Outcome): void {
  writeVarint(w, sender.position);
  writeLong(w, request);
  writeOutcome(w, result);
}

/** A command that is one step of a transfer. */
export type StepCommand = Exclude<
  ShardCommand,
  { readonly type: "all" | "allWithin" | "place" | "placeSpooled" }
>;

const KINDS: Readonly<Record<StepCommand["type"], number>> = {
  expect: 17,
  begin: 19,
  install: 21,
  handOver: 23,
  open: 25,
  finish: 27,
  abort: 29,
};

/** The section kind that opens a range handed off by a legacy shard. */
const ADOPT = 35;

/** Whether a command is a transfer step. */
export function isStep(command: ShardCommand): command is StepCommand {
  return Object.hasOwn(KINDS, command.type);
}

/** A step's section kind. */
function kindOfStep(step: StepCommand): number {
  const isAdopted = step.type === "open" && !("encoded" in step.certificate);
  return isAdopted ? ADOPT : KINDS[step.type];
}

/** Writes the content of a step. */
function writeStep(w: Writer, step: StepCommand): void {
  writeLong(w, step.transfer);
  switch (step.type) {
    case "expect":
    case "begin":
      writeVarint(w, step.start);
      writeVarint(w, step.end);
      writeVarint(w, step.type === "expect" ? step.from : step.to);
      if (step.type === "begin" && step.isLarge) writeVarint(w, 1);
      break;
    case "install":
      writeVarint(w, step.entries.length);
      writeBytes(w, step.entries);
      break;
    case "open":
      if ("encoded" in step.certificate) writeBytes(w, step.certificate.encoded);
      else writeNativeCertificate(w, step.certificate);
      break;
  }
}

/** The error for a transfer step whose outcome is unknown because leadership was lost. */
export function noLeader(): RaftKVError {
  return new RaftKVError("NO_LEADER", "the node does not lead the shard", { outcome: "unknown" });
}

/** The command must run again on the key's current value. */
export const RUN_AGAIN: unique symbol = Symbol("run again");
/** The command is parked until its key arrives by transfer. */
export const AWAITS_TRANSFER: unique symbol = Symbol("parked");

/** The state machine's answer to a command that it did not accept. */
export type Answer = Result | typeof RUN_AGAIN | typeof AWAITS_TRANSFER;

/**
 * The outcome of a section other than plain acceptance: an answer for each command, a reply, or the
 * log index of a checksum request.
 */
export type Effect = readonly Answer[] | ShardReply | Verdict | Refusal | number;

/** A command that is no longer parked. */
export interface Released {
  readonly node: number;
  readonly incarnation: number;
  readonly request: number;
  readonly answer: Answer;
}

/** The engine's report on an applied entry. */
export interface ApplyResult {
  /** Keyed by section index. */
  readonly effects: ReadonlyMap<number, Effect>;
  readonly released: readonly Released[];
  /** The session table is filling up, and the eviction fence is still off. */
  readonly needsFence: boolean;
}

/** The key in `effects` of the eviction fence's refusal, if it refused any of the entry's sessions. */
export const FENCE_EFFECT = -1;

const ITEM = {
  refused: 1,
  replied: 2,
  released: 3,
  discarded: 4,
  needsFence: 5,
  fenced: 6,
} as const;
const TRANSFER_OUTCOMES = ["unknown", "completed", "aborted"] as const;
const ALL_ACCEPTED: ApplyResult = { effects: new Map(), released: [], needsFence: false };

/** Whether the entry was a fragment of a larger one that the shard could not reassemble. */
export function isDiscarded(bytes: Uint8Array): boolean {
  return bytes.length > 0 && bytes[0] === ITEM.discarded;
}

/** Decodes an apply result. */
export function readApplyResult(bytes: Uint8Array): ApplyResult {
  if (bytes.length === 0) return ALL_ACCEPTED;
  const effects = new Map<number, Effect>();
  const released: Released[] = [];
  let needsFence = false;
  const r = new Reader(bytes);
  while (r.at < bytes.length) {
    const item = readVarint(r);
    if (item === ITEM.needsFence) {
      needsFence = true;
      continue;
    }
    if (item === ITEM.fenced) {
      effects.set(FENCE_EFFECT, badStampRefusal(readLong(r)));
      continue;
    }
    if (item === ITEM.released) {
      const [node, incarnation, request] = [readLong(r), readVarint(r), readLong(r)];
      released.push({ node, incarnation, request, answer: readAnswer(r) });
      continue;
    }
    const place = readVarint(r);
    if (item === ITEM.replied) {
      effects.set(place, readReply(r));
      continue;
    }
    const answers: Answer[] = [];
    for (let left = readVarint(r); left > 0; left--) answers.push(readAnswer(r));
    effects.set(place, answers);
  }
  return { effects, released, needsFence };
}

/** Collects the answers for a refused batch that spans sections `from` to `to`, exclusive. */
export function answersIn(
  effects: ReadonlyMap<number, Effect>,
  from: number,
  to: number,
): Answer[] {
  const answers: Answer[] = [];
  for (let place = from; place < to; place++) {
    answers.push(...((effects.get(place) ?? []) as readonly Answer[]));
  }
  return answers;
}

/** The refusal that asks for a later retry. */
export function notYet(): Refusal {
  return new Refusal("NOT_YET", "the shard cannot take the command yet; ask again later");
}

/** The refusal for a command that is already acknowledged or arrived out of order. */
export function stale(): Refusal {
  return new Refusal("STALE", "the command was settled already, or came late");
}

/** Decodes an `Answer`. */
export function readAnswer(r: Reader): Answer {
  const kind = readVarint(r);
  switch (kind) {
    case 0:
      return readOutcome(r);
    case 1:
      return movedRefusal(readVarint(r));
    case 2:
      return stale();
    case 3:
      return new Refusal("BELOW_RANGE", "the key's hash is below the shard's range");
    case 4:
      return new Refusal("ABOVE_RANGE", "the key's hash is above the shard's range");
    case 5:
      return notYet();
    case 6:
      return AWAITS_TRANSFER;
    case 8:
      return badStampRefusal(readLong(r));
    default:
      return RUN_AGAIN;
  }
}

/** Decodes the stored result of an already applied command. */
function readOutcome(r: Reader): Result {
  const kind = readVarint(r);
  const bytes = readPart(r);
  if (kind === 0) return new EncodedResult(bytes);
  return new Refusal(kind === 1 ? "COMMAND_FAILED" : "REJECTED", Buffer.from(bytes).toString());
}

function readReply(r: Reader): ShardReply | Verdict | Refusal | number {
  switch (readVarint(r)) {
    case 0:
      return { type: "done" };
    case 1:
      return { type: "over", outcome: TRANSFER_OUTCOMES[readVarint(r)] ?? "unknown" };
    case 2:
      return { type: "begun", watermark: readLong(r) };
    case 3:
      return { type: "installed", count: readLong(r) };
    case 4:
      return { type: "handedOver", certificate: { encoded: readPart(r) } };
    case 6:
      return readLong(r);
    case 7:
      return readVerdict(r);
    default:
      return new Refusal("REJECTED", Buffer.from(readPart(r)).toString());
  }
}

/** Reads and copies length-prefixed bytes. */
function readPart(r: Reader): Uint8Array {
  const length = readLength(r, 1);
  const bytes = r.bytes.slice(r.at, r.at + length);
  r.at += length;
  return bytes;
}

/** Precedes the position of an index's `{ each }` field. */
const EACH_FOLLOWS = 0;

/** Property names are encoded as in values, so that replicas can compare their bytes. */
function writeIndexSet(w: Writer, { version, indexes }: IndexSet): void {
  writeVarint(w, version);
  for (const { number, unique, fields } of indexes) {
    writeVarint(w, number);
    writeVarint(w, unique ? 1 : 0);
    const each = positionOfEach({ fields });
    if (each >= 0) {
      writeVarint(w, EACH_FOLLOWS);
      writeVarint(w, each);
    }
    writeVarint(w, fields.length);
    for (const path of fields.map(pathOf)) {
      writeVarint(w, path.length);
      for (const name of path) writeSizedValue(w, name);
    }
  }
}
