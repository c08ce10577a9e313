/**
 * Work for which a node waits before it closes, so that other processes need not wait for its leases.
 *
 * Promises: without such work nothing is waited for, and with it no longer than a second, whatever it does. Each
 * function of it is called once at most, and none after it is done. Calls that are made meanwhile are waited for as
 * well, but only those that come before that work is done: steady ones do not keep the node.
 */
import { tellHookFailure, watchHook } from "../core/hook-failures.ts";
import { RaftKVError } from "../errors.ts";
import { CLOSE_FINISH_MS, CLOSE_STOP_MS } from "../limits.ts";
import { checkOptions, invalidOption, judged } from "../option-values.ts";
import type { Gateway } from "./cluster-client.ts";
import type { Active } from "./lifecycle-states.ts";

/** How work is told that its node is about to close. Commands and queries are still taken then. */
export interface DelayCloseOptions {
  /** Called when `close` is: begin nothing new. */
  readonly finish?: (() => unknown) | undefined;
  /** Called half a second later: break off what still goes on. After as long again the node closes. */
  readonly stop?: (() => unknown) | undefined;
}

const STEPS = ["finish", "stop"] as const;
const STEP_MS = { finish: CLOSE_FINISH_MS, stop: CLOSE_STOP_MS };

/** Taken now: a test that fakes timers would never get its node closed. */
const { setTimeout, clearTimeout } = globalThis;

/** See the head of this file. */
export class CloseDelays {
  /** What takes the program's calls while work is waited for. */
  gateway: Active | Gateway | undefined;
  private readonly delays = new Set<DelayCloseOptions>();
  /** The calls that have come while it waited. */
  private readonly later = new Set<object>();
  private goOn: (() => void) | undefined;

  /** Returns what says that the work is done. @throws `INVALID_OPTION`; `CLOSED` while others are waited for */
  add(given: DelayCloseOptions): () => void {
    const delay = checkDelay(given);
    if (this.gateway !== undefined) {
      throw new RaftKVError("CLOSED", "the node is closing", { outcome: "not applied" });
    }
    return this.enter(this.delays, delay);
  }

  /** Waits for a call that is under way, and settles as that does. */
  follow<T>(call: Promise<T>): Promise<T> {
    if (this.gateway === undefined) return call.finally(this.enter(this.delays, {}));
    return this.delays.size === 0 ? call : call.finally(this.enter(this.later, {}));
  }

  /** Closes a node once all work is done, or its time is over. */
  before(gateway: Gateway, close: () => Promise<void>): Promise<void> {
    return this.delays.size === 0 ? close() : this.end(gateway).then(close);
  }

  /** No work is told or waited for, as in a process that dies. */
  forget(): void {
    this.delays.clear();
    this.later.clear();
    this.goOn?.();
  }

  private get isDone(): boolean {
    return this.delays.size + this.later.size === 0;
  }

  private enter(among: Set<object>, work: object): () => void {
    among.add(work);
    return () => {
      if (among.delete(work) && this.isDone) this.goOn?.();
    };
  }

  private async end(gateway: Gateway): Promise<void> {
    this.gateway = gateway;
    const failed = (error: unknown) => tellHookFailure(gateway.core, "delayClose", error, {});
    // The program's functions may call the node, which has to know by then that it closes.
    await undefined;
    for (const step of STEPS) {
      for (const { [step]: tell } of this.delays) {
        try {
          watchHook(tell?.(), failed);
        } catch (error) {
          failed(error);
        }
      }
      if (!this.isDone) await this.wait(STEP_MS[step]);
    }
    this.forget();
    this.gateway = undefined;
  }

  private wait(milliseconds: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, milliseconds);
      this.goOn = () => resolve(clearTimeout(timer));
    });
  }
}

/** What `beforeClose` is given, as a promise. @throws `INVALID_ARGUMENT` */
export function checkCall<T>(call: PromiseLike<T>): Promise<T> {
  return judged("INVALID_ARGUMENT", "The argument of beforeClose", () => {
    if (typeof call?.then === "function") return Promise.resolve(call);
    const message = "beforeClose takes the promise of a call that is under way";
    throw new RaftKVError("INVALID_ARGUMENT", message);
  });
}

function checkDelay(given: DelayCloseOptions): DelayCloseOptions {
  return judged("INVALID_OPTION", "The options of delayClose", () => {
    checkOptions("option of delayClose", given, STEPS);
    const delay = { finish: given.finish, stop: given.stop };
    for (const step of STEPS) {
      const tell = delay[step];
      if (tell !== undefined && typeof tell !== "function") {
        throw invalidOption(step, tell, "a function");
      }
    }
    return delay;
  });
}
