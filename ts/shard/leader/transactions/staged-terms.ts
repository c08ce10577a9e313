/** How a transaction changes the unique terms of its keys on one shard, and their check. */
import { type Key, type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import { ENDED, within } from "../../../base/flow/deadline.ts";
import { packAnswer } from "../../../replica/machine/result.ts";
import {
  type KeyedRequest,
  type RelayedTerms,
  retryFor,
  type TransactionReply,
} from "../../protocol/transaction-messages.ts";
import {
  FINDING,
  type TermInsertion,
  termsWithout,
  type UniqueTerm,
  uniqueBlocked,
  uniqueViolation,
} from "../../protocol/unique-terms.ts";
import type { UniqueTerms } from "../unique/unique-terms.ts";
import type { Evaluation, StagedKeys } from "./evaluation.ts";
import type { KeyHold } from "./key-locks.ts";
import { findDuplicates } from "./term-changes.ts";

/** The longest that a request holds its keys for the check of its terms. */
const CHECK_MS_MAX = 1_000;
/** Added to that for each term, since a repetition would have as many. */
const INSERTION_MS = 1;

const NO_TERMS: RelayedTerms = {};

/**
 * Reserves the terms that the staged keys insert until `hold` is released, and returns them.
 *
 * Only a transaction's final state must be unique, but a shared request has a state after each of its
 * transactions. With `duplicates`, the home shard follows the changed keys through these states, so
 * probes skip them. Otherwise every term that a key has had must be free, and none counts as given up.
 */
export function reserveTerms(
  unique: UniqueTerms,
  writer: string,
  hold: KeyHold,
  { keys, termChanges }: StagedKeys,
  { isShared = false, duplicates }: KeyedRequest,
): RelayedTerms {
  if (!unique.isAny) return NO_TERMS;
  const losses = new Map<KeyIdentity, readonly UniqueTerm[]>();
  const insertions = keys.flatMap((key) => {
    if (key.terms === null) return [];
    const { committed, staged, passed } = key.terms;
    const changes = termChanges.get(key);
    const lost = isShared ? [] : termsWithout(committed, staged);
    losses.set(keyIdentity(key.key as Key), changes === undefined ? lost : committed);
    const earlier = duplicates
      ? (changes ?? []).flatMap(({ after }) => after.map(({ term }) => term))
      : passed;
    return unique.insertionsOf(
      key.cached,
      committed,
      isShared ? [...new Set([...earlier, ...staged])] : staged,
    );
  });
  hold.reservation = unique.reserve(writer, insertions, losses);
  hold.reservation.isOrdered = duplicates !== undefined;
  if (termChanges.size > 0)
    return { gains: insertions, termChanges: [...termChanges.values()].flat() };
  return insertions.length > 0 ? { gains: insertions } : NO_TERMS;
}

/**
 * Checks the terms of the shards that this leader decides for, and those that the request relays. Returns `null` if there are none.
 * Otherwise it probes once, and resolves to the attempt's failure, or to `null` if it may be logged.
 */
export function checkTerms(
  unique: Pick<UniqueTerms, "probe" | "blockedAmong">,
  writer: string,
  own: readonly RelayedTerms[],
  request: KeyedRequest & RelayedTerms,
  evaluation: Evaluation,
): Promise<TransactionReply | null> | null {
  const { duplicates: expected } = request;
  const hasOwn = own.some((it) => it !== NO_TERMS);
  if (!hasOwn && request.gains === undefined && !expected?.length) return null;
  const all = [...own, request];
  const insertions = all.flatMap(({ gains = [] }) => gains);
  const judge = (taken: readonly TermInsertion[]): TransactionReply | undefined => {
    if (expected === undefined) return taken[0] && violationBy(taken[0]);
    const changes = all.flatMap(({ termChanges = [] }) => termChanges);
    const duplicates = findDuplicates(changes, taken);
    if (duplicates.map(([place]) => place).join() === expected.join()) return undefined;
    return { type: "retry", reason: "outdated", results: evaluation.onlyRefusals(), duplicates };
  };
  return failureOfInsertions(unique, writer, insertions, judge);
}

function violationBy(insertion: TermInsertion): TransactionReply {
  const { keyspace, key } = insertion;
  const answer = packAnswer(uniqueViolation(insertion));
  return { type: "failed", answer, violator: { keyspace, key } };
}

/** `judge` returns the failure that the taken terms cause, if any. */
async function failureOfInsertions(
  unique: Pick<UniqueTerms, "probe" | "blockedAmong">,
  writer: string,
  insertions: readonly TermInsertion[],
  judge: (taken: readonly TermInsertion[]) => TransactionReply | undefined,
): Promise<TransactionReply | null> {
  const waitMs = CHECK_MS_MAX + INSERTION_MS * insertions.length;
  const findings = await within(unique.probe(writer, insertions), waitMs, undefined);
  if (findings === ENDED) return retryFor("moved");
  const failure = judge(insertions.filter((_, at) => findings[at] === FINDING.taken));
  if (failure !== undefined) return failure;
  if (findings.includes(FINDING.unreachable)) {
    const [blocked] = await unique.blockedAmong(insertions, findings);
    if (blocked === undefined) return retryFor("moved");
    return { type: "failed", answer: packAnswer(uniqueBlocked(blocked)) };
  }
  // Unlike `locked`, this reason makes the coordinator back off.
  return findings.includes(FINDING.contended) ? retryFor("outdated") : null;
}
