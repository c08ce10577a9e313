/**
 * Results as plain values: for snapshots and what shards hand to each other, and, as answers, for
 * callers on other nodes.
 */
import { Rows } from "../codec/encoder.ts";
import { encodeBriefly } from "../codec/value.ts";
import type { Result, RetainedResult } from "./machine.ts";
import { EncodedResult, Refusal, type RefusalCode } from "./machine.ts";
import { causeOf, readThrownText, type ThrownText, thrownText } from "./thrown.ts";

/** A result as a value that the codec takes: [0, value], [1, bytes] or [2, code, message, group]. */
export type PackedResult =
  | readonly [0, unknown]
  | readonly [1, Uint8Array]
  | readonly [2, RefusalCode, string, number | undefined];

/**
 * An answer as a value that the codec takes: a packed result, and behind a refusal the texts of what
 * user code threw. Older nodes give none, and pass over those that they are given.
 */
export type PackedAnswer =
  | PackedResult
  | readonly [2, RefusalCode, string, number | undefined, ThrownText];

/** Version of results as they cross to other hosts. */
export const RESULTS_FORMAT = 1;

/** Results of one batch: node, incarnation, request numbers, their results. */
export type BatchResults = readonly [number, number, readonly number[], readonly PackedAnswer[]];

/** Results as they cross to other hosts. */
export function encodeResults(batches: readonly BatchResults[]): Uint8Array {
  return encodeBriefly(new Rows([RESULTS_FORMAT, batches]));
}

/** A retained result as plain values: node, incarnation, request, hash, result. */
export type PackedRetainedResult = readonly [number, number, number, number, PackedResult];

/** The plain form of a result. */
export function packResult(result: Result): PackedResult {
  if (result instanceof EncodedResult) return [1, result.bytes];
  if (result instanceof Refusal) return [2, result.code, result.message, result.group];
  return [0, result];
}

/** The result of a plain form. */
export function unpackResult(packed: PackedResult): Result {
  if (packed[0] === 1) return new EncodedResult(packed[1]);
  if (packed[0] === 2) return new Refusal(packed[1], packed[2], packed[3]);
  return packed[1] as Result;
}

/** The plain form of an answer; `text` is that of what user code threw. */
export function packAnswer(
  result: Result,
  text = result instanceof Refusal ? thrownText(result.thrown) : undefined,
): PackedAnswer {
  if (text === undefined || !(result instanceof Refusal)) return packResult(result);
  return [2, result.code, result.message, result.group, text];
}

/** The answer of a plain form. */
export function unpackAnswer(packed: PackedAnswer): Result {
  const result = unpackResult(packed as PackedResult);
  if (result instanceof Refusal) result.thrown = causeOf(readThrownText(packed[4]));
  return result;
}

/** The plain form of a retained result. */
export function packRetained(kept: RetainedResult): PackedRetainedResult {
  return [kept.node, kept.incarnation, kept.request, kept.hash, packResult(kept.result)];
}

/** The retained result of a plain form. */
export function unpackRetained(packed: PackedRetainedResult): RetainedResult {
  const [node, incarnation, request, hash, result] = packed;
  return { node, incarnation, request, hash, result: unpackResult(result) };
}
