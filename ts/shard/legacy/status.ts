/** The transfer statuses of a legacy shard. */

import type { RetainedResult, SessionMark } from "../../replica/machine/machine.ts";
import type { HashRange, StatusImage } from "../protocol/status.ts";
import type { ChangeLog } from "./change-log.ts";
import type { Entry } from "./hash-trie.ts";
import type { Tally } from "./tally.ts";

interface Transfer extends HashRange {
  readonly transfer: number;
}

/** The receiver of a split, before `expect`. It owns nothing. */
export interface Uninitialised {
  readonly type: "uninitialised";
}

/** Owns its range; no transfer runs. */
export interface Serving {
  readonly type: "serving";
}

/** A sender that still serves the range and tracks its changes. */
export interface Copying extends Transfer {
  readonly type: "copying";
  /** Group that receives the range. */
  readonly to: number;
  readonly changes: ChangeLog;
}

/** A sender after the handoff. It keeps the entries frozen until the receiver opens. */
export interface HandedOver extends Transfer {
  readonly type: "handedOver";
  readonly to: number;
  readonly changes: ChangeLog;
  readonly tally: Tally;
  /** The change count at the handoff. */
  readonly clock: number;
  /** The log index of the handoff. */
  readonly index: number;
  /** The range's retained results at the handoff. */
  readonly results: readonly RetainedResult[];
  /** The session positions at the handoff. */
  readonly marks: readonly SessionMark[];
}

/** A sender after a merge. It owns nothing and redirects callers. */
export interface Drained {
  readonly type: "drained";
  readonly transfer: number;
  readonly to: number;
}

/** Receiver that fills its buffer: `awaiting` in a split (owns nothing), `extending` in a merge. */
export interface Receiving extends Transfer {
  readonly type: "awaiting" | "extending";
  /** Group that sends the range. */
  readonly from: number;
  /** Covers the buffered entries. */
  readonly tally: Tally;
  /** Buffered entries that were deleted. Some may have been recreated. */
  readonly tombstones: Set<Entry>;
  /** Whether to reject a command that would overtake one awaiting retry. */
  readonly ordered: boolean;
}

/**
 * The table holds the owned range and at most one range being transferred. They never overlap, so
 * an entry's hash determines whether it is owned, frozen or buffered.
 */
export type ShardStatus = Uninitialised | Serving | Copying | HandedOver | Drained | Receiving;

/** The latest finished transfer. All lower-numbered transfers have finished too. */
export interface EndedTransfer {
  readonly transfer: number;
  readonly outcome: "completed" | "aborted";
}

/** Converts a status to plain data, without its per-entry data. */
export function statusImage(status: ShardStatus): StatusImage {
  switch (status.type) {
    case "uninitialised":
    case "serving":
      return { type: status.type };
    case "drained":
      return { type: status.type, transfer: status.transfer, peer: status.to };
    case "copying":
      return senderImage(status);
    case "handedOver": {
      const { clock, index, tally } = status;
      return { ...senderImage(status), tally: tally.image(), clock, index };
    }
    default: {
      const { type, transfer, start, end, from, tally, ordered } = status;
      const image = { type, transfer, start, end, peer: from, tally: tally.image() };
      return ordered ? { ...image, ordered } : image;
    }
  }
}

function senderImage({ type, transfer, start, end, to, changes }: Copying | HandedOver) {
  return { type, transfer, start, end, peer: to, since: changes.since };
}
