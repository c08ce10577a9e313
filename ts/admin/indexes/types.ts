/** The JSON of the index routes. Field names are wire format. */
import type { IndexView, Json } from "../types.ts";

/** An index, as its shards' leaders confirm it. */
export interface CheckedIndexView extends IndexView {
  readonly progress: number;
  /** The keys that it omits, because a field cannot be a term. */
  readonly invalid: number;
}

/** An index with some of the keys that it omits. */
export interface IndexDetails extends CheckedIndexView {
  readonly invalidKeys: readonly Json[];
  /** Only from adding a unique index that is not ready: groups of keys with the same terms. */
  readonly duplicates?: readonly (readonly Json[])[];
}

/** One page of an index. */
export interface IndexPageView {
  /** `value` is the answer to the request's `query`, if it has one. */
  readonly entries: readonly { readonly key: Json; readonly value?: Json }[];
  /** Selects the next page, or is `null` on the last one. */
  readonly cursor: string | null;
}

/** Describes the state of a build in a few words. */
export function describeProgress({
  progress,
  isReady,
}: Pick<IndexView, "progress" | "isReady">): string {
  if (progress === null) return "unknown";
  if (progress < 1) return `building, ${Math.floor(100 * progress)} %`;
  return isReady ? "ready" : "uniqueness not confirmed";
}
