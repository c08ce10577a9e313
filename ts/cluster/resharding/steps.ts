/** Executes individual workflow steps. Steps are idempotent, so any node may repeat them. */
import type { KeyspaceEntry } from "../directory/state.ts";
import type {
  MigrationWorkflow,
  RegisterWorkflow,
  SplitWorkflow,
  TransferWorkflow,
  Workflow,
  WorkflowStep,
} from "../directory/workflow.ts";
import type { TransferCapacity } from "./capacity.ts";
import type { StepPorts } from "./ports.ts";
import { FatalStepError, RangeTransfer } from "./transfer.ts";

/** The data reported to the directory with a completed step. */
export interface StepResult {
  /** The group that `createGroup` made. */
  readonly group?: number;
}

/** Executes the steps of one workflow in this process. */
export class WorkflowSteps {
  private readonly ports: StepPorts;
  private readonly capacity: TransferCapacity;
  private transfer: RangeTransfer | null = null;
  /** Steps that were started before the directory reached them. */
  private readonly startedEarly = new Map<WorkflowStep, Promise<void>>();

  constructor(ports: StepPorts, capacity: TransferCapacity) {
    this.ports = ports;
    this.capacity = capacity;
  }

  /** The handoff pause, or `null` if this process did not observe it. */
  get pauseMs(): number | null {
    return this.transfer?.pauseMs ?? null;
  }

  /** The share of the range that this process has copied, from 0 to 1. */
  get copied(): number {
    return this.transfer?.copied ?? 0;
  }

  /**
   * Executes the current step. A `FatalStepError` aborts the workflow; other errors are retried.
   */
  async execute(workflow: Workflow): Promise<StepResult> {
    switch (workflow.step) {
      case "createGroup":
        return { group: await this.createGroup(workflow) };
      case "publish":
        await this.ports.publishRoutes(workflow.keyspace);
        if (workflow.kind !== "register") this.startEarly(workflow, "finish");
        return {};
      case "begin":
        await this.transferOf(workflow).begin();
        this.startEarly(workflow, "copy");
        return {};
      case "removeGroups":
        await this.ports.publishRoutes(workflow.keyspace);
        for (const group of workflow.groups) await this.ports.removeGroup(group);
        return {};
      case "removeGroup":
        await this.ports.removeGroup(workflow.sender);
        return {};
      case "abort":
        await this.abort(workflow);
        return {};
      default: {
        const begun = this.startedEarly.get(workflow.step);
        this.startedEarly.clear();
        await (begun ?? this.transferOf(workflow)[workflow.step]());
        return {};
      }
    }
  }

  /** Starts the next step while the current one commits. Neither needs a recorded intent. */
  private startEarly(workflow: TransferWorkflow, step: "copy" | "finish"): void {
    if (this.startedEarly.has(step)) return;
    const begun = this.transferOf(workflow)[step]();
    begun.catch(() => undefined); // Reported by `execute`.
    this.startedEarly.set(step, begun);
  }

  private transferOf(workflow: TransferWorkflow): RangeTransfer {
    this.transfer ??= new RangeTransfer(this.ports, workflow, this.capacity);
    return this.transfer;
  }

  private async createGroup(
    workflow: RegisterWorkflow | SplitWorkflow | MigrationWorkflow,
  ): Promise<number> {
    const keyspace = this.keyspaceOf(workflow);
    const role = workflow.kind === "register" ? "first" : "receiver";
    const inMemory = workflow.inMemory === true;
    const request = {
      ...workflow.receiver,
      keyspace,
      role,
      inMemory,
      ...(workflow.kind !== "register" && { transfer: workflow }),
    } as const;
    const reply = await this.ports.createGroup(request);
    if (reply.ok) return reply.group;
    // Transient failures: the name is still being released, or no node has bound the module yet.
    const isTransient =
      reply.code === "CLEANUP_ONGOING" ||
      reply.code === "MODULE_NOT_BOUND" ||
      this.isBeingFreed(workflow.receiver.name);
    throw isTransient ? new Error(reply.message) : new FatalStepError(reply.message);
  }

  private isBeingFreed(name: string): boolean {
    const workflows = [...this.ports.directory().workflows.values()];
    return workflows.some(
      (one) => one.kind === "deregister" && one.groups.some((group) => group.name === name),
    );
  }

  private keyspaceOf(workflow: Workflow): KeyspaceEntry {
    const keyspace = this.ports.directory().keyspaces.get(workflow.keyspace);
    if (!keyspace) throw new Error(`keyspace ${workflow.keyspace} is gone`);
    return keyspace;
  }

  /** The sender aborts first, after which no handoff is possible. */
  private async abort(workflow: TransferWorkflow): Promise<void> {
    if (workflow.receiver.group !== null) await this.transferOf(workflow).abortSender();
    if (workflow.kind === "merge") await this.transferOf(workflow).abortReceiver();
    else await this.ports.removeGroup(workflow.receiver);
  }
}
