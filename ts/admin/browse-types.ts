/** The JSON that the key browser receives. Field names are wire format. */
import type { Json } from "./types.ts";

/** A stored value as text, with its metadata. */
export interface ValuePreview {
  readonly text: string;
  readonly isTruncated: boolean;
  /** The remaining milliseconds, `null` for no TTL. Omitted if the shard's leader is too old. */
  readonly ttl?: number | null;
  readonly shard: string;
}

/** A key with its value. */
export interface BrowsedKey extends ValuePreview {
  /** In tagged JSON. */
  readonly key: Json;
}

/** One page of the key browser. */
export interface BrowsedPage {
  readonly entries: readonly BrowsedKey[];
  readonly order: "hash" | "key" | "index";
  /** For an index, the keys that it omits because a field cannot be a term. */
  readonly omitted?: number;
  /** The keys that were examined. In hash order, a page may end before any of them has matched. */
  readonly scanned: number;
  /** Selects the next page, or is `null` on the last one. */
  readonly cursor: string | null;
}
