/** Divides the event loop's time between raft-kv and the application. */
import { FIRST_CLIENT_NODE, READ_WEIGHT_PER_CALL, READ_WEIGHT_PER_MS } from "../limits.ts";

/** Captured at load: an application that fakes timers must not suspend the node. */
const { queueMicrotask, setImmediate } = globalThis;

/** The time that each foreground queue gets per turn. */
export const SLICE_MS = 4;
/** The time that all background tasks together get per turn. */
const BACKGROUND_SLICE_MS = 2;
/** The time for commands that a commit or a disk read unblocks. Longer than a typical commit. */
export const UNBLOCKED_SLICE_MS = 25;
/** The time for reading pending hook events, per shard and turn. */
export const HOOK_SLICE_MS = 5;
/** The time for the application's own uninterrupted calls, and the cap on a stretched slice. */
export const BURST_MS_MAX = 100;
/** How long calls may settle immediately before callers must let the event loop turn. */
export const YIELD_AFTER_MS = 10;
/** The duration of a full read message. With less, senders of short messages would starve. */
const READ_QUANTUM_MS = READ_WEIGHT_PER_CALL / READ_WEIGHT_PER_MS;
/** Reading the clock after every command would slow down fast commands. */
export const CALLS_PER_CLOCK_READ = 16;

/** Calls back after the current callback and the microtasks that are already queued. */
export function atTickEnd(callback: () => void): void {
  queueMicrotask(callback);
}

/** A span of event-loop time. Without a start time, it starts when it is first checked. */
export class Slice {
  readonly lengthMs: number;
  private startedAt: number;
  private reservedMs = 0;

  constructor(lengthMs: number, startedAt = -1) {
    this.lengthMs = lengthMs;
    this.startedAt = startedAt;
  }

  get usedMs(): number {
    const now = performance.now();
    if (this.startedAt < 0) this.startedAt = now;
    return now - this.startedAt + this.reservedMs;
  }

  restart(startedAt = -1): this {
    this.startedAt = startedAt;
    this.reservedMs = 0;
    return this;
  }

  /** Counts work that was started in this slice but runs later. */
  reserve(milliseconds: number): void {
    this.reservedMs += milliseconds;
  }

  isOver(): boolean {
    return this.usedMs >= this.lengthMs;
  }

  /** A cheaper `isOver` for loops: reads the clock only for some values of `count`. */
  isOverAfter(count: number): boolean {
    return count % CALLS_PER_CLOCK_READ === 1 && this.isOver();
  }
}

/** Work that can be interrupted. */
export interface Task {
  /** Takes at least one step, then continues until the slice is over. Returns whether work is left. */
  resume(slice: Slice): boolean;
}

/** A task that may also start in the turn in which it arrives. */
export interface ArrivingTask extends Task {
  run(slice: Slice): boolean;
}

/** Tasks that share one slice per turn: round-robin by sender, then by task. */
class RunQueue {
  readonly senders = new Map<unknown, Set<Task>>();
  isScheduled = false;
  /** How long a sender stays at the head of the queue, across slices. */
  private readonly quantumMs: number;
  private headUsedMs = 0;

  constructor(quantumMs = 0) {
    this.quantumMs = quantumMs;
  }

  run(slice: Slice): void {
    for (const [sender, tasks] of this.senders) {
      const usedBefore = slice.usedMs;
      let isOver = false;
      for (const task of tasks) {
        tasks.delete(task);
        const hasMore = task.resume(slice);
        if (hasMore) tasks.add(task);
        isOver = hasMore || slice.isOver();
        if (isOver || this.isQuantumOver(slice.usedMs - usedBefore)) break;
      }
      this.headUsedMs += slice.usedMs - usedBefore;
      if (tasks.size === 0 || this.quantumMs === 0 || this.isQuantumOver(0)) {
        this.headUsedMs = 0;
        this.senders.delete(sender);
        if (tasks.size > 0) this.senders.set(sender, tasks);
      }
      if (isOver) return;
    }
  }

  private isQuantumOver(uncountedMs: number): boolean {
    return this.quantumMs > 0 && this.headUsedMs + uncountedMs >= this.quantumMs;
  }
}

/** The sender that a node's work is charged to. All clients share one, so they cannot crowd out members. */
export function shareOf(node: number): number {
  return Math.min(node, FIRST_CLIENT_NODE);
}

/** The kinds of work that the scheduler keeps apart. */
export type QueueName = "events" | "commands" | "remoteReads" | "localReads" | "background";

/**
 * Owns the event-loop budget. Work that does not finish in the turn in which it arrives waits in a
 * run queue, and each queue gets one slice per turn. No kind of work can starve another, and the
 * total does not grow with the number of shards or senders.
 *
 * When the application's own turns are long, foreground slices stretch to half of such a turn, so
 * that other nodes are still served. See docs/internals/flow-control.md.
 */
export class Scheduler {
  /** The time spent on foreground work, which would move away with the leadership of groups. */
  servedMs = 0;
  private readonly sliceMs: number;
  private readonly queues: Record<QueueName, RunQueue> = {
    events: new RunQueue(),
    commands: new RunQueue(),
    remoteReads: new RunQueue(READ_QUANTUM_MS),
    localReads: new RunQueue(),
    background: new RunQueue(),
  };
  /** The time granted to slices. It does not count as waiting, or they would stretch each other. */
  private scheduledMs = 0;
  /** By sender: when everything else will have had as much time as its arriving commands. */
  private readonly repaidAt = new Map<number, number>();
  private burst: Slice | null = null;
  private burstCalls = 0;
  private wasBurstOver = false;
  private turn: Promise<void> | undefined;
  private turnStartedAt = 0;

  constructor(sliceMs: number = SLICE_MS) {
    this.sliceMs = sliceMs;
  }

  /** Queues a task, unless it is queued already. The tasks of one `sender` share its time. */
  schedule(name: QueueName, task: Task, sender: unknown = task): void {
    const { senders, isScheduled } = this.queues[name];
    senders.set(sender, (senders.get(sender) ?? new Set<Task>()).add(task));
    if (!isScheduled) this.requestSlice(name);
  }

  /** Runs a node's commands immediately while that node has time left, and queues the rest. */
  submit(node: number, task: ArrivingTask): void {
    const sender = shareOf(node);
    if (this.queues.commands.senders.get(sender)?.add(task) !== undefined) return;
    const start = performance.now();
    const debtMs = Math.max(0, (this.repaidAt.get(sender) ?? 0) - start);
    const hasMore = task.run(new Slice(this.sliceMs - debtMs, start));
    const now = performance.now();
    this.repaidAt.set(sender, now + Math.min(debtMs + now - start, this.sliceMs));
    if (!hasMore) return;
    this.repaidAt.delete(sender);
    this.schedule("commands", task, sender);
  }

  /** For async loops: resolves to a share of one of a queue's next slices. */
  nextSlice(name: QueueName, share = 1): Promise<Slice> {
    return new Promise((resolve) => {
      const resume = (slice: Slice) => {
        slice.reserve(slice.lengthMs * share);
        resolve(new Slice(slice.lengthMs * share));
        return false;
      };
      this.schedule(name, { resume });
    });
  }

  /** Starts a slice now, runs foreground work in it, and accounts for the time. */
  serve(slice: Slice, work: () => void): void {
    const start = performance.now();
    slice.restart(start);
    work();
    const tookMs = performance.now() - start;
    this.scheduledMs += Math.min(tookMs, slice.lengthMs);
    this.servedMs += tookMs;
  }

  /** Counts a command that runs outside any slice. Returns whether this tick has run too many. */
  isBurstOver(): boolean {
    if (++this.burstCalls === CALLS_PER_CLOCK_READ) this.checkBurst();
    return this.wasBurstOver;
  }

  /**
   * Returns the turn that a caller must await, if calls have settled immediately for too long. A
   * loop over settled promises would otherwise block the very I/O that it is polling for.
   */
  yieldIfDue(now: number = performance.now()): Promise<void> | undefined {
    if (this.turn === undefined) this.watchTurn(now);
    return now - this.turnStartedAt < YIELD_AFTER_MS ? undefined : this.turn;
  }

  /** Calls back after this turn's I/O callbacks. */
  atTurnEnd(callback: () => void): void {
    setImmediate(callback);
  }

  /** Resolves after this turn's I/O callbacks. */
  turnEnd(): Promise<void> {
    return new Promise((resolve) => this.atTurnEnd(resolve));
  }

  private watchTurn(now: number): void {
    this.turnStartedAt = now;
    this.turn = this.turnEnd().then(() => {
      this.turn = undefined;
    });
  }

  private checkBurst(): void {
    this.burstCalls = 0;
    if (this.burst === null) {
      this.burst = new Slice(BURST_MS_MAX);
      atTickEnd(() => {
        this.burst = null;
        this.wasBurstOver = false;
      });
    }
    this.wasBurstOver = this.burst.isOver();
  }

  private requestSlice(name: QueueName): void {
    const queue = this.queues[name];
    const since = performance.now() - this.scheduledMs;
    queue.isScheduled = true;
    this.atTurnEnd(() => {
      const waitedMs = performance.now() - this.scheduledMs - since;
      const slice = new Slice(Math.max(this.sliceMs, Math.min(waitedMs / 2, BURST_MS_MAX)));
      try {
        if (name === "background") queue.run(new Slice(BACKGROUND_SLICE_MS));
        else this.serve(slice, () => queue.run(slice));
      } finally {
        queue.isScheduled = false;
        if (queue.senders.size > 0) this.requestSlice(name);
      }
    });
  }
}

/** The scheduler of this thread's event loop, shared by all nodes that run on it. */
export const scheduler: Scheduler = new Scheduler();
