/** Refusals for keys outside a shard's range. */
import { Refusal } from "../../replica/machine/machine.ts";
import type { HashRange, StatusName } from "./status.ts";

/** A shard's owned range and transfer status. */
export interface Ownership extends HashRange {
  readonly status: {
    readonly type: StatusName;
    /** The range being transferred, if any. */
    readonly start?: number;
    readonly end?: number;
    /** The receiving group. */
    readonly to?: number;
  };
}

/** The group that a hash was handed off to, or `null` if unknown. */
export function movedTo({ status }: Ownership, hash: number): number | null {
  const { type, to = 0 } = status;
  if (type === "drained") return to;
  return type === "handedOver" && isMoving(status, hash) ? to : null;
}

/** The refusal for a hash that the shard does not own. */
export function outsideRefusal({ status, start, end }: Ownership, hash: number): Refusal {
  const { type, to = 0 } = status;
  switch (type) {
    case "uninitialised":
      return new Refusal("NOT_YET", "the shard owns nothing yet");
    case "drained":
      return movedRefusal(to);
    case "handedOver":
      if (isMoving(status, hash)) return movedRefusal(to);
      break;
    case "awaiting":
    case "extending":
      if (isMoving(status, hash)) {
        return new Refusal("NOT_YET", "the shard is about to own the key");
      }
      if (type === "awaiting") return outOfRangeRefusal(hash, status.start ?? 0, status.end ?? 0);
      break;
    default:
  }
  return outOfRangeRefusal(hash, start, end);
}

function isMoving({ start = 0, end = 0 }: Ownership["status"], hash: number): boolean {
  return hash >= start && hash < end;
}

/** Redirects the caller to another group. */
export function movedRefusal(group: number): Refusal {
  return new Refusal("MOVED", `the key has moved to the shard of group ${group}`, group);
}

function outOfRangeRefusal(hash: number, start: number, end: number): Refusal {
  if (hash < start) return new Refusal("BELOW_RANGE", `the shard's range starts at ${start}`);
  return new Refusal("ABOVE_RANGE", `the shard's range ends at ${end}`);
}
