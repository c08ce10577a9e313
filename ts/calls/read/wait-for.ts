/** Repeats a query until its result meets a condition, driven by change notifications. */
import { RaftKVError } from "../../base/errors.ts";
import { forgetAborted, onceAborted } from "../../base/flow/abort-signals.ts";
import { onClockJump } from "../../base/flow/clock-jumps.ts";
import { pause } from "../../base/flow/deadline.ts";
import { BACKGROUND_INTERVAL_MS } from "../../base/limits.ts";
import { type CallSettings, inTurn } from "../call.ts";
import { type NodeCalls, READ_CALL } from "./read-rpc.ts";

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
  /** Set for a background wait. */
  readonly scope?: WaitScope;
  /** Runs after each result that is not accepted. A change meanwhile is not missed. */
  readonly afterQuery?: (() => Promise<void>) | undefined;
}

/**
 * The changes that wake a background wait. In a keyspace of several shards, `"keyspace"` wakes it
 * after every query, so its `afterQuery` must pause. `"shards"` subscribes to each shard instead, and
 * has no answer.
 */
export type WaitScope = "key" | "keyspace" | "shards";

/** A wait that relies on notifications, so that it costs nothing while nothing changes. */
export interface BackgroundWait<Answer>
  extends Pick<WaitPlan<Answer>, "isAwaited" | "scope" | "afterQuery"> {
  readonly signal: AbortSignal;
  /** The milliseconds after which the result may differ without a change. Default: never. */
  validFor?(answer: Answer): number;
}

/**
 * Consecutive keyspaces poll this far apart, so a tenth of them poll together. Their groups then
 * share heartbeats and the updates of the list of quiescent groups.
 */
const PHASE_MS = BACKGROUND_INTERVAL_MS / 10;

/** The time to a keyspace's next background poll. All processes share it, to wake the group once. */
export function backgroundInterval(keyspace: number): number {
  return BACKGROUND_INTERVAL_MS - ((Date.now() + keyspace * PHASE_MS) % BACKGROUND_INTERVAL_MS);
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
  readonly scope: WaitScope | undefined;
  private proceed: (() => void) | undefined;
  private timer: NodeJS.Timeout | undefined;

  constructor(scope?: WaitScope) {
    this.scope = scope;
  }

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
  { call: { signal }, isAwaited, interval, isIdle, scope, afterQuery }: WaitPlan<Answer>,
): Promise<Answer> {
  for (let changes = 0; ;) {
    const round = new WaitRound(scope);
    const askedAt = performance.now();
    if (signal !== undefined) onceAborted(signal, round.wake);
    const unlisten = onClockJump(round.wake);
    waits++;
    try {
      const answer = await inTurn(() => ask(round));
      if (isAwaited(answer)) return answer;
      if (afterQuery !== undefined) await afterQuery();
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
/** An empty read, which only a running event loop answers, and which wakes no group. */
const PROBE = { type: READ_CALL, reads: [], lane: "own" };
/** About the time after which an engine hands over the leaderships of a blocked event loop. */
const PROBE_TIMEOUT_MS = 1_500;

/**
 * Delivers change notifications from leaders (`Subscriptions`) to local waiters. A notification is
 * only a hint to query again, and may be spurious. A node that has missed one is told to wake all
 * its waiters.
 */
export class ChangeNotifications {
  /** This node's id. */
  readonly node: number;
  private readonly calls: NodeCalls;
  private readonly waiting = new Map<string, Set<() => void>>();
  /** The nodes that have missed a notification, and have yet to be told. */
  private readonly behind = new Set<number>();
  /** The waiters that rely on each remote node. A node is probed while it has an entry. */
  private readonly relying = new Map<number, Set<() => void>>();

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

  /** Wakes a waiter if a remote node stops answering. Returns a function that unsubscribes. */
  onceSilent(node: number, wake: () => void): () => void {
    const all = this.relying.get(node) ?? new Set();
    if (!this.relying.has(node)) void this.probe(node, all);
    this.relying.set(node, all.add(wake));
    return () => all.delete(wake);
  }

  /** Makes one call per interval for all waiters, until none is left or a call fails. */
  private async probe(node: number, all: ReadonlySet<() => void>): Promise<void> {
    try {
      for (;;) {
        await pause(WAIT_INTERVAL_MS, undefined, true);
        if (all.size === 0) break;
        await this.calls.call(node, PROBE, PROBE_TIMEOUT_MS);
      }
    } catch {
      for (const wake of all) wake();
    }
    this.relying.delete(node);
  }

  /** Tells a node, which may be this one, that keys of these hashes may have changed. */
  notify(node: number, keyspace: string, hashes: readonly number[]): void {
    const message = { type: CHANGED_CALL, keyspace, hashes };
    if (node === this.node) this.hear(message);
    else this.calls.call(node, message, WAIT_INTERVAL_MS).catch(() => this.catchUp(node));
  }

  /** Backs off, and gives up once the node's waits have polled anyway. */
  private async catchUp(node: number, delay = WAIT_INTERVAL_MS): Promise<void> {
    if (this.behind.has(node) || delay > BACKGROUND_INTERVAL_MS) return;
    this.behind.add(node);
    await pause(delay, undefined, true);
    this.behind.delete(node);
    const message = { type: CHANGED_CALL, keyspace: "", hashes: [], hasMissed: true };
    try {
      await this.calls.call(node, message, WAIT_INTERVAL_MS);
    } catch (error) {
      const isClosed = error instanceof RaftKVError && error.code === "CLOSED";
      if (!isClosed) void this.catchUp(node, 2 * delay);
    }
  }

  /** Wakes all waiters, when this node closes or a node that may owe notifications is gone. */
  wakeAll(): void {
    for (const all of this.waiting.values()) for (const wake of all) wake();
  }

  private hear(message: object): void {
    const { keyspace, hashes, hasMissed } = message as Readonly<Record<string, unknown>>;
    if (typeof keyspace !== "string" || !Array.isArray(hashes)) {
      throw new RaftKVError("INVALID_ARGUMENT", "malformed change notification");
    }
    if (hasMissed === true) this.wakeAll();
    for (const hash of hashes) {
      for (const wake of this.waiting.get(nameOf(keyspace, hash)) ?? []) wake();
    }
  }
}

function nameOf(keyspace: string, hash: number): string {
  return `${hash} ${keyspace}`;
}
