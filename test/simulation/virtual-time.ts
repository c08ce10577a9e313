/** Deterministic timers, clocks and randomness. */

import crypto from "node:crypto";
import { syncBuiltinESMExports } from "node:module";
import { SpareCores } from "../../ts/cluster/planner/spare-cores.ts";
import { pick, seeded } from "../integration/node/support/random.ts";
import { Timers } from "../unit/cluster/timers.ts";

/** A simulated process. */
export interface Owner {
  alive: boolean;
  /** How far its wall clock is ahead, in milliseconds. */
  ahead?: number;
  /** Set while the process is paused: the callbacks to run when it resumes. */
  held?: (() => void)[] | undefined;
}

/** When virtual time begins, in milliseconds since 1970. */
const EPOCH_MS = 1_700_000_000_000;

/** The return value of the fake `setTimeout`. */
class Handle {
  readonly cancel: () => void;

  constructor(cancel: () => void) {
    this.cancel = cancel;
  }

  ref = () => this;
  unref = () => this;
  hasRef = () => false;
}

type Callback = (...rest: unknown[]) => void;

const REAL = {
  setTimeout: globalThis.setTimeout,
  clearTimeout: globalThis.clearTimeout,
  setInterval: globalThis.setInterval,
  clearInterval: globalThis.clearInterval,
  setImmediate: globalThis.setImmediate,
  clearImmediate: globalThis.clearImmediate,
};

/**
 * While installed, replaces the global timers, clocks, `Math.random` and `randomUUID`.
 *
 * A timer belongs to the simulated process that set it, and never fires after that process crashes.
 * Microtasks are drained between timers.
 */
export class VirtualTime {
  /** The next number of the seed's sequence, 0 <= n < 1. */
  readonly random: () => number;
  /** Milliseconds. */
  now = 0;
  /** Timers that fired. */
  steps = 0;
  /** Why the run has to end. */
  failure: unknown;
  /** A separate sequence, so that ids do not consume that of the faults. */
  private readonly idRandom: () => number;
  private readonly timers = new Timers();
  current: Owner | undefined;

  constructor(seed: number) {
    this.random = seeded(Math.imul(seed, 0x9e3779b1));
    this.idRandom = seeded(Math.imul(seed, 0x85ebca6b));
  }

  between(least: number, most: number): number {
    return least + this.random() * (most - least);
  }

  chance(probability: number): boolean {
    return this.random() < probability;
  }

  pick<T>(all: readonly T[]): T | undefined {
    return pick(this.random, all);
  }

  /** Calls back later on behalf of `owner`, unless that has died by then. */
  schedule(owner: Owner | undefined, delay: number, callback: () => void): () => void {
    const fire = () => {
      if (owner?.alive === false) return;
      if (owner?.held !== undefined) {
        owner.held.push(() => {
          cancel = this.timers.add(this.now, fire);
        });
        return;
      }
      this.current = owner;
      try {
        callback();
      } catch (error) {
        this.fail(error);
      }
    };
    let cancel = this.timers.add(this.now + delay, fire);
    return () => cancel();
  }

  /** Resumes a paused process and reschedules the timers it missed. */
  resume(owner: Owner): void {
    const held = owner.held ?? [];
    owner.held = undefined;
    for (const set of held) set();
  }

  /** Runs `work` in `owner`, which then owns the timers that it sets. */
  async as<T>(owner: Owner, work: () => T): Promise<T> {
    return new Promise((resolve) => this.schedule(owner, 0, () => resolve(work())));
  }

  pause(owner: Owner | undefined, milliseconds: number): Promise<void> {
    return new Promise((resolve) => this.schedule(owner, milliseconds, resolve));
  }

  /** What a process's wall clock says, in milliseconds since 1970. */
  wallTime(owner: Owner | undefined): number {
    return EPOCH_MS + Math.floor(this.now + (owner?.ahead ?? 0));
  }

  fail(error: unknown): void {
    this.failure ??= error;
  }

  /** Advances time until `holds` is true. @throws after `most` milliseconds */
  async until(what: string, holds: () => boolean, most = 120_000): Promise<void> {
    if (!(await this.run(most, holds))) throw new Error(`no ${what} after ${most} ms`);
  }

  /** Advances time by up to `most` milliseconds and returns whether `until` became true. */
  async run(most: number, until: () => boolean = () => false): Promise<boolean> {
    const limit = this.now + most;
    for (;;) {
      await new Promise((resolve) => REAL.setImmediate(resolve));
      this.current = undefined;
      if (this.failure !== undefined) throw this.failure;
      if (until()) return true;
      const next = this.timers.next(limit);
      if (next === undefined) {
        this.now = limit;
        return false;
      }
      this.now = Math.max(this.now, next.at);
      this.steps++;
      next.callback();
    }
  }

  /** Replaces the globals and returns a function that restores them. */
  install(): () => void {
    const { performance, Math: mathematics, Date: dates } = globalThis;
    const before = { now: performance.now, random: mathematics.random, date: dates.now };
    const set = (repeat: boolean, callback: Callback, delay: unknown, rest: unknown[]) =>
      this.set(repeat, Math.max(1, Number(delay) || 0), () => callback(...rest));
    const clear = (handle: unknown) => {
      if (handle instanceof Handle) handle.cancel();
    };
    Object.assign(globalThis, {
      setTimeout: (callback: Callback, delay?: unknown, ...rest: unknown[]) =>
        set(false, callback, delay, rest),
      setInterval: (callback: Callback, delay?: unknown, ...rest: unknown[]) =>
        set(true, callback, delay, rest),
      setImmediate: (callback: Callback, ...rest: unknown[]) =>
        this.set(false, 0, () => callback(...rest)),
      clearTimeout: clear,
      clearInterval: clear,
      clearImmediate: clear,
    });
    const { eventLoopUtilization } = performance;
    const { take } = SpareCores.prototype;
    // The real figures would make a run depend on the machine.
    SpareCores.prototype.take = () => ({ spareCores: 0, capacity: 1 });
    performance.eventLoopUtilization = () => ({ idle: 0, active: this.now, utilization: 1 });
    performance.now = () => this.now;
    mathematics.random = () => this.random();
    const { randomUUID } = crypto;
    crypto.randomUUID = () => this.uuid();
    syncBuiltinESMExports();
    dates.now = () => this.wallTime(this.current);
    return () => {
      Object.assign(globalThis, REAL);
      performance.eventLoopUtilization = eventLoopUtilization;
      SpareCores.prototype.take = take;
      performance.now = before.now;
      mathematics.random = before.random;
      dates.now = before.date;
      crypto.randomUUID = randomUUID;
      syncBuiltinESMExports();
    };
  }

  private uuid(): crypto.UUID {
    const digit = () => Math.floor(this.idRandom() * 16).toString(16);
    return "xxxxxxxx-xxxx-4xxx-8xxx-xxxxxxxxxxxx".replace(/x/g, digit) as crypto.UUID;
  }

  private set(repeat: boolean, delay: number, callback: () => void): Handle {
    const owner = this.current;
    let cancel: () => void = () => undefined;
    let cancelled = false;
    const fire = () => {
      if (repeat) cancel = this.schedule(owner, delay, fire);
      if (!cancelled) callback();
    };
    cancel = this.schedule(owner, delay, fire);
    return new Handle(() => {
      cancelled = true;
      cancel();
    });
  }
}

/** Whether a process is running and not paused. */
export function isAwake({ alive, held }: Owner): boolean {
  return alive && held === undefined;
}
