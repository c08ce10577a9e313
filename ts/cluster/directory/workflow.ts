/**
 * The workflow kinds and their steps; see docs/internals/range-transfer.md.
 *
 * Each step's completion is committed, and any step may be repeated by another node. A transfer can
 * be aborted through `copy`; from `handOver` on it only rolls forward.
 */

import type { Sharing } from "../../base/sharing.ts";

interface WorkflowCommon {
  /** Counts up in the directory; never reused. */
  readonly id: number;
  readonly keyspace: string;
  readonly startedAt: number;
  /** The id of the executing node. */
  readonly owner: number;
  /** The end of the owner's lease, in Unix milliseconds. */
  readonly leaseUntil: number;
  /** The latest term in which a directory leader claimed it. */
  readonly term?: number;
  /** The reason for the `abort` step. */
  readonly reason: string | null;
}

/** A shard's group. The token distinguishes it from later groups of the same name. */
export interface GroupReference {
  readonly name: string;
  readonly token: string;
}

/** A shard's group that exists. */
export interface OpenGroup extends GroupReference {
  readonly group: number;
}

/** Makes the first shard of a new keyspace. */
export interface RegisterWorkflow extends WorkflowCommon {
  readonly kind: "register";
  readonly step: "createGroup" | "publish";
  readonly receiver: GroupReference;
  /** The shard is not stored on disk. */
  readonly inMemory?: true;
}

/** Removes every group of a keyspace that is gone. */
export interface DeregisterWorkflow extends WorkflowCommon {
  readonly kind: "deregister";
  readonly step: "removeGroups";
  readonly groups: readonly GroupReference[];
}

interface TransferCommon extends WorkflowCommon {
  /** Counts up in the directory; never reused. */
  readonly transfer: number;
  /** The range that moves. */
  readonly start: number;
  readonly end: number;
  readonly sender: OpenGroup;
  /** The sender is a legacy shard and the receiver is native. */
  readonly isForKept?: true;
  /** The new receiver is not stored on disk. */
  readonly inMemory?: true;
  /** Where the new receiver goes if it shares a group. */
  readonly sharing?: Sharing;
}

/** Moves the upper half of a shard into a new one. */
export interface SplitWorkflow extends TransferCommon {
  readonly kind: "split";
  readonly step: "createGroup" | TransferStep;
  /** The new shard; without a group until `createGroup` is over. */
  readonly receiver: GroupReference & { readonly group: number | null };
}

/** Moves all of a shard into its left neighbour. */
export interface MergeWorkflow extends TransferCommon {
  readonly kind: "merge";
  readonly step: TransferStep | "removeGroup";
  readonly receiver: OpenGroup;
}

/** Migrates a whole shard into a new native shard, which replaces it. In a *move* both have the same name. */
export interface MigrationWorkflow extends TransferCommon {
  readonly kind: "convert";
  readonly step: "createGroup" | TransferStep | "removeGroup";
  /** The new shard; without a group until `createGroup` is over. */
  readonly receiver: GroupReference & { readonly group: number | null };
}

/**
 * - `begin`: the receiver expects the range, and the sender starts tracking changes.
 * - `copy`: entries are copied in bounded chunks, followed by catch-up passes.
 * - `handOver`: the sender hands off the range, the last changes are copied, and the receiver
 *   opens. The intent is recorded first, so the pause includes no directory commit.
 * - `publish`: the nodes' routes are updated.
 * - `finish`: the sender drops its frozen entries.
 * - `abort`: both sides discard the transfer, and a new receiver is removed.
 */
export type TransferStep = "begin" | "copy" | "handOver" | "publish" | "finish" | "abort";

/** A multi-step operation executed by the directory's leader. */
export type Workflow = RegisterWorkflow | DeregisterWorkflow | TransferWorkflow;
/** A workflow that moves a range. */
export type TransferWorkflow = SplitWorkflow | MergeWorkflow | MigrationWorkflow;
/** Any step of any workflow. */
export type WorkflowStep = Workflow["step"];

const NEXT_STEP = {
  createGroup: "begin",
  begin: "copy",
  copy: "handOver",
  handOver: "publish",
  publish: "finish",
  removeGroup: null,
  abort: null,
} as const;

/** The workflow in its next step, or `null` when the present one is the last. */
export function nextStep(workflow: Workflow): Workflow | null {
  switch (workflow.kind) {
    case "register":
      return workflow.step === "createGroup" ? { ...workflow, step: "publish" } : null;
    case "deregister":
      return null;
    case "split": {
      const step = workflow.step === "finish" ? null : NEXT_STEP[workflow.step];
      return step && { ...workflow, step };
    }
    default: {
      // The sender is now empty.
      const step = workflow.step === "finish" ? "removeGroup" : NEXT_STEP[workflow.step];
      return step && { ...workflow, step };
    }
  }
}

/** Whether the workflow takes a shard to another group. */
export function isMove(workflow: Workflow): workflow is MigrationWorkflow {
  return workflow.kind === "convert" && workflow.sender.name === workflow.receiver.name;
}

/** Whether the workflow moves a range. */
export function isTransfer(workflow: Workflow): workflow is TransferWorkflow {
  return workflow.kind !== "register" && workflow.kind !== "deregister";
}

/**
 * Whether the workflow can still be aborted. Once the handoff intent is recorded, that requires the
 * sender to have aborted on its own.
 */
export function canAbort(workflow: Workflow, senderAborted: boolean): workflow is TransferWorkflow {
  if (!isTransfer(workflow)) return false;
  if (workflow.step === "handOver") return senderAborted;
  return workflow.step === "createGroup" || workflow.step === "begin" || workflow.step === "copy";
}

/** Whether the directory already shows the transfer's outcome. */
export function isPublished(workflow: TransferWorkflow): boolean {
  return ["publish", "finish", "removeGroup"].includes(workflow.step);
}

/** The token that a workflow adds its group with. */
export function workflowToken(id: number): string {
  return `RaftKV.Keyspaces/${id}`;
}
