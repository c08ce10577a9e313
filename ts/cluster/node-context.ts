/** The services that all components of an open node share. */

import type { RaftKVError } from "../base/errors.ts";
import type { NodeRpc } from "../calls/rpc/node-rpc.ts";
import type { RaftKVEventEmitter } from "../config/logging/events.ts";
import type { LogLevel } from "../config/options/logger.ts";
import type { NodeSettings } from "../config/options/node-options.ts";
import type { NativeEngine } from "../replica/addon/engine.ts";
import type { LogFields } from "../replica/host/engine-log.ts";
import type { Host } from "../replica/host/host.ts";
import type { FleetCommand, FleetError, FleetReplies } from "./placement/commands.ts";
import type { FleetState } from "./placement/state.ts";

/** The subset of `Core` that components may use. Any other dependency is passed explicitly. */
export interface NodeContext {
  readonly settings: NodeSettings;
  readonly events: RaftKVEventEmitter;
  readonly engine: NativeEngine;
  readonly host: Host;
  /** RPC to and from other nodes. */
  readonly calls: NodeRpc;
  /** This node's id. */
  readonly nodeId: number;
  /** This node's name, as the fleet lists it. */
  readonly nodeName: string;
  /** The local view of the fleet's state. */
  readonly fleet: FleetState;
  /** False once the node starts closing. */
  readonly isOpen: boolean;
  /** Lets background loops stop. @throws `CLOSED` once the node starts closing */
  checkOpen(): void;
  /** The name of a node of the fleet. */
  nameOf(node: number): string;
  /** Sends a command to the fleet. */
  fleetRequest<C extends FleetCommand>(command: C): Promise<FleetReplies[C["type"]]>;
  /** Sends a command to the fleet; a refusal becomes an error. */
  fleetCommand<C extends FleetCommand>(
    command: C,
  ): Promise<Exclude<FleetReplies[C["type"]], FleetError>>;
  /** Writes to the application's logger and to the buffer for system dumps. Must name no key. */
  log(level: LogLevel, message: string, fields?: LogFields): void;
  /** Reports a background failure as a warning. `message` must name no key. */
  warn(message: string, cause: unknown): void;
  /** Logs an error and emits it as a `warning` event. Dumps get its message if it is `shareable`. */
  emitWarning(error: RaftKVError): void;
}
