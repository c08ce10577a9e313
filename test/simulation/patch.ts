/** Temporary replacements for product methods. */

import { Scheduler, Slice, scheduler } from "../../ts/base/flow/scheduler.ts";
import { LIGHT_VALUE_BYTES_MAX } from "../../ts/base/limits.ts";
import type { CallSettings } from "../../ts/calls/call.ts";
import { QueueDelayLimit } from "../../ts/calls/load-shedding.ts";
import { SlowQueries } from "../../ts/calls/read/slow-queries.ts";
import { CommandSender } from "../../ts/calls/write/commands.ts";
import type { SlowRequest } from "../../ts/calls/write/in-flight.ts";
import { CloseDelays } from "../../ts/node/close-delays.ts";
import type { CachedKey } from "../../ts/shard/cache/cached-key.ts";
import { CacheEvictor, type KeyCache } from "../../ts/shard/cache/key-cache.ts";
import { TicketResults } from "../../ts/shard/commands/calls.ts";
import { ADMITTED_BYTES_MIN, Admission } from "../../ts/shard/leader/write/proposals.ts";
import { OWN_TIMEOUT } from "./callers.ts";
import { EXPECTED } from "./calls.ts";
import { SimulatedEngine } from "./engine.ts";
import type { Owner, VirtualTime } from "./virtual-time.ts";

type Methods = Record<string, (...rest: never[]) => unknown>;

/** Replaces a method and returns a function that restores it. */
export function patch(owner: object, name: string, patched: (real: never) => unknown): () => void {
  const methods = owner as Methods;
  const real = methods[name];
  if (real === undefined) throw new Error(`cannot patch ${name}: no such member`);
  methods[name] = patched(real as never) as never;
  return () => {
    methods[name] = real;
  };
}

/** Like `patch`, for a getter. */
function patchGetter(owner: object, name: string, get: (this: never) => unknown): () => void {
  const real = Object.getOwnPropertyDescriptor(owner, name);
  if (real === undefined) throw new Error(`cannot patch ${name}: no such member`);
  Object.defineProperty(owner, name, { get });
  return () => Object.defineProperty(owner, name, real);
}

/**
 * Runs end-of-turn callbacks and close delays in virtual time. Long turns let more events
 * interleave with batched calls.
 */
export function simulateTurns(time: VirtualTime, areLong: boolean): () => void {
  const atEnd = (ended: () => void) => (areLong ? setTimeout(ended, 3) : setImmediate(ended));
  function wait(this: { resume(): void }, milliseconds: number): Promise<void> {
    return new Promise((resolve) => {
      this.resume = resolve;
      setTimeout(resolve, milliseconds);
    });
  }
  return together([
    schedulerPerProcess(time),
    patch(Scheduler.prototype, "atTurnEnd", () => atEnd),
    patch(CloseDelays.prototype, "wait", () => wait),
  ]);
}

/** Gives each simulated process its own scheduler, whose tasks stall and die with it. */
function schedulerPerProcess(time: VirtualTime): () => void {
  const schedulers = new Map<Owner | undefined, Scheduler>();
  const methods = ["schedule", "submit", "serve", "isBurstOver", "yieldIfDue"] as const;
  for (const name of methods) {
    Reflect.set(scheduler, name, (...args: unknown[]) => {
      const own = schedulers.get(time.current) ?? new Scheduler();
      schedulers.set(time.current, own);
      return Reflect.apply(own[name], own, args);
    });
  }
  return together(methods.map((name) => () => Reflect.deleteProperty(scheduler, name)));
}

/** Allows `OVERLOADED` once a timeout has triggered load shedding. */
export function allowLoadShedding(): () => void {
  const noted = (real: QueueDelayLimit["shorten"]) =>
    function (this: QueueDelayLimit, ...overrun: Parameters<typeof real>) {
      EXPECTED.add("OVERLOADED");
      real.apply(this, overrun);
    };
  return together([
    patch(QueueDelayLimit.prototype, "shorten", noted),
    () => EXPECTED.delete("OVERLOADED"),
  ]);
}

/** Combines the functions that undo several patches. */
export function together(patches: readonly (() => void)[]): () => void {
  return () => {
    for (const takeBack of patches) takeBack();
  };
}

/** Simulates slow commands: time slices end at random, and partial results are sent early. */
export function slowCommands(): () => void {
  const byChance = () => () => Math.random() < 0.5;
  return together([
    patch(Slice.prototype, "isOver", byChance),
    patch(Scheduler.prototype, "isBurstOver", byChance),
    patch(SlowQueries.prototype, "isTurnSpent", byChance),
    patch(SlowQueries.prototype, "ran", () => () => true),
    patchGetter(TicketResults.prototype, "areMany", byChance()),
    patch(CommandSender.prototype, "addFast", cancelSoon),
  ]);
}

interface CancellingClient extends Pick<CommandSender, "sent" | "clock"> {
  readonly cancellations: { add(state: SlowRequest): void; flush(now: number): void };
  slow(request: number): SlowRequest | undefined;
}

/** Cancels commands with an explicit timeout at a random point, as load shedding would. */
function cancelSoon(real: (...rest: unknown[]) => void) {
  return function (
    this: CancellingClient,
    chunk: unknown,
    resolve: unknown,
    call: CallSettings,
  ): void {
    real.call(this, chunk, resolve, call);
    const request = this.sent;
    const takeBack = () => {
      const state = this.slow(request);
      if (state?.waiting === false) this.cancellations.add(state);
      this.cancellations.flush(this.clock.now());
    };
    if (call.timeout === OWN_TIMEOUT) setTimeout(takeBack, 10 * Math.random() ** 3);
  };
}

/** Makes every batch wait for a round, as on a busy node. */
export function holdBatches(): () => void {
  const later = () =>
    function (this: SimulatedEngine, group: number) {
      return this.holdUntilRound(group);
    };
  return patch(SimulatedEngine.prototype, "mayPropose", later);
}

/** Simulates a full heap and large values, so that keys wait for admission. */
export function fillHeaps(): () => void {
  const heavily = (real: Admission["ran"]) =>
    function (this: { bytes: number }, key: CachedKey, before?: number) {
      (key.holder as KeyCache | null)?.weigh(key, 2 * LIGHT_VALUE_BYTES_MAX);
      real.call(this, key, before);
      this.bytes += ADMITTED_BYTES_MIN / 2;
    };
  return together([
    patchGetter(CacheEvictor.prototype, "isOverfull", () => true),
    patch(Admission.prototype, "ran", heavily),
  ]);
}

/** Lowers the limit on log bytes in flight to a few mutations. */
export function fillLogs(): () => void {
  function isBehind(this: { inFlightBytes: number; extraBytes: number }): boolean {
    return this.inFlightBytes + this.extraBytes > 300;
  }
  return patchGetter(Admission.prototype, "isLogBehind", isBehind);
}
