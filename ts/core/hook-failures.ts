/** What a program's hook does wrong ends no call: the program is warned, and the node goes on. */
import { type ErrorDetails, RaftKVError } from "../errors.ts";
import { describeThrown, ignoreRejection } from "../shard/describe.ts";
import type { RaftKVEventEmitter } from "./events.ts";
import type { NodeLog } from "./node-log.ts";
import { textWithoutData } from "./texts-without-data.ts";

/** Who is told of it. */
interface Told {
  readonly events: RaftKVEventEmitter;
  /** Missing while the node is not active. */
  readonly lines: NodeLog | undefined;
}

/** A hook threw, or its promise was rejected: each time an event, and some of the times a line. A dump calls it `dumped`. */
export function tellHookFailure(
  told: Told,
  hook: string,
  error: unknown,
  details: ErrorDetails,
  dumped: string = hook,
): void {
  ignoreRejection(error);
  const message = `${hook} failed: ${describeThrown(error)}`;
  const warning = new RaftKVError("COMMAND_FAILED", message, { ...details, cause: error });
  tellFailure(told, dumped, warning);
}

/** The same for any of the program's code that no caller waits for. `what` holds no key. */
export function tellFailure({ events, lines }: Told, what: string, warning: RaftKVError): void {
  lines?.writeHookFailure(warning.message, `${what} failed; ${textWithoutData(warning)}`);
  events.emit("warning", warning);
}

/** Has `failed` told when what a hook returned is a promise that is rejected. Waits for nothing. */
export function watchHook(returned: unknown, failed: (error: unknown) => void): void {
  try {
    const then = (returned as Partial<PromiseLike<unknown>> | null | undefined)?.then;
    // Not awaited: that would go on for ever with what resolves to itself.
    if (typeof then === "function") ignoreRejection(then.call(returned, undefined, failed));
  } catch (error) {
    failed(error);
  }
}
