/** What a node and a client have in common. */
import { inspect } from "node:util";
import { asError, type CallTarget, refuse } from "../calls/call.ts";
import { CallOrder } from "../calls/transactions/call-order.ts";
import type { RaftKVEventEmitter } from "../config/logging/events.ts";
import type { NodeSettings } from "../config/options/node-options.ts";
import { CloseDelays } from "./close-delays.ts";
import type { Gateway } from "./keyspaces/local-keyspaces.ts";
import type { CallTrace, CallTraces, TracedSettings } from "./traces.ts";

/** The object behind `RaftKV` and its handles: a `NodeLifecycle` or a `ClientConnection`. */
export abstract class Endpoint {
  abstract readonly events: RaftKVEventEmitter;
  /** The effective settings. */
  abstract readonly settings: NodeSettings;
  /** The work that `close` waits for. */
  readonly delays = new CloseDelays();
  /** The unfinished `atomic` operations, and the writes that wait for them. */
  readonly order: CallOrder = new CallOrder((command) => this.delays.followHeld(command));

  /** Keeps the printed form of every handle short. */
  [inspect.custom](): string {
    return "[raft-kv node]";
  }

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
  trace(operation: string, target: CallTarget, key?: unknown, argument?: unknown): CallTrace {
    const node = this.gatewayIfAny()?.core.nodeName;
    return {
      operation,
      ...(node === undefined ? {} : { node }),
      ...target,
      ...(this.settings.traceArguments ? { key, argument } : {}),
      attempts: 1,
    };
  }

  /** Makes a call, in a span if there are subscribers. Hot paths check for those themselves. */
  traced<T, Settings extends TracedSettings>(
    traces: CallTraces,
    operation: string,
    target: CallTarget,
    call: Settings,
    make: (call: Settings) => Promise<T>,
  ): Promise<T> {
    return traces.hasSubscribers
      ? traces.run(this.trace(operation, target), call, make)
      : make(call);
  }

  /** Whether the local directory has this keyspace. */
  isRegistered(keyspace: string): boolean {
    return this.gatewayIfAny()?.keyspaces.isRegistered(keyspace) === true;
  }
}
