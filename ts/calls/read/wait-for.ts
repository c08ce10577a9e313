/** Repeats a query until its result meets a condition, driven by change notifications. */
import { RaftKVError } from "../../base/errors.ts";
import { forgetAborted, onceAborted } from "../../base/flow/abort-signals.ts";
import { onClockJump } from "../../base/flow/clock-jumps.ts";
import { pause } from "../../base/flow/deadline.ts";
import { type CallSettings, inTurn } from "../call.ts";
import type { NodeCalls } from "./read-rpc.ts";

/** Default poll interval of `waitFor` when no change notification arrives. */
const WAIT_INTERVAL_MS = 1_000;
/** Waits per process above which the default poll interval grows, to bound the polling load. */
export const WAITS_AT_INTERVAL_MAX = 5_000;
/** Consecutive changes that do not satisfy a wait before its key counts as busy. */
export const WAIT_BUSY_CHANGES = 16;
/** Minimum interval between the queries of a wait on a busy key. */
export const WAIT_BUSY_MS = 5;

/** The condition and settings of a wait. */
export interface WaitPlan<Answer> {
  readonly call: CallSettings;
  isAwaited(answer: Answer): boolean;
  /** The polling interval in milliseconds, used when no notification arrives. */
  interval(answer: Answer): number;
  /** Whether the process may exit during the wait. */
  readonly isIdle: boolean;
}

/** How many waits this process has. */
let waits = 0;

/** The default polling interval in milliseconds, which grows with the number of waits. */
export function defaultInterval(): number {
  return WAIT_INTERVAL_MS * Math.ceil(waits / WAITS_AT_INTERVAL_MAX);
}

/** The time from one query to the next. */
export class WaitRound {
  /** Unsubscribes `wake`. Set by the code that subscribed it. */
  unlisten: (() => void) | undefined;
  isWoken = false;
  private proceed: (() => void) | undefined;
  private timer: NodeJS.Timeout | undefined;

  readonly wake = (): void => {
    this.isWoken = true;
    this.proceed?.();
  };

  /** Resolves on `wake` or after the given time. */
  wait(milliseconds: number, isIdle: boolean): Promise<void> | undefined {
    if (this.isWoken) return undefined;
    return new Promise((resolve) => {
      this.proceed = resolve;
      this.timer = setTimeout(resolve, milliseconds);
      if (isIdle) this.timer.unref();
    });
  }

  end(): void {
    clearTimeout(this.timer);
    this.unlisten?.();
  }
}

/**
 * Repeats a query on each change of its key, and periodically, until the result is accepted. A
 * notification that precedes the result is not missed, and a finished wait leaves nothing behind. A
 * constantly changing key is rechecked at most every `WAIT_BUSY_MS`. `ask` must reject once the
 * call's signal aborts.
 */
export async function waitFor<Answer>(
  ask: (round: WaitRound) => Promise<Answer>,
  { call: { signal }, isAwaited, interval, isIdle }: WaitPlan<Answer>,
): Promise<Answer> {
  for (let changes = 0; ; ) {
    const round = new WaitRound();
    const askedAt = performance.now();
    if (signal !== undefined) onceAborted(signal, round.wake);
    const unlisten = onClockJump(round.wake);
    waits++;
    try {
      const answer = await inTurn(() => ask(round));
      if (isAwaited(answer)) return answer;
      await round.wait(interval(answer), isIdle);
    } finally {
      waits--;
      unlisten();
      round.end();
      if (signal !== undefined) forgetAborted(signal, round.wake);
    }
    changes = round.isWoken ? changes + 1 : 0;
    const early = askedAt + WAIT_BUSY_MS - performance.now();
    if (changes > WAIT_BUSY_CHANGES && early > 0) await pause(Math.ceil(early), signal, isIdle);
  }
}

/** The name of the notification RPC. */
const CHANGED_CALL = "changed";

/**
 * Delivers change notifications from leaders (`Subscriptions`) to local waiters. A notification is
 * only a hint to query again: it may be lost or spurious.
 */
export class ChangeNotifications {
  /** This node's id. */
  readonly node: number;
  private readonly calls: NodeCalls;
  private readonly waiting = new Map<string, Set<() => void>>();

  constructor(calls: NodeCalls, node: number) {
    this.calls = calls;
    this.node = node;
    calls.handle(CHANGED_CALL, (message) => this.hear(message));
  }

  /** Subscribes to a hash and returns a function that unsubscribes. */
  listen(keyspace: string, hash: number, wake: () => void): () => void {
    const name = nameOf(keyspace, hash);
    const all = this.waiting.get(name) ?? new Set();
    this.waiting.set(name, all.add(wake));
    return () => {
      if (all.delete(wake) && all.size === 0) this.waiting.delete(name);
    };
  }

  /** Tells a node, which may be this one, that keys of these hashes may have changed. */
  notify(node: number, keyspace: string, hashes: readonly number[]): void {
    const message = { type: CHANGED_CALL, keyspace, hashes };
    if (node === this.node) this.hear(message);
    else this.calls.call(node, message, WAIT_INTERVAL_MS).catch(() => undefined);
  }

  /** Wakes all waiters, when this node closes or a node that may owe notifications is gone. */
  wakeAll(): void {
    for (const all of this.waiting.values()) for (const wake of all) wake();
  }

  private hear(message: object): void {
    const { keyspace, hashes } = message as Readonly<Record<string, unknown>>;
    if (typeof keyspace !== "string" || !Array.isArray(hashes)) {
      throw new RaftKVError("INVALID_ARGUMENT", "malformed change notification");
    }
    for (const hash of hashes) {
      for (const wake of this.waiting.get(nameOf(keyspace, hash)) ?? []) wake();
    }
  }
}

function nameOf(keyspace: string, hash: number): string {
  return `${hash} ${keyspace}`;
}
