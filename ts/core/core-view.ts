/**
 * What the parts of an open node see of it. What one of them needs of another is given to it beside
 * this, so that no part has to know the whole.
 */
import type { HostCalls } from "../cluster/calls.ts";
import type { RaftKVError } from "../errors.ts";
import type { FleetCommand, FleetError, FleetReplies } from "../fleet/commands.ts";
import type { FleetState } from "../fleet/state.ts";
import type { Host } from "../host/host.ts";
import type { LogFields } from "../host/log-line.ts";
import type { NativeEngine } from "../native/engine.ts";
import type { LogLevel } from "../options/logger.ts";
import type { NodeSettings } from "../options/node-options.ts";
import type { RaftKVEventEmitter } from "./events.ts";

/** See the head of this file; `Core` implements it. */
export interface CoreView {
  readonly settings: NodeSettings;
  readonly events: RaftKVEventEmitter;
  readonly engine: NativeEngine;
  readonly host: Host;
  /** Calls between this node's host and those of others. */
  readonly calls: HostCalls;
  /** This node's id. */
  readonly nodeId: number;
  /** This node's name, as the fleet lists it. */
  readonly nodeName: string;
  /** The fleet's state as this node knows it. */
  readonly fleet: FleetState;
  /** Is the node not being closed? */
  readonly isOpen: boolean;
  /** Ends what waits in the background of a call. @throws `CLOSED` once the node is to be closed */
  checkOpen(): void;
  /** The name of a node of the fleet. */
  nameOf(node: number): string;
  /** Sends a command to the fleet. */
  fleetRequest<C extends FleetCommand>(command: C): Promise<FleetReplies[C["type"]]>;
  /** Sends a command to the fleet; a refusal becomes an error. */
  fleetCommand<C extends FleetCommand>(
    command: C,
  ): Promise<Exclude<FleetReplies[C["type"]], FleetError>>;
  /** A line for the program's logger, and for a system dump. */
  log(level: LogLevel, message: string, fields?: LogFields): void;
  /** Tells the program about something that ended no call. */
  warn(message: string, cause: unknown): void;
  /** Tells the program of an error that ended no call. */
  tell(error: RaftKVError): void;
}
