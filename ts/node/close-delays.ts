/** Graceful shutdown: lets work release its leases, so that other processes need not wait. */

import { RaftKVError } from "../base/errors.ts";
import { checkOptions, invalidOption, validateInput } from "../base/validation.ts";
import { DEFAULT_CALL_MS } from "../calls/call.ts";
import { catchHookRejection, reportHookFailure } from "../config/logging/hook-failures.ts";
import type { Gateway } from "./keyspaces/local-keyspaces.ts";
import type { Active } from "./lifecycle-states.ts";

/** Time that `close` gives work to complete after its `finish` callback. */
const CLOSE_FINISH_MS = 500;
/** Time that `close` gives work to abort after its `stop` callback. */
const CLOSE_STOP_MS = 500;

/** Callbacks that announce a shutdown. Commands and queries are still accepted while they run. */
export interface DelayCloseOptions {
  /** Called when `close` starts. Do not begin new work afterwards. */
  readonly finish?: (() => unknown) | undefined;
  /** Called 500 ms later. Abort remaining work: the node closes after another 500 ms. */
  readonly stop?: (() => unknown) | undefined;
}

const STEPS = ["finish", "stop"] as const;
const STEP_MS = { finish: CLOSE_FINISH_MS, stop: CLOSE_STOP_MS };

/** Captured at load time, so that a node can close under fake timers. */
const { setTimeout, clearTimeout } = globalThis;

/**
 * Tracks the work that delays `close`.
 *
 * The delay is zero without work, and never exceeds one second, except for held commands. Each callback runs at most once,
 * and not after its work is done. Calls made during the delay are awaited only if they start before
 * the original work is done, so steady traffic cannot keep the node open.
 */
export class CloseDelays {
  /** Serves the application's calls during the delay. */
  gateway: Active | Gateway | undefined;
  private readonly delays = new Set<DelayCloseOptions>();
  /** Calls that started during the delay. */
  private readonly later = new Set<object>();
  /** Commands from before the delay that wait for earlier calls on their keys. */
  private held = 0;
  private resume: (() => void) | undefined;

  /** Registers work and returns its completion callback. @throws `INVALID_OPTION`, `CLOSED` */
  add(given: DelayCloseOptions): () => void {
    const delay = checkDelay(given);
    if (this.gateway !== undefined) {
      throw new RaftKVError("CLOSED", "the node is closing", { outcome: "not applied" });
    }
    return this.enter(this.delays, delay);
  }

  /** Tracks a call in flight, and settles like it. */
  follow<T>(call: Promise<T>): Promise<T> {
    if (this.gateway === undefined) return call.finally(this.enter(this.delays, {}));
    return this.delays.size === 0 ? call : call.finally(this.enter(this.later, {}));
  }

  /** Like `follow`, for a held command. It gets as long as a client's commands in flight. */
  followHeld<T>(command: Promise<T>): Promise<T> {
    if (this.gateway !== undefined) return this.follow(command);
    this.held++;
    return this.follow(command.finally(() => this.held--));
  }

  /** Runs `close` once all work is done or the delay is over. */
  before(gateway: Gateway, close: () => Promise<void>): Promise<void> {
    return this.delays.size === 0 ? close() : this.end(gateway).then(close);
  }

  /** Drops all work without notifying it, as a crash would. */
  forget(): void {
    this.delays.clear();
    this.later.clear();
    this.resume?.();
  }

  private get isDone(): boolean {
    return this.delays.size + this.later.size === 0;
  }

  private enter(among: Set<object>, work: object): () => void {
    among.add(work);
    return () => {
      if (among.delete(work) && this.isDone) this.resume?.();
    };
  }

  private async end(gateway: Gateway): Promise<void> {
    this.gateway = gateway;
    const failed = (error: unknown) => reportHookFailure(gateway.core, "delayClose", error, {});
    // Defer the callbacks until the node is in its closing state, since they may call it.
    await undefined;
    for (const step of STEPS) {
      for (const { [step]: callback } of this.delays) {
        try {
          catchHookRejection(callback?.(), failed);
        } catch (error) {
          failed(error);
        }
      }
      if (!this.isDone) await this.wait(STEP_MS[step]);
    }
    let leftMs = DEFAULT_CALL_MS - CLOSE_FINISH_MS - CLOSE_STOP_MS;
    for (; this.held > 0 && !this.isDone && leftMs > 0; leftMs -= CLOSE_STOP_MS)
      await this.wait(CLOSE_STOP_MS);
    this.forget();
    this.gateway = undefined;
  }

  private wait(milliseconds: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, milliseconds);
      this.resume = () => resolve(clearTimeout(timer));
    });
  }
}

/** Validates the argument of `beforeClose`. @throws `INVALID_ARGUMENT` */
export function checkCall<T>(call: PromiseLike<T>): Promise<T> {
  return validateInput("INVALID_ARGUMENT", "The argument of beforeClose", () => {
    if (typeof call?.then === "function") return Promise.resolve(call);
    const message = "beforeClose takes the promise of a call in progress";
    throw new RaftKVError("INVALID_ARGUMENT", message);
  });
}

function checkDelay(given: DelayCloseOptions): DelayCloseOptions {
  return validateInput("INVALID_OPTION", "The options of delayClose", () => {
    checkOptions(given, STEPS, "option of delayClose");
    const delay = { finish: given.finish, stop: given.stop };
    for (const step of STEPS) {
      const callback = delay[step];
      if (callback !== undefined && typeof callback !== "function") {
        throw invalidOption(step, callback, "a function");
      }
    }
    return delay;
  });
}
