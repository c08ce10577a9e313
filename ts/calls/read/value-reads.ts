/** Reads stored values from a leader's engine, without waiting for that node's event loop. */
import { Reader } from "../../base/codec/reader.ts";
import { copyValue, isPrimitive, readValue } from "../../base/codec/value.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { CallSettings } from "../call.ts";
import { DECLINED, EngineReads, mayWaitForEngine } from "./engine-reads.ts";

/** How long a group's reads take the regular path after its leader has declined one. */
const DECLINED_PAUSE_MS = 50;
/** The same after a failed request. */
const FAILED_PAUSE_MS = 2_000;

/** The dependencies of `ValueReads`. */
export interface ValueReadsContext {
  readonly engine: Pick<NativeEngine, "readValues">;
  /** The responsive remote node that is believed to lead the group, or 0. */
  remoteLeader(group: number): number;
  /** Adds to the node's number of reads in flight. */
  count(reads: number): void;
  /** Counts an answered read toward its shard's load. */
  countLoad(group: number, load: number, missing: number): void;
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
  private readonly requests: EngineReads<PendingRead>;
  /** By group, on the clock of `performance.now()`. */
  private readonly pausedUntil = new Map<number, number>();

  constructor(context: ValueReadsContext) {
    this.context = context;
    this.requests = new EngineReads({
      send: (node, request, timeoutMs) => context.engine.readValues(node, request, timeoutMs),
      count: (reads) => context.count(reads),
      deliver: (reads, response, spentMs) => this.deliver(reads, response, spentMs),
    });
  }

  /** Starts a read, or returns `undefined` if it must take the regular path. */
  read(
    group: number,
    key: unknown,
    encodedKey: Uint8Array,
    call: CallSettings,
  ): Promise<unknown> | undefined {
    const { requests } = this;
    if (!mayWaitForEngine(call) || !requests.accepts(encodedKey) || this.isPaused(group)) return;
    const node = this.context.remoteLeader(group);
    if (node === 0) return;
    const ownKey = isPrimitive(key) ? key : copyValue(key);
    return new Promise((resolve) =>
      requests.add(node, group, encodedKey, { group, key: ownKey, call, resolve }),
    );
  }

  private isPaused(group: number): boolean {
    const until = this.pausedUntil.get(group);
    if (until === undefined) return false;
    if (performance.now() < until) return true;
    this.pausedUntil.delete(group);
    return false;
  }

  private deliver(reads: PendingRead[], response: Uint8Array | null, spentMs: number): void {
    const results = response === null ? null : decodeResponse(response, reads.length);
    const pauseMs = results === null ? FAILED_PAUSE_MS : DECLINED_PAUSE_MS;
    reads.forEach(({ group, key, call, resolve }, at) => {
      if (results !== null && results[at] !== NO_RESULT) {
        this.answered++;
        const missing = results[at] === undefined ? 1 : 0;
        this.context.countLoad(group, 1 - missing, missing);
        resolve(results[at]);
        return;
      }
      this.pausedUntil.set(group, performance.now() + pauseMs);
      resolve(this.context.forward(key, call, spentMs));
    });
  }
}

/** Marks a declined read among a response's results. */
const NO_RESULT = Symbol("declined");

/** Returns `null` for an unreadable response. The regular path then reports the error. */
function decodeResponse(response: Uint8Array, count: number): unknown[] | null {
  const view = new DataView(response.buffer, response.byteOffset, response.length);
  const reader = new Reader(response);
  const results: unknown[] = [];
  try {
    for (let at = 0; results.length < count;) {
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
