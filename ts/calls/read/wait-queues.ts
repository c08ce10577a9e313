/** Queues reads that wait for a leader or for the end of a transfer. */
import { pollDelayMs } from "../../base/flow/backoff.ts";
import { within } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { READS_RELEASED_PER_TURN } from "../../base/limits.ts";
import type { Host } from "../../replica/host/host.ts";

/** The condition that a read waits for. */
export interface WaitCondition {
  /** Identifies the queue. */
  readonly name: string;
  /** A leader change in this group triggers a retry. */
  readonly group: number | null;
  /** The initial polling interval in milliseconds. */
  readonly interval: number;
}

/** A read's membership in the queue that it last joined. */
export class QueueMembership {
  queue: string | undefined;
  wake: (() => void) | undefined;
  isHurried = false;

  /** Ends this read's current or next wait, because its late reply has arrived. */
  hurry(): void {
    this.isHurried = true;
    this.wake?.();
  }

  /** Leaves the queue without waking the other reads. */
  giveUp(): void {
    this.queue = undefined;
  }
}

interface WaitQueue extends WaitCondition {
  readonly since: number;
  readonly waiting: Set<() => void>;
  /** The newest read usually has the most time left for an attempt. */
  newest: () => void;
  cancel: () => void;
}

/**
 * Lets the oldest and newest read of each queue probe for all the others, which follow once a probe
 * succeeds. Calls keep arriving during an outage; if each polled separately, they would starve the
 * healthy shards.
 */
export class ReadWaitQueues {
  private readonly host: Pick<Host, "onceLeaderChanged">;
  private readonly queues = new Map<string, WaitQueue>();

  constructor(host: Pick<Host, "onceLeaderChanged">) {
    this.host = host;
  }

  /** Resolves when the read should retry, after `milliseconds`, or when `signal` aborts. */
  async wait(
    place: QueueMembership,
    awaited: WaitCondition,
    milliseconds: number,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    if (place.queue !== awaited.name) this.leave(place);
    const queue = this.queues.get(awaited.name) ?? this.open(awaited);
    const { promise: turn, resolve: wake } = Promise.withResolvers<void>();
    queue.newest = wake;
    queue.waiting.add(wake);
    place.queue = queue.name;
    place.wake = wake;
    if (!place.isHurried) await within(turn, Math.max(1, Math.ceil(milliseconds)), signal);
    place.isHurried = false;
    if (signal?.aborted) place.giveUp();
    queue.waiting.delete(wake);
    if (queue.waiting.size === 0) this.close(queue);
  }

  /** Wakes a read's whole queue, because the read got past the shared condition. */
  leave({ queue: name }: QueueMembership): void {
    const queue = name === undefined ? undefined : this.queues.get(name);
    if (queue === undefined) return;
    this.close(queue);
    wakeAll(Array.from(queue.waiting));
  }

  private open(awaited: WaitCondition): WaitQueue {
    const [since, nothing] = [performance.now(), () => undefined];
    const queue: WaitQueue = {
      since,
      waiting: new Set(),
      newest: nothing,
      cancel: nothing,
      ...awaited,
    };
    this.queues.set(queue.name, queue);
    this.askLater(queue);
    return queue;
  }

  private close(queue: WaitQueue): void {
    queue.cancel();
    if (this.queues.get(queue.name) === queue) this.queues.delete(queue.name);
  }

  private askLater(queue: WaitQueue): void {
    const ask = () => {
      queue.cancel();
      this.askLater(queue);
      const [oldest] = queue.waiting;
      oldest?.();
      queue.newest();
    };
    const timer = setTimeout(ask, pollDelayMs(queue.interval, queue.since));
    const stop = queue.group === null ? undefined : this.host.onceLeaderChanged(queue.group, ask);
    queue.cancel = () => {
      clearTimeout(timer);
      stop?.();
    };
  }
}

function wakeAll(waiting: (() => void)[]): void {
  for (const wake of waiting.splice(0, READS_RELEASED_PER_TURN)) wake();
  if (waiting.length > 0) scheduler.atTurnEnd(() => wakeAll(waiting));
}
