/** Executes the directory's workflows while this node leads the directory. */

import { messageOf, RaftKVError } from "../../base/errors.ts";
import { Backoff } from "../../base/flow/backoff.ts";
import { GROUP_WAIT_MS_MAX } from "../../base/limits.ts";
import { isMove, isTransfer, type Workflow } from "../directory/workflow.ts";
import { TransferCapacity } from "./capacity.ts";
import { TransferPauses } from "./pauses.ts";
import { type Cancel, stoppable, type WorkflowPorts } from "./ports.ts";
import { WorkflowSteps } from "./steps.ts";
import { FatalStepError } from "./transfer.ts";

/** Failed attempts after which a split or merge is aborted, if no key has moved yet. */
const COPY_ATTEMPTS = 10;
/** Initial backoff after a failed workflow step. It doubles with each failure. */
const STEP_RETRY_MS_MIN = 10;
/** Longest backoff after a failed workflow step. */
const STEP_RETRY_MS_MAX = 1_000;
/** Longest backoff after a failed step while the range is unavailable. */
const HANDOFF_RETRY_MS_MAX = 50;

/** Time between two log messages about a copy. */
const PROGRESS_INTERVAL_MS = 5_000;

/** Durations in milliseconds. */
export interface ExecutorOptions {
  readonly workflowExecutionInterval: number;
  readonly workflowLockPeriod: number;
}

/** The local execution state of one workflow. */
interface Task {
  readonly steps: WorkflowSteps;
  /** When it was begun here. */
  readonly since: number;
  /** When it began, or its progress was last logged. */
  loggedAt: number;
  attempts: number;
  /** Whether watchers were given time to read a merged shard's last changes. */
  hadWatchGrace: boolean;
  cancelTimer: Cancel;
}

/** How long a merged or moved shard is kept for its watchers. */
const WATCH_GRACE_MS = 2_000;

const NOTHING_TO_CANCEL: Cancel = () => undefined;

/**
 * Runs workflows concurrently for one leadership term, committing each completed step and retrying
 * failed steps with backoff.
 *
 * It is driven by directory changes (`wake`); the execution interval is only a fallback. All
 * durable state is in the directory, so another node can resume after a crash.
 */
export class WorkflowExecutor {
  /** The handoff pauses measured on this node. */
  readonly pauses: TransferPauses;
  private readonly ports: WorkflowPorts;
  private readonly options: ExecutorOptions;
  private readonly capacity = new TransferCapacity(() => this.ports.elapsed());
  private readonly tasks = new Map<number, Task>();
  private running = false;
  private cancelTick: Cancel = NOTHING_TO_CANCEL;

  constructor(ports: WorkflowPorts, options: ExecutorOptions, pauses = new TransferPauses()) {
    this.ports = ports;
    this.options = options;
    this.pauses = pauses;
  }

  /** Call once this node leads the directory and has applied all entries of earlier terms. */
  start(): void {
    if (this.running) return;
    this.running = true;
    this.tick();
  }

  /** To be called whenever the directory's state has changed. */
  wake(): void {
    if (!this.running) return;
    for (const workflow of this.ports.directory().workflows.values()) {
      if (this.tasks.has(workflow.id)) continue;
      this.begin(workflow.id);
    }
  }

  /** Cancels all timers. Calls in flight trigger no further work. */
  stop(): void {
    this.running = false;
    this.cancelTick();
    for (const task of this.tasks.values()) task.cancelTimer();
    this.tasks.clear();
  }

  /** The share of its range that each transfer has copied, by workflow ID. */
  progress(): Map<number, number> {
    return new Map([...this.tasks].map(([id, { steps }]) => [id, steps.copied]));
  }

  private logProgress(): void {
    const { ports } = this;
    for (const [id, task] of this.tasks) {
      const workflow = ports.directory().workflows.get(id);
      if (workflow?.step !== "copy" || ports.elapsed() < task.loggedAt + PROGRESS_INTERVAL_MS)
        continue;
      task.loggedAt = ports.elapsed();
      const [sender, receiver] = [workflow.sender.name, workflow.receiver.name];
      const { keyspace } = workflow;
      ports.emit({ type: "copying", keyspace, sender, receiver, progress: task.steps.copied });
    }
  }

  private tick(): void {
    this.wake();
    this.logProgress();
    const known = [...this.ports.directory().keyspaces.values()].flatMap((k) => k.shards);
    this.pauses.retain(new Set(known.map((shard) => shard.name)));
    const { workflowExecutionInterval } = this.options;
    this.cancelTick = this.ports.schedule(workflowExecutionInterval, () => this.tick());
  }

  private lease() {
    const { node } = this.ports;
    return { node, now: this.ports.now(), lockPeriod: this.options.workflowLockPeriod };
  }

  private begin(id: number): void {
    const isActive = () => this.isCurrent(id, task) && this.ports.directory().workflows.has(id);
    const steps = new WorkflowSteps(stoppable(this.ports, isActive), this.capacity);
    const task: Task = {
      steps,
      since: this.ports.elapsed(),
      loggedAt: this.ports.elapsed(),
      attempts: 0,
      hadWatchGrace: false,
      cancelTimer: NOTHING_TO_CANCEL,
    };
    this.tasks.set(id, task);
    void this.proceed(id);
  }

  /** Runs a workflow until it finishes or has to wait. */
  private async proceed(id: number): Promise<void> {
    const task = this.tasks.get(id);
    if (!task) return;
    let failed: Workflow | null = null;
    try {
      let workflow = await this.acquire(id, task);
      while (workflow !== null && this.isCurrent(id, task)) {
        failed = workflow;
        workflow = await this.step(workflow, task);
        task.attempts = 0;
      }
      // If the workflow is still in the directory, the next `wake` restarts it.
      if (workflow === null && this.isCurrent(id, task)) this.tasks.delete(id);
    } catch (error) {
      this.retryLater(id, task, failed, error);
    }
  }

  private isCurrent(id: number, task: Task): boolean {
    return this.running && this.tasks.get(id) === task;
  }

  /** Acquires or renews a workflow's lease. Returns `null` if the workflow has finished. */
  private async acquire(id: number, task: Task): Promise<Workflow | null> {
    const workflow = this.ports.directory().workflows.get(id) ?? null;
    if (workflow === null) return null;
    const { ports } = this;
    const remaining = workflow.leaseUntil - ports.now();
    if (workflow.owner === ports.node && remaining > this.options.workflowLockPeriod / 2) {
      return workflow;
    }
    const leadership = { leads: true, term: ports.term() };
    const reply = await ports.command({
      type: "claim",
      workflow: id,
      ...leadership,
      ...this.lease(),
    });
    if (!("mine" in reply)) throw new Error("unexpected reply to a workflow claim");
    if (reply.workflow === null || reply.mine) return reply.workflow;
    // A newer leader holds the lease, so this node is about to step down.
    if (this.isCurrent(id, task)) this.resumeAfter(id, task, STEP_RETRY_MS_MAX);
    throw new WorkflowSuspended();
  }

  /** Executes and commits the current step. Returns the updated workflow, or `null` at the end. */
  private async step(workflow: Workflow, task: Task): Promise<Workflow | null> {
    const { id, step } = workflow;
    if (
      (workflow.kind === "merge" || isMove(workflow)) &&
      step === "removeGroup" &&
      !task.hadWatchGrace
    ) {
      task.hadWatchGrace = true;
      this.resumeAfter(id, task, WATCH_GRACE_MS);
      throw new WorkflowSuspended();
    }
    let command: Parameters<WorkflowPorts["command"]>[0];
    let cause: unknown;
    try {
      const result = await task.steps.execute(workflow);
      command = { type: "advance", workflow: id, step, ...result, ...this.lease() };
    } catch (error) {
      const reason = abortReason(workflow, task, this.ports.elapsed(), error);
      if (reason === null) throw error;
      cause = error;
      command = { type: "fail", workflow: id, step, ...reason, ...this.lease() };
    }
    if (!this.isCurrent(id, task)) return null;
    const reply = await this.ports.command(command);
    if (!("workflow" in reply) || typeof reply.workflow === "number") {
      throw new Error("unexpected reply to a completed workflow step");
    }
    const next = reply.workflow;
    if (command.type !== "fail") this.emitTransfer(workflow, task);
    else if (isAborted(workflow, next))
      this.warn(workflow, `was aborted in step ${step}: ${command.reason}`, cause);
    if (next?.step === step) throw new Error(`the directory stays at the step ${step}`);
    return next;
  }

  private warn({ kind, id, keyspace }: Workflow, what: string, error: unknown): void {
    const cause =
      error instanceof FatalStepError ? new RaftKVError("TIMEOUT", error.message) : error;
    this.ports.emit({ type: "warning", keyspace, message: `${kind} ${id} ${what}`, cause });
  }

  private emitTransfer(workflow: Workflow, task: Task): void {
    const { keyspace, step } = workflow;
    if (!isTransfer(workflow) || step !== "publish") return;
    const { start, end } = workflow;
    const [sender, receiver] = [workflow.sender.name, workflow.receiver.name];
    const { pauseMs } = task.steps;
    if (pauseMs !== null) this.pauses.add(receiver, pauseMs);
    this.ports.emit({ type: workflow.kind, keyspace, sender, receiver, start, end, pauseMs });
  }

  private retryLater(id: number, task: Task, workflow: Workflow | null, error: unknown): void {
    if (error instanceof WorkflowSuspended || !this.isCurrent(id, task)) return;
    task.attempts++;
    const keysWait = workflow?.step === "handOver";
    const most = keysWait ? HANDOFF_RETRY_MS_MAX : STEP_RETRY_MS_MAX;
    const delay = new Backoff(STEP_RETRY_MS_MIN, most).delayMs(task.attempts - 1);
    if (workflow !== null && task.attempts === COPY_ATTEMPTS) {
      this.warn(workflow, `is stuck in step ${workflow.step}: ${messageOf(error)}`, error);
    }
    this.resumeAfter(id, task, delay);
  }

  private resumeAfter(id: number, task: Task, delay: number): void {
    task.cancelTimer = this.ports.schedule(delay, () => void this.proceed(id));
  }
}

/** Suspends a workflow whose resume timer is already set. */
class WorkflowSuspended extends Error {}

/** The reason to abort the workflow, or `null` to retry the step. The reason is replicated. */
function abortReason(
  workflow: Workflow,
  task: Task,
  now: number,
  error: unknown,
): { reason: string; senderAborted?: boolean } | null {
  if (error instanceof FatalStepError) {
    if (error.senderAborted) return { reason: error.message, senderAborted: true };
    return workflow.step === "handOver" ? null : { reason: error.message };
  }
  if (workflow.kind !== "register" && workflow.step === "createGroup") {
    // The group may never elect a leader if one of its members is permanently gone.
    if (now - task.since < GROUP_WAIT_MS_MAX) return null;
    return { reason: `the new shard's group was not there in time: ${messageOf(error)}` };
  }
  const copies = workflow.step === "begin" || workflow.step === "copy";
  if (!copies || task.attempts + 1 < COPY_ATTEMPTS) return null;
  return { reason: `${COPY_ATTEMPTS} attempts failed, the last one: ${messageOf(error)}` };
}

/** Whether the directory accepted a failure. A former leader may report an outdated step. */
function isAborted({ kind }: Workflow, next: Workflow | null): boolean {
  return kind === "register" ? next === null : next?.step === "abort";
}
