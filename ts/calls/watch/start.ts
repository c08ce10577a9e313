/** Finds the positions from which a new watch reads its shards' feeds. */
import { RaftKVError } from "../../base/errors.ts";
import { Deadline, ENDED, pause, within } from "../../base/flow/deadline.ts";
import { FEED_UNAVAILABLE_MS, HASH_END } from "../../base/limits.ts";
import { CONVERTING_GROUP, conversionError } from "../call.ts";
import type { FeedBatch } from "./items.ts";
import { Cursor, READ_RETRY_MS } from "./tail.ts";

/** Longest retry delay of a starting watch whose shards are unavailable. */
const READ_RETRY_MS_MAX = 500;
/** How long a shard that does not answer delays the writes to the others. */
const OUTAGE_MS = 250;

/** A shard's range, in which this process's writes wait for a starting watch. */
export interface HeldRange {
  readonly group: number;
  readonly start: number;
  readonly end: number;
  /** Idempotent. */
  release(): void;
}

/** What the search needs from its watch. */
export interface StartPorts {
  /** The locally known groups. @throws To end the search. */
  groups(): readonly number[];
  head(group: number): Promise<FeedBatch | null>;
  rewinds(group: number): number;
  missed(): void;
}

interface Head {
  readonly start: number;
  readonly end: number;
  readonly cursor: Cursor;
}

/**
 * Finds a cursor in each shard such that their ranges cover every hash exactly once.
 *
 * Heads are read again until they fit together, which a split or merge can prevent for a moment. If
 * a shard does not answer, the others' heads are kept instead, so that their writes can continue.
 * @throws `NO_LEADER`, or `SHARD_TRANSITION_TIMEOUT` if a legacy shard has not converted
 */
export async function findStart(ports: StartPorts, held: readonly HeldRange[]): Promise<Cursor[]> {
  const kept = new Map<number, Head>();
  for (const deadline = new Deadline(FEED_UNAVAILABLE_MS); ;) {
    const groups = ports.groups();
    const heads = new Map(kept);
    const round = Promise.all(
      groups.map(async (group) => {
        const head = kept.get(group) ?? (await readHead(ports, group));
        if (head !== null) heads.set(group, head);
      }),
    );
    const isSlow = held.length > 0 && (await within(round, OUTAGE_MS, undefined)) === ENDED;
    if (heads.size < groups.length && (isSlow || deadline.spent >= OUTAGE_MS))
      keepAnswered(held, heads, kept);
    await round;
    const parts = [...heads.values()].filter(({ start, end }) => start < end);
    parts.sort((a, b) => a.start - b.start);
    const isWhole = parts.every(({ start }, at) => start === (parts[at - 1]?.end ?? 0));
    if (isWhole && parts.at(-1)?.end === HASH_END) return parts.map(({ cursor }) => cursor);
    if (deadline.isOver()) {
      if (groups.includes(CONVERTING_GROUP)) throw conversionError({});
      const message = "some shards of the keyspace cannot be read; try again later";
      throw new RaftKVError("NO_LEADER", message);
    }
    ports.missed();
    await backOff(deadline.spent);
  }
}

async function readHead(ports: StartPorts, group: number): Promise<Head | null> {
  const rewinds = ports.rewinds(group);
  const batch = await ports.head(group);
  if (batch === null) return null;
  return { start: batch.start, end: batch.end, cursor: new Cursor(group, batch.next, 0, rewinds) };
}

/** Releases the ranges whose heads are known, unless a changed range shows a running transfer. */
function keepAnswered(
  held: readonly HeldRange[],
  heads: ReadonlyMap<number, Head>,
  kept: Map<number, Head>,
): void {
  const answered = held.flatMap((range) => {
    const head = heads.get(range.group);
    return head === undefined ? [] : [{ range, head }];
  });
  if (answered.some(({ range, head }) => range.start !== head.start || range.end !== head.end))
    return;
  for (const { range, head } of answered) {
    kept.set(range.group, head);
    range.release();
  }
}

/** Backs off as an outage lasts, because thousands of watches may be polling independently. */
export function backOff(missedFor: number): Promise<void> {
  return pause(Math.min(READ_RETRY_MS + missedFor / 4, READ_RETRY_MS_MAX));
}
