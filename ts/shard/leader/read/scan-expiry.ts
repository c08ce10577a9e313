/** Makes it final that a scan has omitted a key as expired. */
import { isDeepStrictEqual } from "node:util";
import { within } from "../../../base/flow/deadline.ts";
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import { andThen, type MaybePromise } from "../../../replica/addon/pages.ts";
import type { Refusal } from "../../../replica/machine/machine.ts";
import { expiryPending } from "./reads.ts";

/** After this long without its entry, a scan goes back to its sender. */
const COMMIT_WAIT_MS = 2_000;

/** The dependencies of `ScanExpiry`. */
export interface ScanExpiryContext {
  readonly engine: Pick<NativeEngine, "shardSummary">;
  readonly group: number;
  /** Whether any stored key may have expired. Only the leader knows. */
  mayBeDue(now: number): boolean;
  /** Proposes an empty entry with the current time. Also resolves if it may have been lost. */
  logTime(): Promise<void>;
}

/**
 * No later leader's clock is behind the time of the last applied entry. A key that expired by then
 * stays expired, even before its deletion. If a page lacks a key that expired later, it is held back
 * until the log has reached the scan's time. Most scans therefore write nothing.
 */
export class ScanExpiry {
  private readonly context: ScanExpiryContext;
  /** The latest entry in flight, and a time that it reaches. */
  private logging: { readonly time: number; readonly done: Promise<unknown> } | undefined;

  constructor(context: ScanExpiryContext) {
    this.context = context;
  }

  /** Reads a page as of `now`. `read` omits the keys that have expired at the time it is given. */
  read<Page>(
    read: (time: number) => MaybePromise<Page>,
    { now, isLeading, waits }: { now: number; isLeading: boolean; waits: boolean },
  ): MaybePromise<Page | Refusal> {
    const { engine, group, mayBeDue } = this.context;
    if (isLeading && !mayBeDue(now)) return read(now);
    const before = engine.shardSummary(group);
    if (before === null || this.hasReached(now)) return read(now);
    const { time, applied } = before;
    return andThen(read(now), (page) =>
      andThen<Page, Page | Refusal>(read(time), (earlier) => {
        // Writes between the two reads could hide a difference between counts.
        const isUnchanged = engine.shardSummary(group)?.applied === applied;
        if ((isUnchanged && isDeepStrictEqual(page, earlier)) || this.hasReached(now)) return page;
        if (!isLeading) return expiryPending();
        const logged = this.log(now);
        if (waits) return expiryPending();
        return logged.then(() => (this.hasReached(now) ? page : expiryPending()));
      }),
    );
  }

  /** Expiry times are whole milliseconds. */
  private hasReached(now: number): boolean {
    const { engine, group } = this.context;
    return (engine.shardSummary(group)?.time ?? 0) >= Math.floor(now);
  }

  private log(now: number): Promise<unknown> {
    if (this.logging !== undefined && this.logging.time >= now) return this.logging.done;
    const done = within(this.context.logTime(), COMMIT_WAIT_MS, undefined).finally(() => {
      if (this.logging?.done === done) this.logging = undefined;
    });
    this.logging = { time: now, done };
    return done;
  }
}
