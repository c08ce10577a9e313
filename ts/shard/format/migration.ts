/** Encodes a legacy shard's entries and handoff certificate for a native receiver. */
import { type Writer, writeKey } from "../../base/codec/index.ts";
import { writeByte, writeVarint } from "../../base/codec/writer.ts";
import { type PackedResult, unpackResult } from "../../replica/machine/result.ts";
import { isFinal } from "../../replica/machine/sessions.ts";
import { type WrittenEntry, writeStored } from "../protocol/entry-codec.ts";
import type { Certificate } from "../protocol/requests.ts";
import {
  beginSized,
  endSized,
  writeAmount,
  writeLong,
  writeOutcome,
  writeVarint64,
} from "./fields.ts";

/** Appends a transferred entry or tombstone. */
export function writeNativeEntry(
  writer: Writer,
  { key, version, size, value }: WrittenEntry,
): void {
  const isRemoved = value === undefined;
  writeByte(writer, isRemoved ? 1 : 0);
  const named = beginSized(writer);
  writeKey(writer, key);
  endSized(writer, named);
  writeLong(writer, version);
  writeAmount(writer, size);
  // No expiry time and no chunks.
  writeByte(writer, 0);
  writeByte(writer, 0);
  const content = beginSized(writer);
  if (!isRemoved) writeStored(writer, value);
  endSized(writer, content);
}

/** Appends a handoff certificate. The tally's total size is omitted. */
export function writeNativeCertificate(writer: Writer, certificate: Certificate): void {
  const { tally, clock, index, marks, results } = certificate;
  writeLong(writer, tally.count);
  writeByte(writer, 0);
  writeByte(writer, 0);
  writeVarint64(writer, tally.low, tally.high);
  writeLong(writer, clock);
  writeLong(writer, index);
  writeVarint(writer, marks.length);
  for (const { node, incarnation, acknowledged, heard = 0 } of marks) {
    writeRequest(writer, node, incarnation, acknowledged);
    writeLong(writer, heard);
  }
  writeVarint(writer, results.length);
  for (const [node, incarnation, request, hash, result] of results) {
    writeRequest(writer, node, incarnation, request);
    writeRetained(writer, hash, result);
  }
  // No pending hook events.
  writeByte(writer, 0);
}

function writeRequest(w: Writer, node: number, incarnation: number, request: number): void {
  writeLong(w, node);
  writeVarint(w, incarnation);
  writeLong(w, request);
}

/** Writes a command's result, or marks the command as awaiting retry. */
function writeRetained(w: Writer, hash: number, packed: PackedResult): void {
  const result = unpackResult(packed);
  const hasOutcome = isFinal(result);
  writeVarint(w, hash * 2 + (hasOutcome ? 1 : 0));
  if (hasOutcome) writeOutcome(w, result);
}
