/** The caller's side of puts: describes them to the leader's engine, and reads its answers. */
import { Reader } from "../../base/codec/reader.ts";
import { TAG } from "../../base/codec/tags.ts";
import { writeValue } from "../../base/codec/value.ts";
import { Writer } from "../../base/codec/writer.ts";
import { PUT } from "../../replica/addon/frames.ts";
import type { Result } from "../../replica/machine/machine.ts";
import { readAnswer, stale } from "../../shard/format/entry.ts";
import type { Put } from "../../shard/module/module.ts";

/** Larger arguments go to the host, whose admission control bounds uncommitted bytes. */
const PUT_BYTES_MAX = 64 * 1024;
/** Longer TTLs go to the host, which checks that the expiry time is valid. */
const PUT_TTL_MS_MAX = 2 ** 42;

const scratch = new Writer(256);

/**
 * Appends a put's trailer to the argument that `writer` holds from `start` on. The trailer locates
 * the value within the argument, so a host can still execute the record as a command. Returns
 * `false`, having written nothing, if only a host can.
 */
export function writePut(writer: Writer, start: number, argument: object, put: Put): boolean {
  const bytes = writer.length - start;
  const ttl = put.ttl === undefined || put.ttl === Infinity ? null : Math.ceil(put.ttl);
  if (ttl !== null && !(ttl > 0 && ttl <= PUT_TTL_MS_MAX)) return false;
  // An argument with shared references has another tag, and its parts cannot be read alone.
  if (bytes > PUT_BYTES_MAX || writer.bytes[start] !== TAG.object) return false;
  const offset = put.value === undefined ? 0 : measureAround(argument, put.value);
  if (offset < 0) return false;
  const at = (writer.length + 3) >> 2;
  writer.reserve(4 * at + PUT.trailerBytes - writer.length);
  writer.length = 4 * at + PUT.trailerBytes;
  const { words } = writer;
  words[at + PUT.offset] = put.ifAbsent ? offset | PUT.ifAbsent : offset;
  words[at + PUT.length] = offset === 0 ? 0 : bytes - scratch.length;
  words[at + PUT.ttl] = ttl ?? 0;
  words[at + PUT.ttl + 1] = (ttl ?? 0) / 2 ** 32;
  return true;
}

/**
 * Leaves as many bytes in `scratch` as the argument takes without the value. Returns the value's
 * offset, or -1 unless it is a property and all others are primitive.
 */
function measureAround(argument: object, value: unknown): number {
  let offset = -1;
  scratch.reset();
  // In place of the object's tag, and below of its end.
  writeValue(scratch, 0);
  for (const name of Object.keys(argument)) {
    const part = (argument as Record<string, unknown>)[name];
    writeValue(scratch, name);
    if (offset < 0 && Object.is(part, value)) offset = scratch.length;
    else if (typeof part === "object") return -1;
    else writeValue(scratch, part);
  }
  writeValue(scratch, 0);
  return offset;
}

/** Reads the engine's answers. A put that it leaves to the host counts as stale, and is resent. */
export function readPutAnswers(
  bytes: Uint8Array,
  settle: (request: number, result: Result) => void,
): void {
  const reader = new Reader(bytes);
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  while (reader.at < bytes.length) {
    const request = view.getFloat64(reader.at, true);
    reader.at += 8;
    if (bytes[reader.at] === PUT.accepted) {
      reader.at++;
      settle(request, true);
    } else {
      const answer = readAnswer(reader);
      settle(request, typeof answer === "symbol" ? stale() : answer);
    }
  }
}
