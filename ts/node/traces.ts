/**
 * The `node:diagnostics_channel` tracing channels: `raft-kv:command` for calls that may write,
 * transactions included, and `raft-kv:query` for those that only read. A call publishes `start` and `end` synchronously, then `error` (on failure), `asyncStart` and `asyncEnd`
 * when it settles. Without subscribers, the only cost is checking for them.
 */

import { tracingChannel } from "node:diagnostics_channel";
import { type CallOutcome, RaftKVError } from "../base/errors.ts";
import { redactError } from "../base/redaction.ts";

/**
 * The message published for a call. All five channels receive the same object.
 *
 * - A transaction is one trace. Only an `atomic` operation on one keyspace names it. A failed
 *   `check` has the outcome `"not applied"` and no `error`.
 * - A snapshot is one trace, whose `attempts` counts the runs of its callback. Each read of its
 *   view has a trace too.
 * - The store and the parts appear as the calls that they make, so `setMany` has a `command` for
 *   each key.
 * - A queue's `add` and `drain`, a channel's `publish`, and `join`, `update` and `leave` of
 *   presence can share a command with other calls. Each has a trace under its own name too.
 * - Watches, and calls that open or configure keyspaces, have none.
 */
export interface CallTrace {
  /** The method that was called, such as `command`, `query`, `list` or `transaction`. */
  readonly operation: string;
  /** The name of the calling node, if it is active. */
  readonly node?: string;
  /** Set for calls on one keyspace. */
  readonly keyspace?: string;
  /** Set for calls on a consensus group. */
  readonly group?: string;
  /** Only with the option `traceArguments`. */
  readonly key?: unknown;
  /** Only with the option `traceArguments`. */
  readonly argument?: unknown;
  /** Attempts so far. Exceeds 1 after a missing leader, a missing reply, a moved key or a conflict. */
  attempts: number;
  /** Set when the call settles: "ok", or the error's `outcome`. */
  outcome?: "ok" | CallOutcome;
  /**
   * The `RaftKVError` of a failed call. Without `traceArguments`, it is a copy with the code and
   * the place, but without keys, values or exceptions of the application.
   */
  error?: unknown;
}

/** What tracing adds to, and reads from, a call's settings. */
export interface TracedSettings {
  readonly trace?: { attempts: number } | undefined;
}

/** A tracing channel of calls. */
export class CallTraces {
  private readonly channel;

  constructor(name: string) {
    this.channel = tracingChannel<CallTrace>(name);
  }

  /** Checked on every call. */
  get hasSubscribers(): boolean {
    return this.channel.hasSubscribers;
  }

  /** Runs and traces a call. The settings carry the trace so that attempts are counted. */
  run<T, Settings extends TracedSettings>(
    trace: CallTrace,
    call: Settings,
    make: (call: Settings) => Promise<T>,
  ): Promise<T> {
    const { start, end, asyncStart, asyncEnd, error } = this.channel;
    const settled = () => {
      asyncStart.publish(trace);
      asyncEnd.publish(trace);
    };
    const made = start.runStores(trace, () => {
      try {
        return make({ trace, ...call });
      } catch (reason) {
        return Promise.reject(reason);
      } finally {
        end.publish(trace);
      }
    });
    return made.then(
      (value) => {
        // A failed check resolves, and has set its own outcome.
        trace.outcome ??= "ok";
        settled();
        return value;
      },
      (reason) => {
        trace.outcome = (reason instanceof RaftKVError && reason.outcome) || "not applied";
        trace.error = "argument" in trace ? reason : redactError(reason);
        error.publish(trace);
        settled();
        throw reason;
      },
    );
  }
}

/** Traces calls that may write. */
export const COMMAND_TRACES: CallTraces = new CallTraces("raft-kv:command");

/** Traces calls that only read. */
export const QUERY_TRACES: CallTraces = new CallTraces("raft-kv:query");
