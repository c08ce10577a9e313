/** The states of `NodeLifecycle`. */
import type { AdminServer } from "../admin/http/server.ts";
import type { RaftKVError } from "../base/errors.ts";
import { ENDED, within } from "../base/flow/deadline.ts";
import { callError, DEFAULT_CALL_MS } from "../calls/call.ts";
import type { Core } from "./core/core.ts";
import type { KeyspaceService } from "./keyspaces/keyspace-service.ts";
import type { Gateway } from "./keyspaces/local-keyspaces.ts";
import type { SharedNode } from "./shared/shared-node.ts";

/** A node that has joined its cluster, with its services. */
export interface Active extends Gateway {
  readonly server: AdminServer | undefined;
  /** Set with the `shared` option. `core` is then a client. */
  readonly shared?: SharedNode;
  /** Set by `init`. */
  service: Promise<KeyspaceService> | undefined;
}

/** The node is opening. */
export interface Activating {
  readonly name: "activating";
  done: Promise<void>;
  /** Set once there is something to close. */
  core: Core | undefined;
  /** Set instead of `core` with the `shared` option. */
  shared?: SharedNode;
  /** Called once the node holds its data directory. */
  onLocked?: () => void;
  /** Aborted when the node is to close without waiting for peers. */
  readonly cancel: AbortController;
  /** The failure that caused an automatic reopening, if this is one. */
  readonly failure: RaftKVError | undefined;
}

/**
 * Waits for an activation step. After cancellation the step gets one more call timeout, because a
 * node can only leave once it has rejoined.
 */
export async function untilCancelled(
  { cancel }: Activating,
  step: Promise<unknown>,
): Promise<void> {
  await within(step, undefined, cancel.signal);
  if ((await within(step, DEFAULT_CALL_MS, undefined)) === ENDED)
    throw callError("NO_LEADER", "unknown", {});
}

/** The node is serving. */
export interface Open {
  readonly name: "active";
  readonly active: Active;
}

/** The states after closing. */
export type Ended =
  /** `failure` is why the node closed by itself, if it did. */
  | { readonly name: "inactive"; readonly failure?: RaftKVError }
  /** The node has left its cluster, and `client` serves the application's calls. */
  | { readonly name: "left"; readonly client: Gateway };

/** The node is closing. */
export interface Closing {
  readonly name: "closing";
  readonly done: Promise<void>;
  /** The next state. If that has a client, it already serves the application's calls. */
  readonly next: Ended;
  /** The core whose calls in flight are being drained. */
  readonly draining: Core | undefined;
}

/** The error of calls while the node is stopped, or is reopening, by no request of the application. */
export function failureOf(state: State): RaftKVError | undefined {
  const current = state.name === "closing" ? state.next : state;
  return "failure" in current ? current.failure : undefined;
}

/** Every lifecycle state. */
export type State = Ended | Activating | Open | Closing;
