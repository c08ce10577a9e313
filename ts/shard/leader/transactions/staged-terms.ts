/** How a transaction changes the unique terms of its keys on one shard. */
import { type Key, type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import type { Gain, UniqueTerm } from "../../protocol/unique-terms.ts";
import type { Losses } from "../unique/term-marks.ts";
import type { UniqueTerms } from "../unique/unique-terms.ts";
import type { StagedKey } from "./staged-key.ts";

/**
 * Only a transaction's final state must be unique. A shared request has a state after each of its
 * transactions, so every term that a key has had must be free, and none counts as given up. If that
 * fails, the transactions run alone.
 */
export function termChangesOf(
  unique: Pick<UniqueTerms, "gainsOf">,
  keys: readonly StagedKey[],
  isShared: boolean,
): { readonly gains: readonly Gain[]; readonly losses: Losses } {
  const losses = new Map<KeyIdentity, readonly UniqueTerm[]>();
  const gains = keys.flatMap(({ cached, terms }) => {
    if (terms === null) return [];
    const { committed, staged, passed } = terms;
    const lost = isShared ? [] : committed.filter((term) => !staged.includes(term));
    losses.set(keyIdentity(cached.key as Key), lost);
    return unique.gainsOf(cached, committed, isShared ? new Set([...passed, ...staged]) : staged);
  });
  return { gains, losses };
}
