/** Reads stored values from a leader's engine, without waiting for that node's event loop. */
import { Reader } from "../../base/codec/reader.ts";
import { copyValue, isPrimitive, readValue } from "../../base/codec/value.ts";
import { Writer } from "../../base/codec/writer.ts";
import { Batcher } from "../../base/flow/batcher.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { CallSettings } from "../call.ts";

/** The engine's limit on keys per request. */
const KEYS_PER_REQUEST_MAX = 256;
/** Longer keys take the regular path, which limits the size of requests. */
const KEY_BYTES_MAX = 1024;
/** Bounds the responses in flight, which have at most 256 KiB each. */
const REQUESTS_IN_FLIGHT_MAX = 32;
/** Half of a read's default attempt. The regular path deals with an unresponsive leader. */
const REQUEST_TIMEOUT_MS = 250;
/** How long a group's reads take the regular path after its leader has declined one. */
const DECLINED_PAUSE_MS = 50;
/** The same after a failed request. */
const FAILED_PAUSE_MS = 2_000;
/** Stands in place of a value's length in a response. */
const DECLINED = -1;

/** The dependencies of `ValueReads`. */
export interface ValueReadsContext {
  readonly engine: Pick<NativeEngine, "readValues">;
  /** The responsive remote node that is believed to lead the group, or 0. */
  remoteLeader(group: number): number;
  /** Adds to the node's number of reads in flight. */
  count(reads: number): void;
  /** Repeats a read on the regular path. `spentMs` of its timeout are used up. */
  forward(key: unknown, call: CallSettings, spentMs: number): Promise<unknown>;
}

interface PendingRead {
  readonly group: number;
  readonly key: unknown;
  readonly call: CallSettings;
  resolve(value: unknown): void;
}

/**
 * A shortcut for a query whose result is the stored value itself, such as the plain store's `get`.
 * The leader's engine answers under its lease (`incoming/value_reads.rs`), which saves two thread
 * switches and all JavaScript on that node.
 *
 * The shortcut never fails a read. Whatever the engine declines, or does not answer in time, is
 * repeated on the regular path. The group then stays on that path briefly, so that few reads pay for
 * two round trips.
 */
export class ValueReads {
  /** How many reads an engine has answered. */
  answered = 0;
  private readonly context: ValueReadsContext;
  /** Unsent reads by node, and their encoded requests. */
  private readonly open = new Map<number, { reads: PendingRead[]; request: Writer }>();
  private readonly spareWriters: Writer[] = [];
  /** By group, on the clock of `performance.now()`. */
  private readonly pausedUntil = new Map<number, number>();
  private inFlight = 0;
  private readonly batcher = new Batcher(
    () => {
      for (const node of this.open.keys()) this.send(node);
    },
    () => this.inFlight > 0,
  );

  constructor(context: ValueReadsContext) {
    this.context = context;
  }

  /** Starts a read, or returns `undefined` if it must take the regular path. */
  read(
    group: number,
    key: unknown,
    encodedKey: Uint8Array,
    call: CallSettings,
  ): Promise<unknown> | undefined {
    const isPlain =
      call.signal === undefined &&
      call.consistency === "linearizable" &&
      call.timeout >= 2 * REQUEST_TIMEOUT_MS;
    if (!isPlain || encodedKey.length > KEY_BYTES_MAX) return;
    if (this.inFlight >= REQUESTS_IN_FLIGHT_MAX || this.isPaused(group)) return;
    const node = this.context.remoteLeader(group);
    if (node === 0) return;
    const ownKey = isPrimitive(key) ? key : copyValue(key);
    let batch = this.open.get(node);
    if (batch === undefined) {
      batch = { reads: [], request: this.spareWriters.pop() ?? new Writer() };
      this.open.set(node, batch);
    }
    const { reads, request } = batch;
    appendKey(request, group, encodedKey);
    const result = new Promise((resolve) => reads.push({ group, key: ownKey, call, resolve }));
    this.context.count(1);
    if (reads.length < KEYS_PER_REQUEST_MAX) this.batcher.add();
    else this.send(node);
    return result;
  }

  private isPaused(group: number): boolean {
    const until = this.pausedUntil.get(group);
    if (until === undefined) return false;
    if (performance.now() < until) return true;
    this.pausedUntil.delete(group);
    return false;
  }

  private send(node: number): void {
    const batch = this.open.get(node);
    if (batch === undefined) return;
    const { reads, request } = batch;
    const sentAt = performance.now();
    this.open.delete(node);
    this.inFlight++;
    const finish = (response: Uint8Array | null) => {
      this.inFlight--;
      this.context.count(-reads.length);
      this.deliver(reads, response, sentAt);
    };
    this.context.engine
      .readValues(node, request.bytes.subarray(0, request.length), REQUEST_TIMEOUT_MS)
      .then(finish, () => finish(null));
    request.reset();
    this.spareWriters.push(request);
  }

  /** Settles the reads of one request. `response` is `null` if the request failed. */
  private deliver(reads: PendingRead[], response: Uint8Array | null, sentAt: number): void {
    const results = response === null ? null : decodeResponse(response, reads.length);
    const pauseMs = results === null ? FAILED_PAUSE_MS : DECLINED_PAUSE_MS;
    reads.forEach(({ group, key, call, resolve }, at) => {
      if (results !== null && results[at] !== NO_RESULT) {
        this.answered++;
        resolve(results[at]);
        return;
      }
      const now = performance.now();
      this.pausedUntil.set(group, now + pauseMs);
      // A stall of this event loop does not count against the timeout.
      resolve(this.context.forward(key, call, Math.min(now - sentAt, REQUEST_TIMEOUT_MS)));
    });
  }
}

function appendKey(request: Writer, group: number, encodedKey: Uint8Array): void {
  request.reserve(8 + encodedKey.length);
  request.view.setUint32(request.length, group, true);
  request.view.setUint32(request.length + 4, encodedKey.length, true);
  request.bytes.set(encodedKey, request.length + 8);
  request.length += 8 + encodedKey.length;
}

/** Marks a declined read among a response's results. */
const NO_RESULT = Symbol("declined");

/** Returns `null` for an unreadable response. The regular path then reports the error. */
function decodeResponse(response: Uint8Array, count: number): unknown[] | null {
  const view = new DataView(response.buffer, response.byteOffset, response.length);
  const reader = new Reader(response);
  const results: unknown[] = [];
  try {
    for (let at = 0; results.length < count; ) {
      const length = view.getInt32(at, true);
      reader.reset(response, at + 4);
      results.push(length > 0 ? readValue(reader) : length === DECLINED ? NO_RESULT : undefined);
      at += 4 + Math.max(length, 0);
    }
    return results;
  } catch {
    return null;
  }
}
