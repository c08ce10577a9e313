/** Converts results to encodable tuples, for snapshots, transfers and replies to other nodes. */
import { Rows } from "../../base/codec/encoder.ts";
import { decodeValue, encodePooled } from "../../base/codec/value.ts";
import type { Result, RetainedResult } from "./machine.ts";
import { EncodedResult, Refusal, type RefusalCode } from "./machine.ts";
import { ReceivedThrown, readThrownText, type ThrownText, thrownText } from "./thrown.ts";

/** `[0, primitive]`, `[1, encodedObject]` or `[2, code, message, group]`. */
export type PackedResult =
  | readonly [0, unknown]
  | readonly [1, Uint8Array]
  | readonly [2, RefusalCode, string, number | undefined];

/**
 * A packed result that may include the callback's exception. Its properties come separately
 * from its strings.
 */
export type PackedAnswer =
  | PackedResult
  | readonly [
      2,
      RefusalCode,
      string,
      number | undefined,
      strings: unknown,
      ...ThrownText[number][],
    ];

/** The version of the wire format for results. */
export const RESULTS_FORMAT = 1;

/** Results of one batch: node, incarnation, request numbers, their results. */
export type BatchResults = readonly [number, number, readonly number[], readonly PackedAnswer[]];

/** Encodes results for another node. */
export function encodeResults(batches: readonly BatchResults[]): Uint8Array {
  return encodePooled(new Rows([RESULTS_FORMAT, batches]));
}

/** A retained result as plain values: node, incarnation, request, hash, result. */
export type PackedRetainedResult = readonly [number, number, number, number, PackedResult];

/** Converts a result to its tuple. */
export function packResult(result: Result): PackedResult {
  if (result instanceof EncodedResult) return [1, result.bytes];
  if (result instanceof Refusal) return [2, result.code, result.message, result.group];
  return [0, result];
}

/** The inverse of `packResult`. */
export function unpackResult(packed: PackedResult): Result {
  if (packed[0] === 1) return new EncodedResult(packed[1]);
  if (packed[0] === 2) return new Refusal(packed[1], packed[2], packed[3]);
  return packed[1] as Result;
}

/** Like `packResult`, but includes the callback's exception. */
export function packAnswer(
  result: Result,
  text = result instanceof Refusal ? thrownText(result.thrown) : undefined,
): PackedAnswer {
  if (text === undefined || !(result instanceof Refusal)) return packResult(result);
  return [2, result.code, result.message, result.group, text.slice(0, 3), ...text.slice(3)];
}

/** The value of an answer that is no refusal. */
export function answerValue(packed: PackedAnswer): unknown {
  return packed[0] === 1 ? decodeValue(packed[1]) : packed[1];
}

/** Whether `unpackAnswer` would give a `Refusal`. */
export function isRefusal(packed: PackedAnswer): boolean {
  return packed[0] === 2;
}

/** Whether two answers are equal. Unlike encoding them, this copies no stack. */
export function isSameAnswer(a: PackedAnswer, b: PackedAnswer): boolean {
  return isSamePart(a, b);
}

function isSamePart(a: unknown, b: unknown): boolean {
  if (a instanceof Uint8Array) return b instanceof Uint8Array && Buffer.compare(a, b) === 0;
  if (!Array.isArray(a) || !Array.isArray(b)) return Object.is(a, b);
  return a.length === b.length && a.every((part, at) => isSamePart(part, b[at]));
}

/** The inverse of `packAnswer`. */
export function unpackAnswer(packed: PackedAnswer): Result {
  const result = unpackResult(packed as PackedResult);
  if (!(result instanceof Refusal)) return result;
  const [, , , , strings, ...properties] = packed as readonly unknown[];
  const text = readThrownText(Array.isArray(strings) && [...strings, ...properties]);
  if (text !== undefined) result.thrown = new ReceivedThrown(text);
  return result;
}

/** Converts a retained result to its tuple. */
export function packRetained(kept: RetainedResult): PackedRetainedResult {
  return [kept.node, kept.incarnation, kept.request, kept.hash, packResult(kept.result)];
}

/** The inverse of `packRetained`. */
export function unpackRetained(packed: PackedRetainedResult): RetainedResult {
  const [node, incarnation, request, hash, result] = packed;
  return { node, incarnation, request, hash, result: unpackResult(result) };
}
