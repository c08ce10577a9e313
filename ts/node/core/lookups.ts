/** Holds the calls on a name that this process does not know, but another may just have created. */

import { ENDED, pause, within } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { REQUESTS_IN_FLIGHT_MAX } from "../../base/limits.ts";
import { callError, overloadError, refuse } from "../../calls/call.ts";

/** Interval at which the cluster is asked again while the local metadata is behind. */
const RECHECK_MS = 50;

/** Something to find in the cluster's metadata. */
export interface Lookup {
  /** Calls with the same id share their requests. */
  readonly id: string;
  /** Whether the local metadata has it. */
  isKnown(): boolean;
  /** Asks the cluster whether the local metadata has yet to learn of it. */
  isBehind(): Promise<boolean>;
}

/** How long a call may wait for a lookup. */
export interface LookupLimit {
  readonly timeout: number;
  readonly signal?: AbortSignal | undefined;
}

/** Continues a call. `isCurrent` is false if the cluster did not answer in time. */
export type Proceed<T> = (isCurrent: boolean) => T | PromiseLike<T>;

type Waiter = (isCurrent: boolean) => void;

/**
 * Makes "no such keyspace" and "no such group" as current as a linearizable read, at no cost to
 * calls on known names.
 *
 * Waiting calls continue in call order, and in the same tick in which their name becomes known, so
 * no later call overtakes them. If the cluster does not answer, they continue with the local metadata.
 */
export class Lookups {
  /** The number of waiting calls. */
  waiting = 0;
  private readonly pending = new Map<string, { lookup: Lookup; waiters: Set<Waiter> }>();

  /** Runs `proceed` once the lookup has an answer, which may be now. @throws `ABORTED`, `OVERLOADED` */
  async after<T>(lookup: Lookup, limit: LookupLimit, proceed: Proceed<T>): Promise<T> {
    if (lookup.isKnown()) return proceed(true);
    if (this.waiting >= REQUESTS_IN_FLIGHT_MAX)
      return refuse(overloadError("commands_in_flight", {}));
    const started = this.pending.get(lookup.id);
    const waiters = started?.waiters ?? new Set<Waiter>();
    let result: Promise<T> | undefined;
    let waiter: Waiter = () => undefined;
    const released = new Promise<void>((resolve) => {
      waiter = (isCurrent) => {
        if (!waiters.delete(waiter)) return;
        result = (async () => proceed(isCurrent))();
        resolve();
      };
    });
    waiters.add(waiter);
    if (started === undefined) void this.ask(lookup, waiters);
    this.waiting++;
    const ended = await within(released, limit.timeout, limit.signal);
    this.waiting--;
    if (ended === ENDED && !limit.signal?.aborted) waiter(false);
    waiters.delete(waiter);
    return result ?? refuse(callError("ABORTED", "not applied", {}));
  }

  /** Continues the calls whose names have become known. */
  metadataChanged(): void {
    for (const { lookup, waiters } of this.pending.values()) {
      if (lookup.isKnown()) for (const waiter of waiters) waiter(true);
    }
  }

  /** Ends when no call waits, and each call has a timeout. */
  private async ask(lookup: Lookup, waiters: Set<Waiter>): Promise<void> {
    this.pending.set(lookup.id, { lookup, waiters });
    while (waiters.size > 0) {
      // A local leader answers at once, so a loop of misses would starve the event loop.
      await scheduler.yieldIfDue();
      // The answer may predate the calls that arrive meanwhile.
      const asking = [...waiters];
      const isBehind = await lookup.isBehind().catch(() => undefined);
      if (isBehind) await pause(RECHECK_MS, undefined, true);
      else for (const waiter of asking) waiter(isBehind === false);
    }
    this.pending.delete(lookup.id);
  }
}
