/** Releases the results that a quiet shard would store for ever, since they may hold deleted data. */

import { HASH_END, isClientNode, OPTION_TIME_MAX_MS } from "../../base/limits.ts";
import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import { SILENT_SENDERS_MAX, UNACKNOWLEDGED_RESULTS_MS } from "./transfer/handoff-limit.ts";
import type { KeyQueues } from "./write/key-queues.ts";

/** Sweeps within `eraseWithin`. The engine needs half of that time to erase what they release. */
const SWEEPS_PER_LIMIT = 4;
/** A new leader first lets the senders retry what its predecessor left unanswered. */
const FIRST_SWEEP_DELAY_MS = 5_000;

/** A node's settings for erasing deleted data. */
export interface ErasureSettings {
  /** The option `eraseWithin`. */
  readonly withinMs: number;
  /** Whether every member can retire idempotency keys. */
  canRetireIds(): boolean;
}

/** The dependencies of `ResultExpiry`. */
export interface ResultExpiryContext {
  readonly engine: Pick<NativeEngine, "handoffSize" | "shardInfo" | "groupTime" | "isEnding">;
  readonly group: number;
  readonly erasure: ErasureSettings;
  readonly queues: Pick<KeyQueues, "acknowledge" | "flush" | "sendAlone" | "sessions" | "ids">;
  /** Runs work outside an engine event. Never throws. */
  resume(work: () => void): void;
}

/**
 * A result stays until its sender's next command on the shard, and an idempotency key until enough
 * others follow. Neither may ever happen, so the leader *sweeps* them. It logs nothing if there are none.
 *
 * Sweeps are due at fixed times of day. A new leader can thus tell from the shard's last entry
 * whether it has missed one, however often the processes restart.
 */
export class ResultExpiry {
  private readonly context: ResultExpiryContext;
  private timer: NodeJS.Timeout | undefined;

  constructor(context: ResultExpiryContext) {
    this.context = context;
  }

  private get periodMs(): number {
    return this.context.erasure.withinMs / SWEEPS_PER_LIMIT;
  }

  start(): void {
    const { engine, group } = this.context;
    const [last, now] = [engine.shardInfo(group)?.time ?? 0, Date.now()];
    const isMissed = last > 0 && last < now - (now % this.periodMs);
    this.schedule(isMissed ? FIRST_SWEEP_DELAY_MS : Infinity);
  }

  stop(): void {
    clearTimeout(this.timer);
  }

  private schedule(delayMsMax: number): void {
    const { context, periodMs } = this;
    const delayMs = Math.min(periodMs - (Date.now() % periodMs), delayMsMax, OPTION_TIME_MAX_MS);
    const sweep = () => {
      this.schedule(Infinity);
      this.retireIds();
      this.releaseResults(Infinity);
    };
    this.stop();
    this.timer = setTimeout(
      () => context.engine.isEnding || context.resume(sweep),
      delayMs,
    ).unref();
  }

  private retireIds(): void {
    const { engine, group, erasure, queues } = this.context;
    const { bytes, senders } = engine.handoffSize(group, 0, HASH_END);
    // The rest are the ids that 0.4.0 stored in sessions.
    const hasOldIds = bytes > senders.reduce((sum, it) => sum + it.bytes, 0);
    if ((hasOldIds || engine.shardInfo(group)?.ids) && erasure.canRetireIds()) queues.ids.retire();
  }

  /** Acknowledges for the silent senders, in as many entries as keep reducing their number. */
  private releaseResults(before: number): void {
    const { engine, group, queues, resume } = this.context;
    const now = engine.groupTime(group);
    const { senders } = engine.handoffSize(group, 0, HASH_END);
    const silent = senders.filter(({ heardAt }) => now - heardAt >= UNACKNOWLEDGED_RESULTS_MS);
    if (silent.length === 0 || silent.length >= before) return;
    // Any entry evicts the sessions of silent clients.
    const members = silent.filter(({ node }) => !isClientNode(node));
    queues.flush();
    for (const sender of members.slice(0, SILENT_SENDERS_MAX)) queues.acknowledge(sender);
    const next = () => engine.isEnding || resume(() => this.releaseResults(silent.length));
    const onResult = () => void (members.length > SILENT_SENDERS_MAX && setImmediate(next));
    queues.sendAlone({ call: null, write: () => undefined, onResult });
    queues.sessions.clear();
  }
}
