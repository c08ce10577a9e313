/** The errors with which jobs fail, and their description as text. */
import { inspect } from "node:util";

/** Throw this from a handler to make the job a dead letter without further attempts. */
export class UnrecoverableError extends Error {
  override readonly name: string = "UnrecoverableError";
}

/** Fails an attempt that has run for longer than its job's `timeout`, and aborts its signal. */
export class JobTimeoutError extends Error {
  override readonly name: string = "JobTimeoutError";

  /** @internal Created by a worker. */
  constructor(timeout: number) {
    super(`The handler did not finish within the job's timeout of ${timeout} ms.`);
  }
}

/** The error of a job that `Queue.cancel` has stopped, and the reason of its signal. */
export class JobCancelledError extends Error {
  override readonly name: string = "JobCancelledError";

  /** @internal Created by a worker. */
  constructor() {
    super("The job was cancelled.");
  }
}

const ERROR_LENGTH_MAX = 1_000;
/** The limits of a stack with its causes. */
export const STACK_LENGTH_MAX = 8_000;
const CAUSES_MAX = 8;
const CAUSED_BY = "\nCaused by: ";
const UNREADABLE = "something that cannot be shown";

/** Whether a thrown value rules out further attempts. Never throws. */
export function isUnrecoverable(thrown: unknown): boolean {
  try {
    // The name is checked too, because an application may load two copies of the class.
    const hasName = isError(thrown) && thrown.name === "UnrecoverableError";
    return hasName || thrown instanceof UnrecoverableError;
  } catch {
    return false;
  }
}

/** Describes a value thrown by a handler. Never throws. */
export function describeFailure(thrown: unknown): string {
  try {
    const text = isError(thrown) ? `${thrown.name}: ${thrown.message}` : thrown;
    const shown = typeof text === "string" ? text : inspect(text, { depth: 1 });
    return shown.slice(0, ERROR_LENGTH_MAX);
  } catch {
    return UNREADABLE;
  }
}

/**
 * Describes a thrown value with its stack, and those of its causes and aggregated errors. Of an
 * error's other properties only `code` is shown, because they often hold a request's credentials.
 * Never throws.
 */
export function describeStack(thrown: unknown): string {
  const errors = new Set([thrown]);
  const texts: string[] = [];
  for (const error of errors) {
    try {
      const causes = causesOf(error);
      for (const cause of causes) if (errors.size <= CAUSES_MAX) errors.add(cause);
      texts.push(stackOf(error));
    } catch {
      texts.push(describeFailure(error));
    }
  }
  const whole = texts.join(CAUSED_BY);
  if (whole.length <= STACK_LENGTH_MAX) return whole;
  // Equal shares, so that a long stack does not displace the root cause.
  const share = Math.floor(STACK_LENGTH_MAX / texts.length) - CAUSED_BY.length;
  const shorten = (text: string) => (text.length > share ? `${text.slice(0, share - 1)}…` : text);
  return texts.map(shorten).join(CAUSED_BY);
}

function causesOf(error: unknown): unknown[] {
  if (!isError(error)) return [];
  const { cause, errors } = error as Partial<AggregateError>;
  const aggregated: unknown[] = Array.isArray(errors) ? errors.slice(0, CAUSES_MAX) : [];
  return cause === undefined || cause === null ? aggregated : [cause, ...aggregated];
}

function stackOf(error: unknown): string {
  const summary = describeFailure(error);
  if (!isError(error)) return summary;
  const { code, stack } = error as NodeJS.ErrnoException;
  const hasCode = typeof code === "string" && !summary.includes(code);
  // The stack's own heading has no length limit, and misses a name that was set later.
  const frames = typeof stack === "string" ? stack.search(/\n +at /) : -1;
  return summary + (hasCode ? ` [${code}]` : "") + (frames < 0 ? "" : stack?.slice(frames));
}

/** Returns a thrown value as an `Error`, which listeners can rely on. Never throws. */
export function toError(thrown: unknown): Error {
  try {
    if (isError(thrown)) return thrown;
  } catch {
    // A revoked proxy has no prototype to check.
  }
  return new Error(describeFailure(thrown), { cause: thrown });
}

function isError(thrown: unknown): thrown is Error {
  return Error.isError(thrown) || thrown instanceof Error;
}
