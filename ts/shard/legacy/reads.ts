/** The reads by which a legacy shard sends its keys. */
import { Writer } from "../../base/codec/index.ts";
import { TRANSFER_CHUNK_ENTRIES } from "../../base/limits.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { writeNativeEntry } from "../format/migration.ts";
import { writeEntry } from "../protocol/entry-codec.ts";
import {
  type ChangesRead,
  type ChangesReply,
  type ChunkRead,
  type ChunkReply,
  isRequest,
  type ShardRead,
  type ShardReadReply,
} from "../protocol/requests.ts";
import type { ShardState } from "./state.ts";
import { type Copying, type HandedOver, statusImage } from "./status.ts";
import { rejected } from "./transfer.ts";

/** Serves a transfer's read. Any other is told to retry on the native shard. */
export function answerRead(state: ShardState, request: unknown): ShardReadReply | Refusal {
  if (!isRequest(request)) return rejected(state, "no read");
  const read = request as ShardRead;
  if (read.type === "chunk") return readChunk(state, read);
  if (read.type === "changes") return readChanges(state, read);
  if (read.type !== "status") return new Refusal("NOT_YET", "the shard converts before it serves");
  const { status, start, end, keys, size, parking } = state;
  const parked = parking.count;
  return { type: "status", status: statusImage(status), start, end, keys, size, parked };
}

/** Entries of the range in transfer in hash order. */
function readChunk(state: ShardState, read: ChunkRead): ChunkReply | Refusal {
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
function readChanges(state: ShardState, read: ChangesRead): ChangesReply | Refusal {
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
