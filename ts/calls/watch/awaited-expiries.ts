/**
 * Keeps expired keys out of a watch's existing values. The scan reads a page again until the leader
 * has deleted them. Skipping them instead would leave deletions of keys that the consumer never saw.
 */
import { type Key, type KeyIdentity, keyIdentity } from "../../base/codec/key.ts";
import type { ChangedKey, FeedPage } from "./items.ts";

/** Tracks the keys that had expired at the first read of a page. Later expiries cannot delay it. */
export class AwaitedExpiries {
  private readonly isWanted: (item: ChangedKey) => boolean;
  private first: { readonly next: number; keys: ReadonlySet<KeyIdentity> } | undefined;
  private since = 0;

  constructor(isWanted: (item: ChangedKey) => boolean) {
    this.isWanted = isWanted;
  }

  /** The time since the current page was first read. */
  get waitedMs(): number {
    return performance.now() - this.since;
  }

  /** The page, up to where its first read ended, or `null` if it must be read again. */
  settled(page: FeedPage): FeedPage | null {
    const { first } = this;
    if (first === undefined) this.since = performance.now();
    const keys = (page.expired ?? [])
      .filter(this.isWanted)
      .map(({ key }) => keyIdentity(key as Key))
      .filter((key) => first?.keys.has(key) ?? true);
    const next = Math.min(page.next, first?.next ?? page.next);
    this.first = keys.length === 0 ? undefined : { next, keys: new Set(keys) };
    if (keys.length > 0) return null;
    if (next === page.next) return page;
    const items = page.items.filter((item) => item.kind === "changed" && item.hash < next);
    return { index: page.index, next, items };
  }
}
