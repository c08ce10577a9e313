/**
 * Results that a shard keeps for senders that it has not heard of for long. A sender settles them with its next
 * command on the shard, which never comes from a node that is gone or has no more use for the shard.
 *
 * The leader may settle them in its place: a request that comes again then gets `STALE` and is not applied, and later
 * ones of the sender are taken as ever. They are found in the beginning of a snapshot, see docs/internals/state.md.
 */
import { Reader } from "../codec/reader.ts";
import { UNSETTLED_RESULTS_MS } from "../limits.ts";
import type { KeptShardState } from "../native/engine-types.ts";
import { readLong } from "../shard/numbers.ts";
import type { HashRange } from "../shard/status.ts";
import type { Settled } from "./senders.ts";

const CHECKSUM_BYTES = 8;
/** The kind of a unit and its length take no more than this, and neither does what is read of a result. */
const NUMBERS_BYTES = 64;
const RESULT = 2;
const COPYING = 2;
/** From this node id on sessions keep what commands with ids came to: they are forgotten by other rules. */
const SESSIONS_OF_IDS: number = 2 ** 52;

/** What settles them, and about how many bytes of those in a range go by that. */
export interface OldResults {
  readonly settled: readonly Settled[];
  readonly bytes: number;
}

/** Those of a shard that serves or is being copied, at the shard's time `now`. */
export function oldResults(state: KeptShardState, range: HashRange, now: number): OldResults {
  const units = new Units(state);
  const silent = silentIn(units.next(Number.POSITIVE_INFINITY).content, now);
  const settled = new Map<number, Settled>();
  let bytes = 0;
  while (silent.size > 0) {
    const { kind, length, content } = units.next(NUMBERS_BYTES);
    if (kind !== RESULT) break;
    const [node, request, hash] = [readLong(content), readLong(content), readLong(content)];
    const incarnation = silent.get(node);
    if (incarnation === undefined || hash < range.start || hash >= range.end) continue;
    settled.set(node, { node, incarnation, settled: request + 1 });
    bytes += length;
  }
  return { settled: [...settled.values()], bytes };
}

/** The incarnation of each node that was not heard for long, by the head of a snapshot. */
function silentIn(head: Reader, now: number): Map<number, number> {
  const skip = (numbers: number) => {
    for (let left = numbers; left > 0; left--) readLong(head);
  };
  // Format and range; the transfer and since when; the last transfer, parking, changes and time.
  skip(3);
  if (readLong(head) === COPYING) skip(5);
  skip(5);
  const silent = new Map<number, number>();
  for (let left = readLong(head); left > 0; left--) {
    const [node, incarnation] = [readLong(head), readLong(head)];
    skip(1);
    const isSilent = now - readLong(head) >= UNSETTLED_RESULTS_MS;
    if (isSilent && node < SESSIONS_OF_IDS) silent.set(node, incarnation);
    skip(2 * readLong(head));
  }
  return silent;
}

/** The units of a snapshot, one after the other. */
class Units {
  private readonly state: KeptShardState;
  /** What was given and not read. */
  private rest: Uint8Array = new Uint8Array(0);
  /** How much of it, and of what follows, is of the last unit. */
  private passed = 0;

  constructor(state: KeptShardState) {
    this.state = state;
  }

  /** The next one, with so many bytes of its content at most. */
  next(bytes: number): { kind: number; length: number; content: Reader } {
    const start = new Reader(this.ahead(NUMBERS_BYTES));
    const [kind, length] = [readLong(start), readLong(start)];
    const content = new Reader(this.ahead(start.at + Math.min(length, bytes)), start.at);
    this.passed = start.at + length;
    return { kind, length, content };
  }

  /** What follows the last unit: so many bytes or more, unless the snapshot ends before. */
  private ahead(bytes: number): Uint8Array {
    for (;;) {
      const passed = Math.min(this.passed, this.rest.length);
      this.rest = this.rest.subarray(passed);
      this.passed -= passed;
      const piece = this.rest.length < bytes ? this.state.next() : null;
      if (piece === null) return this.rest;
      const more = piece.subarray(CHECKSUM_BYTES);
      this.rest = this.rest.length === 0 ? more : Buffer.concat([this.rest, more]);
    }
  }
}
