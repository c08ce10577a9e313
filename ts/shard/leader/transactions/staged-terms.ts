/** How a transaction changes the unique terms of its keys on one shard, and their check. */
import { type Key, type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import { ENDED, within } from "../../../base/flow/deadline.ts";
import { packAnswer } from "../../../replica/machine/result.ts";
import {
  type KeyedRequest,
  retryFor,
  type TransactionReply,
} from "../../protocol/transaction-messages.ts";
import {
  FINDING,
  type Gain,
  type UniqueTerm,
  uniqueViolation,
} from "../../protocol/unique-terms.ts";
import type { UniqueTerms } from "../unique/unique-terms.ts";
import type { KeyHold } from "./key-locks.ts";
import type { StagedKey } from "./staged-key.ts";

/** The longest that a request holds its keys for the check of its terms. */
const CHECK_MS_MAX = 1_000;

export const NO_GAINS: readonly Gain[] = [];

/**
 * Marks the terms that the staged keys gain until `hold` is released, and returns those gains.
 *
 * Only a transaction's final state must be unique. A shared request has a state after each of its
 * transactions, so every term that a key has had must be free, and none counts as given up. If that
 * fails, the transactions run alone.
 */
export function markTerms(
  unique: UniqueTerms,
  writer: string,
  hold: KeyHold,
  keys: readonly StagedKey[],
  { isShared = false }: Pick<KeyedRequest, "isShared">,
): readonly Gain[] {
  if (!unique.isAny) return NO_GAINS;
  const losses = new Map<KeyIdentity, readonly UniqueTerm[]>();
  const gains = keys.flatMap(({ cached, terms }) => {
    if (terms === null) return [];
    const { committed, staged, passed } = terms;
    const lost = isShared ? [] : committed.filter((term) => !staged.includes(term));
    losses.set(keyIdentity(cached.key as Key), lost);
    return unique.gainsOf(cached, committed, isShared ? new Set([...passed, ...staged]) : staged);
  });
  hold.marks = unique.mark(writer, gains, losses);
  return gains;
}

/** Probes once. Resolves to `null` if all terms are free, and otherwise to the attempt's failure. */
export async function failureOfGains(
  unique: Pick<UniqueTerms, "probe">,
  writer: string,
  gains: readonly Gain[],
): Promise<TransactionReply | null> {
  const findings = await within(unique.probe(writer, gains), CHECK_MS_MAX, undefined);
  if (findings === ENDED) return retryFor("moved");
  const taken = gains[findings.indexOf(FINDING.taken)];
  if (taken !== undefined) return { type: "failed", answer: packAnswer(uniqueViolation(taken)) };
  if (findings.includes(FINDING.unreachable)) return retryFor("moved");
  // Unlike `locked`, this reason makes the coordinator back off.
  return findings.includes(FINDING.contended) ? retryFor("outdated") : null;
}
