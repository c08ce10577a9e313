/**
 * The messages and refusals that keep indexes unique (docs/internals/unique-indexes.md). Field names
 * are wire format, and the refusals are recognized by their texts.
 */

import type { Key } from "../../base/codec/key.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { describeOwner } from "../module/describe-key.ts";

/** An index's number and the encoded terms of an entry in it, as one string that can be a `Map` key. */
export type UniqueTerm = string;

/** A term that a write gives to a key. */
export interface TermInsertion {
  readonly keyspace: string;
  /** The name of the index. */
  readonly index: string;
  readonly term: UniqueTerm;
  readonly key: Key;
  readonly hash: number;
}

/** A key's terms before and after one transaction of a batch. */
export interface TermChange extends Pick<TermInsertion, "keyspace" | "key"> {
  /** The transaction's index in its batch. */
  readonly place: number;
  readonly before: readonly UniqueTerm[];
  readonly after: readonly TermInsertion[];
}

/** A transaction of a batch, and a term that it would duplicate. */
export type Duplicate = readonly [place: number, insertion: TermInsertion];

/** Asks a shard whether a key has, or is about to have, the terms that a writer inserts. */
export interface ProbeRequest {
  readonly type: "probe";
  /** The hashes to answer for. The shard must own the first. */
  readonly start: number;
  readonly end: number;
  readonly writer: string;
  readonly gains: readonly TermInsertion[];
}

/**
 * What a probe found for one term. Of several shards' findings, the highest counts.
 * - `unreachable`: a shard did not answer, or its index is incomplete.
 * - `contended`: another write in flight decides.
 */
export const FINDING = { free: 0, contended: 1, unreachable: 2, taken: 3 } as const;
export type Finding = (typeof FINDING)[keyof typeof FINDING];

/** The findings for the hashes from a probe's start to `end`. */
export interface ProbeReply {
  readonly type: "probed";
  readonly end: number;
  readonly findings: readonly Finding[];
}

/** Part of an empty page of an index, by which `get` detects a term that has moved meanwhile. */
export interface QuietTime {
  /** For how long no atomic write has taken the terms at the page's lower bound from the shard. */
  readonly quietMs?: number;
}

export function uniqueTerm(index: number, terms: string): UniqueTerm {
  return `${index}:${terms}`;
}

/** The terms that are not among `others`, in linear time. A key can have thousands. */
export function termsWithout(
  terms: readonly UniqueTerm[],
  others: readonly UniqueTerm[],
): UniqueTerm[] {
  if (others.length <= 1) return terms.filter((term) => term !== others[0]);
  const excluded = new Set(others);
  return terms.filter((term) => !excluded.has(term));
}

/** The inverse of `uniqueTerm`. */
export function partsOf(term: UniqueTerm): readonly [index: number, terms: string] {
  const colon = term.indexOf(":");
  return [Number(term.slice(0, colon)), term.slice(colon + 1)];
}

const VIOLATION = /^the unique index ([\w-]+) refuses /;
const UNCHECKED = /^a write could not be checked in time against (?:the unique index ([\w-]+))?/;

/** The refusal for a term that another key has. It omits the term, since it may be logged. */
export function uniqueViolation({ index, keyspace, key }: TermInsertion): Refusal {
  const message =
    `the unique index ${index} refuses a write to ${describeOwner(keyspace, key)}, because another ` +
    "key has the same values in the index's fields. Use other values, or change that key first";
  return new Refusal("COMMAND_FAILED", message);
}

/** The refusal for a check that did not finish. Without a term, the leader lacked the indexes. */
export function uniqueUnchecked(insertion: TermInsertion | undefined): Refusal {
  const obstacle =
    insertion === undefined
      ? "the keyspace's latest indexes, which the shard's leader has yet to learn of"
      : `the unique index ${insertion.index}, which needs an answer from every shard of the keyspace`;
  const message = `a write could not be checked in time against ${obstacle}. Check \`npx raft-kv status\` and try again`;
  return new Refusal("COMMAND_FAILED", message);
}

/** The refusal for a term that cannot be checked before a rollout and its conversion have ended. */
export function uniqueBlocked({ index }: TermInsertion): Refusal {
  const message =
    `a write could not be checked in time against the unique index ${index}, because a model's ` +
    "upgrade changes its fields. Finish the deployment or roll it back, and retry once the index is ready";
  return new Refusal("COMMAND_FAILED", message);
}

/** The error code and the index of the refusals above, or `null` for any other. */
export function uniqueFailureOf({ code, message }: Refusal): {
  readonly code: "UNIQUE_VIOLATION" | "SHARD_BUSY";
  readonly index: string | undefined;
} | null {
  if (code !== "COMMAND_FAILED") return null;
  const violated = VIOLATION.exec(message)?.[1];
  if (violated !== undefined) return { code: "UNIQUE_VIOLATION", index: violated };
  const unchecked = UNCHECKED.exec(message);
  return unchecked && { code: "SHARD_BUSY", index: unchecked[1] };
}
