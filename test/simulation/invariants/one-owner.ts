/**
 * At no time do two shards own a hash, and owned ranges tile the whole space, but for ranges between
 * hand-over and opening (docs/internals/range-transfer.md).
 */
import type { HashRange } from "../../../ts/shard/protocol/status.ts";

const END = 2 ** 27;

/** A shard's range, and any range whose handoff it has not yet seen complete. */
export interface Owner {
  readonly range: HashRange;
  readonly handedOver: HashRange | null;
}

/** `shards` are those of one keyspace, each with everything applied that is committed. */
export function checkOneOwner(shards: readonly Owner[]): void {
  const owned = shards.map(({ range }) => range).filter(({ start, end }) => start < end);
  owned.sort((a, b) => a.start - b.start);
  const handedOver = shards.flatMap((shard) => shard.handedOver ?? []);
  // Neighbours may move at the same time.
  const isInTransfer = (from: number, to: number): boolean =>
    from === to || handedOver.some(({ start, end }) => start === from && isInTransfer(end, to));
  let at = 0;
  for (const { start, end } of [...owned, { start: END, end: END }]) {
    if (start < at) throw new Error(`[${start}, ${at}) has two owners`);
    if (!isInTransfer(at, start)) throw new Error(`[${at}, ${start}) has no owner`);
    at = end;
  }
}
