/** Stores this node's unsettled commands: their resolvers and their encoded records. */

import { argumentTooLarge } from "../../base/codec/argument.ts";
import { readCommandId, writeCommandId } from "../../base/codec/command-id.ts";
import { largeMapsEncoded } from "../../base/codec/encoder.ts";
import { type KeyIdentity, keyIdentity, readKey, writeKey } from "../../base/codec/key.ts";
import { Reader } from "../../base/codec/reader.ts";
import { TAG } from "../../base/codec/tags.ts";
import { readValue, writeValueWithin } from "../../base/codec/value.ts";
import { Writer } from "../../base/codec/writer.ts";
import { ARGUMENT_BYTES_MAX } from "../../base/limits.ts";
import {
  FLAG_HOST,
  FLAG_PUT,
  FLAG_RETRY,
  FLAG_STAMP,
  KEY_LENGTH_MASK,
  RECORD,
  ROUTE_GROUP,
} from "../../replica/addon/frames.ts";
import type { CachedKey } from "../../shard/cache/cached-key.ts";
import { type Call, readArgument } from "../../shard/commands/calls.ts";
import type { Put } from "../../shard/module/module.ts";
import { type CallSettings, DEFAULT_CALL } from "../call.ts";
import { writePut } from "./puts.ts";

/** Initial size of an outbox chunk. It is small because every queued command ends a chunk. */
const OUTBOX_CHUNK_BYTES = 256;

/** Settles a caller's promise. To reject it, it is resolved with a rejected promise. */
export type Resolve = (value: unknown) => void;

const INITIAL_CAPACITY = 4096;
const SLOW_RENEWED_AFTER = 1024;

/**
 * The unsettled requests, by number. Most occupy only one slot in a ring of resolvers. A request
 * that is retried, queued or delayed moves to `slow`, with state `S`. The lowest unsettled number
 * is sent to shards as the acknowledgement.
 */
export class Requests<S> {
  /** Requests that need more than a slot. */
  slow = new Map<number, S>();
  /** How many requests are in the ring and not settled. */
  fast = 0;
  /** Insertions into `slow` since it was last copied. */
  private added = 0;
  private nextRequest = 1;
  private tail = 1;
  /** No lower number is unsettled. */
  private lowest = 1;
  /** The highest request that has failed. */
  private lastFailed = 0;
  private mask = INITIAL_CAPACITY - 1;
  private ring: (Resolve | undefined)[] = new Array(INITIAL_CAPACITY).fill(undefined);

  /** The number that the next request gets. */
  get next(): number {
    return this.nextRequest;
  }

  /** Numbers a request and keeps its resolver. */
  add(resolve: Resolve): void {
    const request = this.number();
    this.ring[request & this.mask] = resolve;
    this.fast++;
  }

  /** Numbers a request that is slow from the start. */
  addSlow(state: S): void {
    // V8 chains a Map's outgrown tables, so one old table gets all later contents promoted.
    if (++this.added > Math.max(SLOW_RENEWED_AFTER, 2 * this.slow.size)) {
      this.slow = new Map(this.slow);
      this.added = 0;
    }
    this.slow.set(this.number(), state);
  }

  /** Takes the resolver of a request out of the ring, if it is there. */
  take(request: number): Resolve | undefined {
    if (request < this.tail || request >= this.nextRequest) return undefined;
    const at = request & this.mask;
    const resolve = this.ring[at];
    if (resolve === undefined) return undefined;
    this.ring[at] = undefined;
    this.fast--;
    return resolve;
  }

  /** The number of unsettled requests. */
  get inFlight(): number {
    return this.fast + this.slow.size;
  }

  /** Is a request in the ring, and not settled? */
  has(request: number): boolean {
    if (request < this.tail || request >= this.nextRequest) return false;
    return this.ring[request & this.mask] !== undefined;
  }

  isInFlight(request: number): boolean {
    return request >= this.lowest && (this.has(request) || this.slow.has(request));
  }

  /** Records a failure, which can occur while earlier requests on the key are in flight. */
  failed(request: number): void {
    this.lastFailed = Math.max(this.lastFailed, request);
  }

  /** Whether the request and all earlier ones on its key have certainly completed. */
  isDrained(request: number): boolean {
    if (request < this.lowest) return true;
    return request > this.lastFailed ? !this.isInFlight(request) : request < this.acknowledged();
  }

  areSettledBelow(request: number): boolean {
    return request <= this.lowest || request <= this.acknowledged();
  }

  /** The lowest number that may still be in the ring. */
  get ringTail(): number {
    this.advance();
    return this.tail;
  }

  /** The lowest number that is not settled: every lower one is. */
  acknowledged(): number {
    this.advance();
    // This is monotonic: requests that become slow later are at or above the ring's tail.
    if (this.slow.size === 0) this.lowest = this.tail;
    else while (this.lowest < this.tail && !this.slow.has(this.lowest)) this.lowest++;
    return this.lowest;
  }

  /** Takes every resolver out of the ring. */
  drain(visit: (request: number, resolve: Resolve) => void): void {
    for (let request = this.tail; request < this.nextRequest; request++) {
      const resolve = this.take(request);
      if (resolve !== undefined) visit(request, resolve);
    }
  }

  /** Allocates a number. Slow requests get an empty slot, or they would alias another resolver. */
  private number(): number {
    const request = this.nextRequest++;
    if (request - this.tail > this.mask) this.grow(request);
    return request;
  }

  private advance(): void {
    while (this.tail < this.nextRequest && this.ring[this.tail & this.mask] === undefined) {
      this.tail++;
    }
  }

  private grow(request: number): void {
    this.advance();
    while (request - this.tail > this.mask) {
      const ring = new Array<Resolve | undefined>((this.mask + 1) * 2).fill(undefined);
      const mask = ring.length - 1;
      for (let old = this.tail; old < request; old++) {
        ring[old & mask] = this.ring[old & this.mask];
      }
      this.ring = ring;
      this.mask = mask;
    }
  }
}

/** The key of a keyless command. */
export const NO_KEY: unique symbol = Symbol("no key");
/** The key of a command for a group's runtimes, which bypasses its state machine. */
export const FOR_HOSTS: unique symbol = Symbol("for hosts");

/** The route that addresses a group directly instead of by key hash. */
export function groupRoute(group: number): number {
  return (group | ROUTE_GROUP) >>> 0;
}

/** Identifies the scope in which commands are ordered: the caller's route and the key, if any. */
export function laneName(home: number, key?: KeyIdentity): string {
  return `${home}${typeof key} ${key}`;
}

/** A reusable buffer for encoding local commands on demand, which each local failure requires. */
let scratch: CommandBuffer | undefined;

/**
 * Command records with consecutive request numbers. The bytes are retained for retries until all of
 * the requests are settled.
 */
export class CommandBuffer {
  /** Local commands, which are encoded only if they leave the fast path. */
  readonly local: Call[] = [];
  readonly writer = new Writer(OUTBOX_CHUNK_BYTES);
  /**
   * Each record's byte offset, indexed by `request - first`. A negative value `-n` refers to the
   * unencoded command `local[n - 1]`.
   */
  readonly offsets: number[] = [];
  /** Indexed by `request - first`, up to the last request with custom settings. */
  private readonly settings: CallSettings[] = [];
  /** Milliseconds until the requests with custom settings need a timeout check. */
  checkAfterMs: number = Number.POSITIVE_INFINITY;
  /** The acknowledgement that the records' request numbers are relative to. */
  base = 0;
  /** Request number of the first record. */
  first = 0;
  /** The submission time on the client's clock, or 0 before submission. */
  sentAt = 0;
  /** The stamp of all its commands, or 0 for none. */
  stamp = 0;

  /** Empties the buffer for requests starting at `first`. */
  reset(first: number, base: number): void {
    this.writer.reset();
    this.offsets.length = 0;
    this.first = first;
    this.base = base;
    this.sentAt = 0;
  }

  /** Drops references to the callers' objects. */
  release(): void {
    this.local.length = 0;
    if (this.settings.length > 0) this.settings.length = 0;
    this.checkAfterMs = Number.POSITIVE_INFINITY;
  }

  /** Attaches custom settings to the last request. */
  setSettings(call: CallSettings): void {
    const { settings, offsets } = this;
    while (settings.length < offsets.length - 1) settings.push(DEFAULT_CALL);
    settings.push(call);
    // Capped, because a request with a long timeout would pin all later buffers.
    this.checkAfterMs = Math.min(this.checkAfterMs, call.timeout, DEFAULT_CALL.timeout);
  }

  settingsOf(request: number): CallSettings {
    return this.settings[request - this.first] ?? DEFAULT_CALL;
  }

  /** Number of the last request, `first - 1` when there is none. */
  get last(): number {
    return this.first + this.offsets.length - 1;
  }

  /**
   * Appends a record. `hash` positions a command that is addressed to a group; `id` is the
   * idempotency key; `put` is what the argument does, if the engine can do that.
   * @throws A `RaftKVError` if the key or argument is invalid. The buffer is then unchanged.
   */
  add(route: number, key: unknown, argument: unknown, hash = 0, id?: string, put?: Put): void {
    const { writer } = this;
    const start = writer.length;
    writer.reserve(RECORD.headerBytes);
    writer.length = start + RECORD.headerBytes;
    try {
      if (key !== NO_KEY && key !== FOR_HOSTS) writeKey(writer, key);
      const argumentStart = writer.length;
      if (id !== undefined) writeCommandId(writer, id);
      const largeMaps = largeMapsEncoded();
      const bytesMax = ARGUMENT_BYTES_MAX - (writer.length - argumentStart);
      if (!writeValueWithin(writer, argument, bytesMax)) throw argumentTooLarge();
      const keyBytes = argumentStart - start - RECORD.headerBytes;
      // Only the host records idempotency keys and divides large Maps into chunks.
      const mayBePut = put !== undefined && id === undefined && largeMapsEncoded() === largeMaps;
      const isPut = mayBePut && writePut(writer, argumentStart, argument as object, put);
      const flags = key === FOR_HOSTS ? FLAG_HOST : isPut ? FLAG_PUT : 0;
      this.finish(start, route, hash, keyBytes | flags);
    } catch (error) {
      writer.length = start;
      throw error;
    }
  }

  /** Assigns the next number to a local command without encoding it. */
  addLocal(call: Call): void {
    call.stamp = this.stamp;
    this.local.push(call);
    this.offsets.push(-this.local.length);
  }

  removeLast(): void {
    this.writer.length = this.offsets.pop() as number;
  }

  /** The size of the last record. */
  get lastBytes(): number {
    return this.writer.length - (this.offsets.at(-1) as number);
  }

  /** The numbers of the encoded requests. */
  written(): number[] {
    return this.offsets.flatMap((start, at) => (start < 0 ? [] : [this.first + at]));
  }

  /** The route of a request's record. */
  route(request: number): number {
    const start = this.offsets[request - this.first] as number;
    if (start < 0) return (this.local[-start - 1] as Call).route;
    return (this.writer.words[(start >> 2) + RECORD.route] as number) >>> 0;
  }

  /** For a local request, the previous local request on its key; otherwise negative. */
  previous(request: number): number {
    const start = this.offsets[request - this.first] as number;
    return start < 0 ? (this.local[-start - 1] as Call).previous : -1;
  }

  /** The encoded key of a request's record. */
  key(request: number): Uint8Array {
    const start = this.offsets[request - this.first] as number;
    if (start < 0) return ((this.local[-start - 1] as Call).key as CachedKey).encoded;
    return recordKey(this.writer.bytes, start);
  }

  /** The name of a request's lane. */
  lane(request: number): string {
    const route = this.route(request);
    const start = this.offsets[request - this.first] as number;
    if (start < 0)
      return laneName(route, ((this.local[-start - 1] as Call).key as CachedKey).identity);
    const { words, bytes } = this.writer;
    if (((words[(start >> 2) + RECORD.key] as number) & KEY_LENGTH_MASK) === 0)
      return laneName(route);
    return laneName(route, keyIdentity(readKey(new Reader(bytes, start + RECORD.headerBytes))));
  }

  /** A copy of the record of a request. */
  record(request: number): Uint8Array {
    const start = this.offsets[request - this.first] as number;
    if (start < 0) {
      const call = this.local[-start - 1] as Call;
      const written = scratch ?? new CommandBuffer();
      written.reset(request, this.base);
      written.stamp = this.stamp;
      written.add(call.route, call.key?.key, readArgument(call), 0, this.settingsOf(request).id);
      scratch = written.writer.bytes.length <= SPARE_BYTES_MAX ? written : undefined;
      return written.record(request);
    }
    const length = this.writer.words[start >> 2] as number;
    return this.writer.bytes.slice(start, start + length);
  }

  private finish(start: number, route: number, hash: number, keyWord: number): void {
    const { writer, stamp } = this;
    const end = ((writer.length + 3) & ~3) + (stamp === 0 ? 0 : 4);
    writer.reserve(end - writer.length);
    writer.length = end;
    const { words } = writer;
    const word = start >> 2;
    words[word + RECORD.length] = end - start;
    words[word + RECORD.route] = route;
    words[word + RECORD.request] = this.first + this.offsets.length - this.base;
    words[word + RECORD.hash] = hash;
    words[word + RECORD.fingerprint] = 0;
    words[word + RECORD.key] = stamp === 0 ? keyWord : keyWord | FLAG_STAMP;
    if (stamp !== 0) words[(end >> 2) - 1] = stamp;
    this.offsets.push(start);
  }
}

/** The maximum number and size of pooled buffers. */
const SPARE_BUFFERS_MAX = 64;
const SPARE_BYTES_MAX = 1024 * 1024;

/** The buffer being filled, and the submitted buffers that still have unsettled requests. */
export class Outbox {
  current: CommandBuffer | undefined;
  /** Submitted buffers, oldest first. */
  readonly sent: CommandBuffer[] = [];
  private readonly spare: CommandBuffer[] = [];

  /** Opens a buffer for requests starting at `first`. */
  open(first: number, acknowledged: number): CommandBuffer {
    const buffer = this.spare.pop() ?? new CommandBuffer();
    buffer.reset(first, acknowledged);
    this.current = buffer;
    return buffer;
  }

  /** Closes the current buffer and marks it as sent. Returns `undefined` if it is empty. */
  take(now: number): CommandBuffer | undefined {
    const buffer = this.current;
    this.current = undefined;
    if (buffer === undefined) return undefined;
    if (buffer.offsets.length === 0) {
      this.spare.push(buffer);
      return undefined;
    }
    buffer.sentAt = now;
    this.sent.push(buffer);
    return buffer;
  }

  /** The retained buffer that contains a request. */
  find(request: number): CommandBuffer | undefined {
    // Buffers are sorted by request number.
    let low = 0;
    let high = this.sent.length - 1;
    while (low <= high) {
      const middle = (low + high) >> 1;
      const buffer = this.sent[middle] as CommandBuffer;
      if (request < buffer.first) high = middle - 1;
      else if (request > buffer.last) low = middle + 1;
      else return buffer;
    }
    return undefined;
  }

  /** Recycles the buffers whose requests are all below `tail`. */
  reclaim(tail: number): void {
    const { sent, spare } = this;
    let settled = 0;
    for (; settled < sent.length; settled++) {
      const buffer = sent[settled] as CommandBuffer;
      if (buffer.last >= tail) break;
      const keep =
        spare.length < SPARE_BUFFERS_MAX && buffer.writer.bytes.length <= SPARE_BYTES_MAX;
      if (keep) spare.push(buffer);
      buffer.release();
    }
    if (settled > 0) sent.splice(0, settled);
  }

  /** Drops fully settled buffers from index `from` on, since an earlier one may take seconds. */
  dropSettled(open: { has(request: number): boolean }, from = 0): void {
    const { sent } = this;
    for (const buffer of sent.splice(from)) {
      if (buffer.offsets.some((_, at) => open.has(buffer.first + at))) sent.push(buffer);
    }
  }

  clear(): void {
    this.current = undefined;
    this.sent.length = 0;
  }
}

/** A record to resend. */
export interface RetryRecord {
  readonly record: Uint8Array;
  readonly request: number;
  readonly route: number;
}

/** Builds one frame of retries, rewriting each record's route and relative request number. */
export function retryFrame(records: readonly RetryRecord[], base: number): Uint8Array {
  const frame = new Uint8Array(records.reduce((sum, { record }) => sum + record.length, 0));
  const words = new Int32Array(frame.buffer);
  let at = 0;
  for (const { record, request, route } of records) {
    frame.set(record, at);
    const word = at >> 2;
    words[word + RECORD.route] = route;
    words[word + RECORD.request] = request - base;
    words[word + RECORD.key] = (words[word + RECORD.key] as number) | FLAG_RETRY;
    at += record.length;
  }
  return frame;
}

// Short records live on V8's heap, and creating a view would move them off it.
const { readUInt32LE, writeUInt32LE } = Buffer.prototype as Buffer;

/** Copies the encoded key of the record at byte offset `start`. */
export function recordKey(bytes: Uint8Array, start = 0): Uint8Array {
  const length = readUInt32LE.call(bytes, start + RECORD.key * 4) & KEY_LENGTH_MASK;
  return bytes.slice(start + RECORD.headerBytes, start + RECORD.headerBytes + length);
}

/** Decodes the key and the argument of a record, or returns `undefined` if it has no key. */
export function readRecord(record: Uint8Array): { key: unknown; argument: unknown } | undefined {
  if ((readUInt32LE.call(record, RECORD.key * 4) & KEY_LENGTH_MASK) === 0) return undefined;
  const reader = new Reader(record, RECORD.headerBytes);
  const key = readKey(reader);
  if (record[reader.at] === TAG.commandId) readCommandId(reader);
  return { key, argument: readValue(reader) };
}

/** Sets the hash and fingerprint of a keyed record that is addressed directly to a group. */
export function setRecordHash(record: Uint8Array, hash: number, fingerprint: number): void {
  writeUInt32LE.call(record, hash, RECORD.hash * 4);
  writeUInt32LE.call(record, fingerprint, RECORD.fingerprint * 4);
}
