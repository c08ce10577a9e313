/** The log entries of a leader that carry no command, and whose callers await them. */
import type { Refusal } from "../../replica/machine/machine.ts";
import { noLeader, type StepCommand } from "../format/entry.ts";
import type { ShardReply } from "../protocol/requests.ts";
import type { LeaderContext } from "./leader-context.ts";
import type { ShardClock } from "./shard-clock.ts";
import { checkHandoffLimit } from "./transfer/handoff-limit.ts";
import type { BulkOperations } from "./write/bulk-operations.ts";
import type { KeyQueues } from "./write/key-queues.ts";
import type { ControlSection } from "./write/proposals.ts";

/** How often entries that wait for a bulk operation check whether they may pass it by now. */
const PASSING_POLL_MS = 20;

/** Proposes transfer steps and entries that stand alone, after any bulk operation. */
export class ControlEntries {
  private readonly context: LeaderContext;
  private readonly queues: KeyQueues;
  private readonly bulk: BulkOperations;
  private readonly clock: ShardClock;
  /** Callbacks that end the pending calls with an unknown outcome. */
  private readonly pending = new Set<() => void>();
  /** The entries that wait for bulk operations. Later ones must not overtake them. */
  private readonly held = new Set<() => void>();
  private timer: NodeJS.Timeout | undefined;
  /** Runs work outside an engine event, and proposes its entries. */
  private readonly run: (work: () => void) => void;

  /** The transfer steps that may be in the log, and whose results have yet to arrive. */
  stepsInFlight = 0;

  constructor(
    context: LeaderContext,
    queues: KeyQueues,
    bulk: BulkOperations,
    clock: ShardClock,
    run: ControlEntries["run"],
  ) {
    this.run = run;
    this.context = context;
    this.queues = queues;
    this.bulk = bulk;
    this.clock = clock;
  }

  /** Replicates a transfer step. @throws `NO_LEADER`, even if the step may have been applied */
  logStep(step: StepCommand, onApplied: () => void): Promise<ShardReply | Refusal> {
    return new Promise((resolve, reject) => {
      const giveUp = () => reject(noLeader());
      const onResult = (effect: unknown) => {
        this.pending.delete(giveUp);
        onApplied();
        resolve(effect as ShardReply | Refusal);
      };
      const send = () => {
        const fault = checkHandoffLimit(this.context, step, this.queues);
        if (fault !== null && step.type === "begin") return onResult(fault);
        // The handoff then finds its transfer aborted, unless an earlier handoff was in flight.
        if (fault !== null)
          this.sendStep({ type: "abort", transfer: step.transfer }, () => undefined);
        if (step.type === "begin") this.queues.ids.beforeSending(this.queues.sessions.senders);
        if (step.type === "open") this.queues.ids.beforeReceiving();
        this.clock.now();
        this.sendStep(step, onResult);
      };
      this.pending.add(giveUp);
      this.afterBulk(send);
    });
  }

  /**
   * Lets pending bulk operations go first, unless they wait for other writes. A unique check may
   * need this very entry, to open a received range or to complete an index.
   */
  private afterBulk(send: () => void): void {
    const { bulk, held } = this;
    if (!bulk.isBlocking || (bulk.isBehindOthers && held.size === 0)) send();
    else {
      held.add(send);
      bulk.hold(() => held.delete(send) && send());
      this.watchHeld();
    }
  }

  /** A bulk operation may begin to wait for others at any time, also after an entry has been held. */
  private watchHeld(): void {
    const { bulk, held } = this;
    this.timer ??= setTimeout(() => {
      this.timer = undefined;
      if (held.size === 0) return;
      if (!bulk.isBehindOthers) return this.watchHeld();
      this.run(() => {
        for (const send of held) if (held.delete(send)) send();
      });
    }, PASSING_POLL_MS).unref();
  }

  private sendStep(step: StepCommand, onResult: (effect: unknown) => void): void {
    this.stepsInFlight++;
    this.queues.send({
      call: null,
      write: (writer) => writer.addStep(step),
      onResult: (effect) => {
        this.stepsInFlight--;
        onResult(effect);
      },
    });
  }

  /** Replicates an entry with the current time. Resolves to `false` if it may have been lost. */
  logAlone(write: ControlSection["write"], yieldsToBulk = true): Promise<boolean> {
    return new Promise((resolve) => {
      const giveUp = () => resolve(false);
      const onResult = () => {
        this.pending.delete(giveUp);
        resolve(true);
      };
      const send = () => {
        this.clock.now();
        this.queues.sendAlone({ call: null, write, onResult });
      };
      this.pending.add(giveUp);
      if (yieldsToBulk) this.afterBulk(send);
      else send();
    });
  }

  /** Ends all pending calls, because their entries may have been lost. */
  giveUp(): void {
    for (const giveUp of this.pending) giveUp();
    this.pending.clear();
    this.held.clear();
    this.stepsInFlight = 0;
  }
}
