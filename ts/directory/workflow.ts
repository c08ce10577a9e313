/**
 * Workflows as data: what kinds there are, their steps, and which step follows which.
 *
 * Each step is committed as finished, and any step may be carried out more
 * than once, by one node after another. docs/internals/range-transfer.md has the steps of a range
 * transfer. Up to `copy` a transfer can be given up; from `handOver` on it only goes forward.
 */

/** What every workflow has. */
interface WorkflowCommon {
  /** Counts up in the directory; never reused. */
  readonly id: number;
  readonly keyspace: string;
  readonly startedAt: number;
  /** Node id of who carries it out. */
  readonly owner: number;
  /** Until when the owner has it to itself, milliseconds since 1970. */
  readonly leaseUntil: number;
  /** The newest term in which a leader of the directory took it. */
  readonly term?: number;
  /** Why it was given up, once it is in step `abort`. */
  readonly reason: string | null;
}

/** A shard's group: its name, and the token that tells it from a later group of that name. */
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
  /** Is the shard to be in memory alone? */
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
  /** Does the engine keep the receiver's state, and not the sender's? */
  readonly isForKept?: true;
  /** Is a new receiver to be in memory alone? */
  readonly inMemory?: true;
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

/** Moves all of a shard into a new one whose state the engine keeps, which takes its place. */
export interface ConvertWorkflow extends TransferCommon {
  readonly kind: "convert";
  readonly step: "createGroup" | TransferStep | "removeGroup";
  /** The new shard; without a group until `createGroup` is over. */
  readonly receiver: GroupReference & { readonly group: number | null };
}

/**
 * - `begin`: the receiver expects the range, the sender notes what changes in it.
 * - `copy`: entries go over in bounded chunks, then rounds of changes.
 * - `handOver`: the sender gives the range up, the rest goes over, the receiver opens. Recorded as
 *   an intent before the sender is told, so that nothing is committed here while keys wait.
 * - `publish`: the nodes' routes learn of it. `finish`: the sender drops what it had frozen.
 * - `abort`: both forget the transfer; a new receiver is removed.
 */
export type TransferStep = "begin" | "copy" | "handOver" | "publish" | "finish" | "abort";

/** Something that the directory's leader is doing. */
export type Workflow = RegisterWorkflow | DeregisterWorkflow | TransferWorkflow;
/** A workflow that moves a range. */
export type TransferWorkflow = SplitWorkflow | MergeWorkflow | ConvertWorkflow;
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
      // The sender is left with nothing.
      const step = workflow.step === "finish" ? "removeGroup" : NEXT_STEP[workflow.step];
      return step && { ...workflow, step };
    }
  }
}

/** Does the workflow move a range? */
export function isTransfer(workflow: Workflow): workflow is TransferWorkflow {
  return workflow.kind !== "register" && workflow.kind !== "deregister";
}

/**
 * Whether this workflow can still be given up: no key has moved. The intent to hand over can be
 * taken back only when the sender has said that it ended the transfer by itself.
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
