/** The commands by which a process holds a stream for a consumer, and advances its cursor. */
import { Backoff } from "../../base/flow/backoff.ts";
import type { CommandContext } from "../../node/core-api.ts";
import { cursorOf, type Head, waitOf } from "./head.ts";
import { earlier, later } from "./position.ts";

/** The delays after consecutive failures of a handler. */
const RETRY_BACKOFF = new Backoff(100, 30_000);

/** Takes the lease on a stream that has unprocessed entries. */
export interface Claim {
  readonly type: "claim";
  readonly id: string;
  readonly lease: number;
}

/** Stores the progress of a lease, and renews or ends it. */
export interface Advance {
  readonly type: "advance";
  readonly id: string;
  readonly token: number;
  /** The last processed position. */
  readonly done: string;
  /** `"continue"` renews the lease only if entries are left. `"fail"` ends it with a backoff. */
  readonly next: "renew" | "continue" | "release" | "fail";
  readonly lease: number;
}

/** A lease that its process holds. Both commands return `null` otherwise. */
export interface Lease {
  readonly token: number;
  readonly done: string;
  readonly failures: number;
}

export function claim(head: Head, { id, lease }: Claim, context: CommandContext): Lease | null {
  const cursor = cursorOf(head, id);
  if (cursor === undefined || cursor.done >= head.last || waitOf(cursor, context.now) > 0)
    return null;
  // A counter would repeat after a restore.
  cursor.token = 1 + Math.floor(context.random() * 2 ** 48);
  cursor.readyAt = context.now + lease;
  return { token: cursor.token, done: cursor.done, failures: cursor.failures };
}

export function advance(head: Head, command: Advance, now: number): Lease | null {
  const { id, token, done, next, lease } = command;
  const cursor = cursorOf(head, id);
  if (cursor?.token !== token) return null;
  if (done > cursor.done) cursor.failures = 0;
  // A restore may have undone the processed entries.
  cursor.done = later(cursor.done, earlier(done, head.last));
  const hasMore = cursor.done < head.last;
  if (next === "renew" || (next === "continue" && hasMore)) {
    cursor.readyAt = now + lease;
    return { token, done: cursor.done, failures: cursor.failures };
  }
  cursor.token = 0;
  cursor.readyAt =
    now + (next === "fail" && hasMore ? RETRY_BACKOFF.delayMs(cursor.failures++) : 0);
  return null;
}
