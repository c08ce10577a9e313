/** Reports errors in application hooks as warnings. They never fail a call. */

import { type ErrorDetails, RaftKVError } from "../../base/errors.ts";
import { redactedMessage } from "../../base/redaction.ts";
import { describeThrown, ignoreRejection } from "../../shard/module/describe.ts";
import type { RaftKVEventEmitter } from "./events.ts";
import type { NodeLog } from "./node-log.ts";

/** The destinations of a warning. */
interface WarningSinks {
  readonly events: RaftKVEventEmitter;
  /** Missing while the node is not active. */
  readonly nodeLog: NodeLog | undefined;
}

/**
 * Reports a hook that threw or rejected, with an event and a rate-limited log message. System dumps
 * name the hook `redacted`.
 */
export function reportHookFailure(
  sinks: WarningSinks,
  hook: string,
  error: unknown,
  details: ErrorDetails,
  redacted: string = hook,
): void {
  ignoreRejection(error);
  const message = `${hook} failed: ${describeThrown(error)}`;
  const warning = new RaftKVError("COMMAND_FAILED", message, { ...details, cause: error });
  reportCallbackFailure(sinks, redacted, warning);
}

/** Reports a failure of application code that has no caller. `source` must not contain a key. */
export function reportCallbackFailure(
  { events, nodeLog }: WarningSinks,
  source: string,
  warning: RaftKVError,
): void {
  nodeLog?.writeHookFailure(warning.message, `${source} failed; ${redactedMessage(warning)}`);
  events.emit("warning", warning);
}

/** Calls `failed` if a hook returned a promise that rejects. Does not wait for it. */
export function catchHookRejection(returned: unknown, failed: (error: unknown) => void): void {
  try {
    const then = (returned as Partial<PromiseLike<unknown>> | null | undefined)?.then;
    // `await` would loop forever on a thenable that resolves to itself.
    if (typeof then === "function") ignoreRejection(then.call(returned, undefined, failed));
  } catch (error) {
    failed(error);
  }
}
