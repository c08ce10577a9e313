/** Reads pending hook events from the engine and tracks their delivery. */

import {
  decodeValue,
  encodeValue,
  type Key,
  type KeyIdentity,
  keyIdentity,
  Reader,
  readKey,
  readValue,
  Writer,
  writeValue,
} from "../../../base/codec/index.ts";
import { readVarint } from "../../../base/codec/reader.ts";
import { TAG } from "../../../base/codec/tags.ts";
import { writeBytes } from "../../../base/codec/writer.ts";
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import { ChunkedValue } from "../../cache/chunked-value.ts";
import { HookView } from "../../cache/hook-view.ts";
import type { EntryWriter, ValueChunk } from "../../format/entry.ts";
import { readAmount, readLong, readSized } from "../../format/fields.ts";
import { readStamp } from "../../format/hook-stamps.ts";
import { decodeStoredValue } from "../../module/alarms.ts";
import type { HookCall, ShardObserver } from "../../module/observer.ts";
import { HOOK_CALL_SIZE, writeBackupEntryHeader } from "../../protocol/entry-codec.ts";

/** Longest delay before the delivery of a hook event is recorded in the log. */
export const HOOK_DELIVERED_MS_MAX = 500;

const HEAD_BYTES = 32;
const NOTHING = Buffer.alloc(HEAD_BYTES);
/** Replaces the before image's marker when the change is a chunk patch. */
const CHUNK_PATCH = 2;
/** The page size for reading events. */
const READ_BYTES: number = 1024 * 1024;

/** A committed hook event. */
export interface HookEvent extends HookCall {
  /** The log index of its entry. */
  readonly index: number;
}

/** The log index up to which hook events have been delivered. */
export interface DeliveryProgress {
  readonly deliveredUpTo: number;
  markDelivered(index: number): void;
}

/** Where a shard's pending events are read. */
export interface HookEventSource {
  readonly engine: Pick<NativeEngine, "pendingHookEvents">;
  readonly group: number;
  /** See `ReadGate.expose`. */
  expose(index: number): void;
}

/** Delivers pending events up to log index `upTo`, without retries. */
export function deliverPending(
  { engine, group, expose }: HookEventSource,
  mark: DeliveryProgress,
  observer: ShardObserver,
  upTo: number,
): void {
  const after = mark.deliveredUpTo;
  for (let from = 0; ;) {
    const page = new HookEventPage(engine.pendingHookEvents(group, after, from, READ_BYTES, true));
    if (page.length === 0) return;
    for (const it of page.calls()) {
      from++;
      const { before, sizeBefore, key, argument, ret, left, sizeAfter, index } = it;
      if (index > upTo) return;
      expose(index);
      try {
        if (it.hasEnded) observer.expired?.(before, sizeBefore, key);
        else if (it.alarm !== null)
          observer.alarmFired?.(before, sizeBefore, key, it.alarm, left, sizeAfter);
        else observer.committed(before, sizeBefore, key, argument, ret, left, sizeAfter);
      } catch (thrown) {
        observer.hookFailed(thrown);
      }
      mark.markDelivered(index);
    }
  }
}

/** A chunked value and its size, as of the last decoded event. */
interface SizedView {
  readonly view: HookView;
  size: number;
}

/** A page of pending events from the engine. */
export class HookEventPage {
  /** The total number of pending events, and their approximate memory use in the engine. */
  readonly count: number;
  readonly retainedBytes: number;
  /** How many hashes the shard owns. */
  readonly hashes: number;
  /** The log index of the oldest pending event, or 0 if there is none. */
  readonly first: number;
  /** The size of this page's events in bytes. */
  readonly length: number;
  private readonly reader: Reader;
  private readonly views = new Map<KeyIdentity, SizedView>();

  /** `null`: there is no such shard. */
  constructor(given: Buffer | null) {
    const bytes = given ?? NOTHING;
    this.count = bytes.readDoubleLE(0);
    this.retainedBytes = bytes.readDoubleLE(8);
    this.hashes = bytes.readDoubleLE(16);
    this.first = bytes.readDoubleLE(24);
    this.length = bytes.length - HEAD_BYTES;
    this.reader = new Reader(bytes, HEAD_BYTES);
  }

  /**
   * Decodes the events, skipping the values of unwanted keys. Those of a chunked value come from
   * a `HookView`.
   */
  *calls(isWanted?: (key: Key) => boolean): Generator<HookEvent, void> {
    const { reader: r } = this;
    while (r.at < r.bytes.length) {
      const index = readLong(r);
      const key = readKey(new Reader(readSized(r)));
      yield { index, key, ...this.readCall(r, key, isWanted?.(key) === false) };
    }
  }

  /**
   * Encodes the events as backup entries. A restore logs each value as the argument of an event that
   * changes nothing: the call's argument, where 0.5.0 stops reading, and then the whole call.
   */
  toEntries(): { readonly count: number; readonly entries: Uint8Array } {
    const { reader: r } = this;
    const writer = new Writer();
    let count = 0;
    for (; r.at < r.bytes.length; count++) {
      readLong(r);
      const [key, from] = [readSized(r), r.at];
      const argument = readSized(new Reader(r.bytes, from));
      this.readCall(r, undefined, true);
      const head = argument.length === 0 ? encodeValue(undefined) : argument;
      writeBackupEntryHeader(writer, { hash: 0, fingerprint: 0, size: HOOK_CALL_SIZE, ends: 0 });
      writeBytes(writer, key);
      writeValue(writer, new Uint8Array(Buffer.concat([head, r.bytes.subarray(from, r.at)])));
    }
    return { count, entries: writer.copy() };
  }

  private readCall(r: Reader, key: unknown, skips: boolean): Omit<HookCall, "key"> {
    const encoded = readSized(r);
    const isAlarm = encoded[0] === TAG.alarms;
    const rest = new Reader(encoded, isAlarm ? 1 : 0);
    const argument = encoded.length === 0 || skips ? undefined : readValue(rest);
    const { stamp, hasEnded = encoded.length === 0 } = (skips ? undefined : readStamp(rest)) ?? {};
    const alarm = isAlarm ? String(argument) : null;
    const hasResult = readVarint(r) === 1;
    let ret: unknown;
    if (hasResult) {
      // Skip the outcome kind: failed commands have no events.
      readVarint(r);
      const result = readSized(r);
      if (!skips) ret = decodeValue(result);
    }
    const isRestored = !skips && !hasResult && rest.at < encoded.length;
    const [before, sizeBefore, left, sizeAfter] =
      r.bytes[r.at] === CHUNK_PATCH
        ? this.follow(key)
        : [
            ...readValueAndSize(r, skips || isRestored),
            ...readValueAndSize(r, skips || isRestored),
          ];
    if (isRestored) return this.readCall(rest, key, false);
    return {
      argument,
      ret,
      before,
      sizeBefore,
      left,
      sizeAfter,
      hasEnded,
      alarm,
      ...(stamp && { stamp }),
    };
  }

  private follow(key: unknown): [unknown, number, unknown, number] {
    const { reader: r, views } = this;
    const identity = keyIdentity(key as Key);
    r.at++;
    if (readVarint(r) === 1) {
      const size = readAmount(r);
      const value = new ChunkedValue(readChunks(readSized(r)), size, () => []);
      views.set(identity, { view: new HookView(value), size });
    }
    const known = views.get(identity) as SizedView;
    const sizeBefore = known.size;
    const [before, after] = known.view.follow(readChunks(readSized(r)));
    known.size = readAmount(r);
    return [before, sizeBefore, after, known.size];
  }
}

function readChunks(bytes: Uint8Array): ValueChunk[] {
  const r = new Reader(bytes);
  const chunks: ValueChunk[] = [];
  while (r.at < bytes.length) {
    const twice = readLong(r);
    chunks.push([Math.floor(twice / 2), twice % 2 === 0 ? null : readSized(r)]);
  }
  return chunks;
}

function readValueAndSize(r: Reader, skips: boolean): [value: unknown, size: number] {
  if (readVarint(r) === 0) return [undefined, 0];
  const size = readAmount(r);
  const value = readSized(r);
  return [skips ? undefined : decodeStoredValue(value), size];
}

/** Tracks the log index up to which hook events are delivered, and replicates it promptly. */
export class DeliveryWatermark implements DeliveryProgress {
  deliveredUpTo = 0;
  private isWritten = true;
  private timer: NodeJS.Timeout | undefined;
  private readonly write: () => void;

  /** `write` proposes an entry that contains only the mark. */
  constructor(write: () => void) {
    this.write = write;
  }

  /** Marks the events up to this log index as delivered. */
  markDelivered(index: number): void {
    if (index <= this.deliveredUpTo) return;
    this.deliveredUpTo = index;
    this.isWritten = false;
    // Usually the next entry carries the mark before the timer fires.
    this.timer ??= setTimeout(() => this.flush(), HOOK_DELIVERED_MS_MAX).unref();
  }

  /** Proposes the mark now. Returns `false` if it has been proposed already. */
  flush(): boolean {
    clearTimeout(this.timer);
    this.timer = undefined;
    if (this.isWritten) return false;
    this.write();
    return true;
  }

  /** Adds the mark to an entry if it has advanced. Returns the number of sections added. */
  addTo(writer: EntryWriter): number {
    if (this.isWritten) return 0;
    this.isWritten = true;
    writer.addHookDelivered(this.deliveredUpTo);
    return 1;
  }

  /** Cancels the pending write. */
  clear(): void {
    clearTimeout(this.timer);
    this.timer = undefined;
    this.isWritten = true;
  }
}
