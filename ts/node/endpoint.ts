/** What a node and a client have in common. */
import { asError, type CallTarget, refuse } from "../calls/call.ts";
import { CallOrder } from "../calls/transactions/call-order.ts";
import type { RaftKVEventEmitter } from "../config/logging/events.ts";
import type { NodeSettings } from "../config/options/node-options.ts";
import { CloseDelays } from "./close-delays.ts";
import type { Gateway } from "./keyspaces/local-keyspaces.ts";
import type { CallTrace } from "./traces.ts";

/** The object behind `RaftKV` and its handles: a `NodeLifecycle` or a `ClientConnection`. */
export abstract class Endpoint {
  abstract readonly events: RaftKVEventEmitter;
  /** The effective settings. */
  abstract readonly settings: NodeSettings;
  /** The work that `close` waits for. */
  readonly delays = new CloseDelays();
  /** The unfinished `atomic` operations, and the writes that wait for them. */
  readonly order: CallOrder = new CallOrder((command) => this.delays.followHeld(command));

  /** Whatever serves the application's calls at present. */
  protected abstract gatewayIfAny(): Gateway | undefined;

  /** Rejects a command before it reaches the client, but still counts it in the metrics. */
  refuseCommand(error: unknown): Promise<never> {
    return this.gatewayIfAny()?.core.client.refuse(error) ?? refuse(error);
  }

  /** The same for a query. */
  refuseQuery(error: unknown): Promise<never> {
    this.gatewayIfAny()?.core.client.metrics.queryFailed(asError(error).code);
    return refuse(error);
  }

  /** Creates a call's trace. */
  trace(target: CallTarget, key: unknown, argument: unknown): CallTrace {
    const node = this.gatewayIfAny()?.core.nodeName;
    return {
      ...(node === undefined ? {} : { node }),
      ...target,
      ...(this.settings.traceArguments ? { key, argument } : {}),
      attempts: 1,
    };
  }

  /** Whether the local directory has this keyspace. */
  isRegistered(keyspace: string): boolean {
    return this.gatewayIfAny()?.keyspaces.isRegistered(keyspace) === true;
  }
}
