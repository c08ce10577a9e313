/** Serves `ShardRead` requests on a legacy shard. */
import { keyIdentity, Writer } from "../../base/codec/index.ts";
import { TRANSFER_CHUNK_ENTRIES } from "../../base/limits.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { writeNativeEntry } from "../format/migration.ts";
import { describeValue } from "../module/describe.ts";
import type { KeyIdentity, ShardEntry } from "../protocol/entry.ts";
import { writeEntry } from "../protocol/entry-codec.ts";
import { outsideRefusal } from "../protocol/ownership.ts";
import {
  type AnswerRead,
  type ChangesRead,
  type ChangesReply,
  type ChunkRead,
  type ChunkReply,
  isRequest,
  type KeysReply,
  type ShardRead,
  type StatisticsReply,
  type StatusReply,
  type ValueRead,
  type ValueReply,
} from "../protocol/requests.ts";
import type { ShardState } from "./state.ts";
import { type Copying, type HandedOver, statusImage } from "./status.ts";
import { rejected } from "./transfer.ts";

/** The shard methods that reads need. */
export interface ReadableShard {
  find(hash: number, fingerprint: number, identity: KeyIdentity): ShardEntry | undefined;
  answer(entry: ShardEntry, argument: unknown): unknown;
  answerMissing(): undefined;
  statistics(): StatisticsReply;
}

/** Serves a read. Returns a reply, a query's result or a `Refusal`. */
export function answerRead(shard: ReadableShard, state: ShardState, request: unknown): unknown {
  if (!isRequest(request)) return rejected(state, `no read: ${describeValue(request)}`);
  const read = request as ShardRead;
  switch (read.type) {
    case "status":
      return readStatus(state);
    case "statistics":
      return shard.statistics();
    case "keys":
      if (read.from < state.start || read.from >= state.end)
        return outsideRefusal(state, read.from);
      return readKeys(state, read.from, Math.max(1, read.limit));
    case "chunk":
      return readChunk(state, read);
    case "changes":
      return readChanges(state, read);
    case "answer":
      return readAnswer(shard, state, read);
    case "value":
      return readValue(shard, state, read);
    default:
      return rejected(state, `no read of type ${describeValue((read as ShardRead).type)}`);
  }
}

function readAnswer(shard: ReadableShard, state: ShardState, read: AnswerRead): unknown {
  if (read.hash < state.start || read.hash >= state.end) return outsideRefusal(state, read.hash);
  const entry = find(shard, read);
  return entry === undefined ? shard.answerMissing() : shard.answer(entry, read.argument);
}

function readValue(shard: ReadableShard, state: ShardState, read: ValueRead): ValueReply | Refusal {
  if (read.hash < state.start || read.hash >= state.end) return outsideRefusal(state, read.hash);
  const entry = find(shard, read);
  const { value, size } = entry ?? { value: undefined, size: 0 };
  return { type: "value", found: entry !== undefined, value, size, endsAt: 0 };
}

function find(shard: ReadableShard, { hash, fingerprint, key }: AnswerRead | ValueRead) {
  const identity = keyIdentity(key as Parameters<typeof keyIdentity>[0]);
  return shard.find(hash, fingerprint, identity);
}

/** Status, owned range and statistics. */
export function readStatus(state: ShardState): StatusReply {
  const { status, start, end, keys, size, parking } = state;
  const parked = parking.count;
  return { type: "status", status: statusImage(status), start, end, keys, size, parked };
}

/** A page of the owned keys. `from` is owned. */
export function readKeys(state: ShardState, from: number, limit: number): KeysReply {
  const { entries, next } = state.table.page(from, state.end, limit);
  const keys = entries.filter(({ value }) => value !== undefined).map(({ key }) => key);
  return { type: "keys", keys, next, end: state.end };
}

/** Entries of the range in transfer in hash order. */
export function readChunk(state: ShardState, read: ChunkRead): ChunkReply | Refusal {
  const status = sending(state, read.transfer);
  if (status instanceof Refusal) return status;
  const writer = new Writer();
  const write = writerOf(read);
  let count = 0;
  let last = -1;
  let cursor: number | null = null;
  state.table.walk(Math.max(Number(read.cursor), status.start), status.end, (entry) => {
    if (isFull(writer, count, read) && entry.hash !== last) {
      cursor = entry.hash;
      return false;
    }
    last = entry.hash;
    // Tombstones are sent by `readChanges`.
    if (entry.value === undefined) return true;
    write(writer, entry);
    count++;
    return true;
  });
  return { type: "chunk", entries: writer.bytes.slice(0, writer.length), count, cursor };
}

/** Entries of the range in transfer in version order, tombstones as well. */
export function readChanges(state: ShardState, read: ChangesRead): ChangesReply | Refusal {
  const status = sending(state, read.transfer);
  if (status instanceof Refusal) return status;
  const writer = new Writer();
  const write = writerOf(read);
  let count = 0;
  let watermark = Math.max(read.after, status.changes.since);
  let isLast = true;
  status.changes.walk(watermark, (entry) => {
    if (isFull(writer, count, read)) {
      isLast = false;
      return false;
    }
    write(writer, entry);
    watermark = entry.version;
    count++;
    return true;
  });
  const left = isLast ? 0 : status.changes.countAfter(watermark);
  const entries = writer.bytes.slice(0, writer.length);
  return { type: "changes", entries, count, watermark, left };
}

/** Selects the encoding for the receiver's format. */
function writerOf({ isForKept }: ChunkRead | ChangesRead): typeof writeEntry {
  return isForKept === true ? writeNativeEntry : writeEntry;
}

/** The entry limit keeps the receiver from blocking its event loop. */
function isFull(writer: Writer, count: number, read: { readonly bytes: number }): boolean {
  return writer.length >= Math.max(1, read.bytes) || count >= TRANSFER_CHUNK_ENTRIES;
}

function sending(state: ShardState, transfer: number): Copying | HandedOver | Refusal {
  const { status } = state;
  const isSending = status.type === "copying" || status.type === "handedOver";
  if (isSending && status.transfer === transfer) return status;
  return rejected(state, `transfer ${transfer} sends nothing from here`);
}
