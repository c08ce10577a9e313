/** Schedules a shard's bulk operations: commands on all keys, `clear` and restores. */

import type { MaybePromise } from "../../../replica/addon/pages.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import type { Call } from "../../commands/calls.ts";
import { beingRestored, keyLocked } from "../../protocol/refusals.ts";
import type { ClearCommand, ShardCommand } from "../../protocol/requests.ts";
import { NOTHING_PLACED, type PlaceCommand } from "../../protocol/restore.ts";
import { blocksSelection } from "../../protocol/restore-scope.ts";
import { beingMoved } from "../read/reads.ts";
import {
  type AllWithinCommand,
  type EarlierAlarms,
  pageOfRange,
  runWithin,
} from "./bulk-all-keys.ts";
import { clearPage, denialOfClear, selectToClear } from "./bulk-clear.ts";
import { afterBarrier, type BulkOperationsContext, isAnswered, resultOf } from "./bulk-entries.ts";
import { place } from "./bulk-restore.ts";

/** A command that affects many keys. */
export type BulkCommand = AllWithinCommand | ClearCommand | PlaceCommand;

interface BulkOperation {
  readonly call: Call;
  readonly command: BulkCommand;
  /** The progress of prefetching evicted keys into the page cache on another thread. */
  disk?: "is read" | "was read";
  alarms?: EarlierAlarms;
  /** Whether it is running, or its changes are being checked or replicated. */
  isUnderWay?: boolean;
}

/**
 * Applies each bulk operation atomically to a bounded number of keys, in one entry, so that it can
 * be retried. It runs exclusively: earlier work finishes first and later work waits.
 *
 * The state machine accepts each mutation separately, and only the first carries the command.
 * Nothing is therefore proposed until all are certain to be accepted: the command is prechecked,
 * and no put or abandoned entry may be outstanding. Success is always confirmed through the log,
 * because a deposed leader would miss keys.
 */
export class BulkOperations {
  private readonly context: BulkOperationsContext;
  private readonly waiting: BulkOperation[] = [];
  private held: (() => void)[] = [];
  /** Whether abandoned entries may still be applied. */
  private isInDoubt = false;
  /** Whether operations are refused until the blocked work has been released. */
  private isGivingWay = false;

  constructor(context: BulkOperationsContext) {
    this.context = context;
  }

  /** Whether new work must wait. */
  get isBlocking(): boolean {
    return this.waiting.length > 0;
  }

  /**
   * Whether the first operation waits for another write's unique check, or for a transaction. Those
   * may in turn need an expiry or a control entry of this shard, which must then not wait.
   */
  get isBehindOthers(): boolean {
    const { isChecking, held } = this.context.queues;
    return (isChecking || held.size > 0) && this.waiting[0]?.isUnderWay !== true;
  }

  /** Defers work until no bulk operation is pending. */
  hold(work: () => void): void {
    this.held.push(work);
  }

  /** Queues an operation, which starts once the shard is idle. */
  add(call: Call, command: BulkCommand): void {
    if (this.isGivingWay) this.context.settled(call, keyLocked());
    // Blocked work goes first, or a stream of bulk operations would starve it.
    else if (this.held.length > 0) this.hold(() => this.add(call, command));
    else {
      this.waiting.push({ call, command });
      this.advance();
    }
  }

  /** Takes backup entries from the spool. If they went to another leader, the caller resends them. */
  addSpooled(call: Call, command: Extract<ShardCommand, { type: "placeSpooled" }>): void {
    const { id, length: _, ...rule } = command;
    const entries = this.context.spool.find(id);
    if (entries === undefined) this.context.settled(call, resultOf(NOTHING_PLACED));
    else this.add(call, { ...rule, type: "place", entries });
  }

  /** Runs the next operation if possible, or releases the blocked work. */
  advance(): void {
    const { queues, keys } = this.context;
    while (queues.isIdle && queues.held.size === 0) {
      const next = this.waiting[0];
      if (next === undefined || next.disk === "is read") break;
      next.isUnderWay = true;
      const [hasRun, added] = keys.addedBy(() => this.run(next));
      next.isUnderWay = hasRun;
      const end = () => {
        if (hasRun) this.waiting.shift();
        // Keep scanned keys from displacing the application's working set.
        for (const key of added) if (key.isIdle && !key.isInUse) keys.drop(key);
      };
      if (queues.isIdle) end();
      else queues.onceIdle(end);
    }
    if (this.isBlocking) return;
    for (const work of this.held.splice(0)) {
      // The released work may have included another bulk operation.
      if (this.isBlocking) this.hold(work);
      else work();
    }
    this.isGivingWay = false;
  }

  /**
   * Lets the blocked work follow the running operation, which has failed for lack of it. Each
   * operation in between could block the shard for as long again, so their senders retry.
   */
  giveWay(): void {
    this.isGivingWay = true;
    this.refuseWaiting(1);
  }

  /** Asks the senders of the waiting operations to retry, except for the first `kept` of them. */
  refuseWaiting(kept = 0): void {
    for (const { call } of this.waiting.splice(kept)) this.context.settled(call, keyLocked());
  }

  clear(): void {
    this.waiting.length = 0;
    this.held = [];
    this.isInDoubt = true;
    this.isGivingWay = false;
  }

  /** Returns `false` if the operation must run again after the work that it has just started. */
  private run(operation: BulkOperation): boolean {
    const { call, command } = operation;
    if (!this.context.puts.excludes()) return false;
    if (this.isInDoubt) {
      afterBarrier(this.context, call, () => {
        this.isInDoubt = false;
      });
      return false;
    }
    if (isAnswered(this.context, call, null)) return true;
    if (command.type === "place") {
      if (this.context.admitsRestore(command)) return place(this.context, call, command);
      // Either side may be behind. The sender checks its claim, and tries again.
      this.context.settled(call, resultOf(NOTHING_PLACED));
      return true;
    }
    if (
      blocksSelection(this.context.blocked(), command.type === "clear" ? command : command.bounds)
    ) {
      this.context.settled(call, beingRestored());
      return true;
    }
    const waits = operation.disk === "was read";
    if (command.type === "clear")
      return this.withPage(
        operation,
        denialOfClear(this.context, call) ?? selectToClear(this.context, command, waits),
        (page) => {
          clearPage(this.context, call, command, page);
          return true;
        },
      );
    return this.withPage(operation, pageOfRange(this.context, command, waits), (page) => {
      operation.alarms ??= { dueBy: this.context.now(), rounds: 0 };
      return runWithin(this.context, call, command, page, operation.alarms);
    });
  }

  /** Runs `work` on a page, unless it needs the disk. The operation then waits for the read. */
  private withPage<T>(
    operation: BulkOperation,
    page: MaybePromise<T | null> | Refusal,
    work: (page: T) => boolean,
  ): boolean {
    if (!(page instanceof Promise)) {
      if (page !== null && !(page instanceof Refusal)) return work(page);
      this.context.settled(operation.call, (page as Refusal | null) ?? beingMoved());
      return true;
    }
    operation.disk = "is read";
    const resumeKey = () => {
      operation.disk = "was read";
      if (this.waiting[0] === operation) this.context.resume(() => this.advance());
    };
    page.then(resumeKey, resumeKey);
    return false;
  }
}
