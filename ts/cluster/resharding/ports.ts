/** The node services that workflows depend on. */

import type { Refusal } from "../../replica/machine/machine.ts";
import type {
  ShardCommand,
  ShardRead,
  ShardReadReply,
  ShardReply,
} from "../../shard/protocol/requests.ts";
import type { DirectoryCommand, DirectoryReply } from "../directory/commands.ts";
import type { DirectoryState, KeyspaceEntry } from "../directory/state.ts";
import type { GroupReference, TransferWorkflow } from "../directory/workflow.ts";
import type { FleetReplies } from "../placement/commands.ts";

/** A request to create a shard's group. */
export interface CreateGroup extends GroupReference {
  readonly keyspace: KeyspaceEntry;
  /** A keyspace's first shard owns the whole hash space, any other waits for its range. */
  readonly role: "first" | "receiver";
  /** Whether the shard is not stored on disk. */
  readonly inMemory: boolean;
  /** The transfer that the shard receives. */
  readonly transfer?: TransferWorkflow;
}

/** Stops a timer that has not fired yet. */
export type Cancel = () => void;

/** Time, as the leader of the directory sees it. */
export interface Clock {
  /** Milliseconds since 1970. */
  now(): number;
  /** Monotonic, fractional milliseconds, for durations. */
  elapsed(): number;
  /** Calls back once after `delay` milliseconds. */
  schedule(delay: number, callback: () => void): Cancel;
}

/** The executor's dependencies. Calls are idempotent, and are retried if they reject. */
export interface WorkflowPorts extends Clock {
  /** This node's id. */
  readonly node: number;
  /** The term in which this node leads the directory. */
  term(): number;
  /** The directory as this node, its leader, has applied it. */
  directory(): DirectoryState;
  /** A command to the directory; resolves once it is applied here. */
  command(command: DirectoryCommand): Promise<DirectoryReply>;
  /** Adds a group to the fleet, or says that this token has added it already. */
  createGroup(request: CreateGroup): Promise<FleetReplies["addGroup"]>;
  /** Has the fleet remove the group that this token added, or will add. */
  removeGroup(group: GroupReference): Promise<void>;
  /** A command to a shard, replicated and applied once. */
  shardCommand(group: number, command: ShardCommand): Promise<ShardReply | Refusal>;
  /** A linearizable read of a shard. */
  shardRead(group: number, read: ShardRead): Promise<ShardReadReply | Refusal>;
  /** Updates the nodes' routes for a keyspace from the directory. */
  publishRoutes(keyspace: string): Promise<void>;
  /** Emits an event to the application. */
  emit(event: WorkflowEvent): void;
}

/** A finished transfer. */
export interface TransferEvent {
  readonly type: TransferWorkflow["kind"];
  readonly keyspace: string;
  readonly sender: string;
  readonly receiver: string;
  /** The range that moved. */
  readonly start: number;
  readonly end: number;
  /** The handoff pause; `null` if another node or process performed the handoff. */
  readonly pauseMs: number | null;
}

/** A stuck or aborted workflow, for the log and the `warning` event. */
export interface WorkflowWarning {
  readonly type: "warning";
  readonly keyspace: string;
  readonly message: string;
  /** The step's error. */
  readonly cause: unknown;
}

/** The progress of a long copy, for the log. */
export interface CopyEvent extends Pick<TransferEvent, "keyspace" | "sender" | "receiver"> {
  readonly type: "copying";
  /** From 0 to 1. */
  readonly progress: number;
}

/** An event emitted by the executor. */
export type WorkflowEvent = TransferEvent | CopyEvent | WorkflowWarning;

/** The dependencies of a single step. */
export type StepPorts = Pick<
  WorkflowPorts,
  | "directory"
  | "createGroup"
  | "removeGroup"
  | "shardCommand"
  | "shardRead"
  | "publishRoutes"
  | "elapsed"
>;

/** Wraps the ports so that calls reject once `isActive` returns false. */
export function stoppable(ports: WorkflowPorts, isActive: () => boolean): StepPorts {
  const check = () => {
    if (!isActive()) throw new Error("the workflow is not carried out here any more");
  };
  return {
    directory: () => ports.directory(),
    elapsed: () => ports.elapsed(),
    createGroup: async (request) => {
      check();
      return ports.createGroup(request);
    },
    removeGroup: async (group) => {
      check();
      return ports.removeGroup(group);
    },
    shardCommand: async (group, command) => {
      check();
      return ports.shardCommand(group, command);
    },
    shardRead: async (group, read) => {
      check();
      return ports.shardRead(group, read);
    },
    publishRoutes: async (keyspace) => {
      check();
      return ports.publishRoutes(keyspace);
    },
  };
}
