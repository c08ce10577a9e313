/**
 * What the leader hook is shown of a command: copies of the key's value before and after it. They are made
 * of bytes when the command is committed, since the live value goes on changing.
 */
import { decodeValue } from "../codec/value.ts";
import { valueIn } from "../shard/alarms.ts";
import type { Change, Content } from "./entry-writer.ts";
import type { PartedValue } from "./parted-value.ts";

/** See the head of this file. */
export interface Shown {
  /** The command's argument, encoded. */
  readonly argument: Uint8Array;
  /** The value before, encoded; `null` where the engine keeps it in pieces. */
  readonly before: Uint8Array | null;
  readonly sizeBefore: number;
  /** What the command did to the key, and what it left. */
  readonly change: Change;
  readonly content: Content;
  readonly sizeAfter: number;
  /** When the life of that ends. */
  readonly endsAfter: number;
}

/** About how many bytes all of it takes. */
export function bytesShown({ argument, before, content }: Shown): number {
  const after = content instanceof Uint8Array ? [content] : content?.pieces.map(([, it]) => it);
  return [argument, before, ...(after ?? [])].reduce((sum, part) => sum + (part?.length ?? 0), 0);
}

/**
 * The values before and after a command. `view` is a value in pieces that is no further than the command,
 * and follows it: of such a value both are the same object.
 */
export function valuesOf(
  { before, change, content }: Shown,
  view: PartedValue | null,
): [unknown, unknown] {
  const former = before === null ? view?.root : decodeValue(before);
  if (change === "keep" || change === "renew") return [former, former];
  if (change === "delete" || content === null) return [former, undefined];
  if (content instanceof Uint8Array) return [former, valueIn(content)];
  view?.follow(content.pieces);
  return [view?.root, view?.root];
}
