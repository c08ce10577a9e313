/** The keys that a restore overwrites, which nobody else may write or take a view of meanwhile. */
import { encodeValue, type Key } from "../../base/codec/index.ts";
import { type BlockedKeys, hasPrefix, type KeyPrefix } from "../../base/codec/key-prefix.ts";
import type { KeySelection } from "./requests.ts";

/** The scope of a prefix, or of all keys, as text that JSON can carry. */
export function scopeOf(prefix: KeyPrefix | undefined): string {
  return Buffer.from(encodeValue(prefix)).toString("base64");
}

export function blocksKey(blocked: readonly BlockedKeys[], key: unknown): boolean {
  return blocked.some(({ prefix }) => prefix === undefined || hasPrefix(key as Key, prefix));
}

/** Without bounds, or through a declared index, a selection may have any key. */
export function blocksSelection(
  blocked: readonly BlockedKeys[],
  selection?: Pick<KeySelection, "lower" | "upper" | "index">,
): boolean {
  if (selection === undefined || selection.index !== undefined) return blocked.length > 0;
  return blocked.some(({ lower, upper }) => lower < selection.upper && selection.lower < upper);
}
