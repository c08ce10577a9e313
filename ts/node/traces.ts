/**
 * The `node:diagnostics_channel` tracing channels `raft-kv:command` and `raft-kv:query`. A call
 * publishes `start` and `end` synchronously, then `error` (on failure), `asyncStart` and `asyncEnd`
 * when it settles. Without subscribers, the only cost is checking for them.
 */
import { tracingChannel } from "node:diagnostics_channel";
import { RaftKVError } from "../base/errors.ts";
import type { CallSettings } from "../calls/call.ts";
import { redactError } from "../config/logging/redaction.ts";

/** The message published for a call. All five channels receive the same object. */
export interface CallTrace {
  /** The name of the calling node, if it is active. */
  readonly node?: string;
  /** Set for calls on a key. */
  readonly keyspace?: string;
  /** Set for calls on a consensus group. */
  readonly group?: string;
  /** Only with the option `traceArguments`. */
  readonly key?: unknown;
  /** Only with the option `traceArguments`. */
  readonly argument?: unknown;
  /** Attempts so far. Exceeds 1 after a missing leader, a missing reply or a moved key. */
  attempts: number;
  /** Set when the call settles: "ok", or the error's `outcome`. */
  outcome?: "ok" | "not applied" | "unknown";
  /**
   * The `RaftKVError` of a failed call. Without `traceArguments`, its message omits keys, values
   * and module errors.
   */
  error?: unknown;
}

/** A tracing channel of calls. */
class CallTraces {
  private readonly channel;

  constructor(name: string) {
    this.channel = tracingChannel<unknown, CallTrace>(name);
  }

  /** Checked on every call. */
  get hasSubscribers(): boolean {
    const { start, end, asyncStart, asyncEnd, error } = this.channel;
    return (
      start.hasSubscribers ||
      asyncEnd.hasSubscribers ||
      error.hasSubscribers ||
      end.hasSubscribers ||
      asyncStart.hasSubscribers
    );
  }

  /** Runs and traces a call. The settings carry the trace so that attempts are counted. */
  run<T>(
    trace: CallTrace,
    call: CallSettings,
    make: (call: CallSettings) => Promise<T>,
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
        trace.outcome = "ok";
        settled();
        return value;
      },
      (reason) => {
        trace.error = "argument" in trace ? reason : redactError(reason);
        trace.outcome = (reason instanceof RaftKVError && reason.outcome) || "not applied";
        error.publish(trace);
        settled();
        throw reason;
      },
    );
  }
}

/** Traces commands on keys and groups. */
export const COMMAND_TRACES: CallTraces = new CallTraces("raft-kv:command");

/** Traces queries on keys and groups. */
export const QUERY_TRACES: CallTraces = new CallTraces("raft-kv:query");
