/**
 * The stamp that may follow a hook event's argument. Unlike the event's log index, it stays the same
 * when the key moves to another shard, and in a backup.
 */
import { randomBytes } from "node:crypto";
import { encodeValue, type Reader, readValue } from "../../base/codec/index.ts";
import type { ChangeStamp } from "../module/module.ts";

/** Zero as a varint that is too long, so no restored call starts with it. */
const MARK = [0x80, 0] as const;
const WRITER: string = randomBytes(6).toString("base64");
let stamps = 0;

/** Adds a new stamp to an event's argument. An expiry, which has none, gets `undefined` as one. */
export function withStamp(argument: Uint8Array, source: string, time: number): Uint8Array {
  const hasEnded = argument.length === 0;
  const stamp: ChangeStamp = [source, time, WRITER, ++stamps];
  const head = hasEnded ? encodeValue(undefined) : argument;
  return Buffer.concat([head, Uint8Array.of(...MARK, Number(hasEnded)), encodeValue(stamp)]);
}

/** Reads the stamp after an argument, if there is one. */
export function readStamp(r: Reader): { stamp: ChangeStamp; hasEnded: boolean } | undefined {
  if (r.bytes[r.at] !== MARK[0] || r.bytes[r.at + 1] !== MARK[1]) return undefined;
  const hasEnded = r.bytes[r.at + MARK.length] === 1;
  r.at += MARK.length + 1;
  return { stamp: readValue(r) as ChangeStamp, hasEnded };
}
