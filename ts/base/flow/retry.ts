/** The control plane's polling and retry loop. The write path has its own (`calls/write/`). */
import { type Deadline, pause } from "./deadline.ts";

/** The milliseconds between attempts, or a function of the number of earlier retries. */
type Delay = number | ((retries: number) => number);

/**
 * Repeats `isDone` until it returns true, and at least once. It may renew the deadline after
 * progress, or throw to give up.
 *
 * @returns `false` if the deadline ended first.
 */
export async function repeatUntil(
  deadline: Deadline,
  delay: Delay,
  isDone: () => boolean | Promise<boolean>,
): Promise<boolean> {
  for (let retries = 0; !(await isDone()); retries++) {
    if (deadline.isOver()) return false;
    await pause(typeof delay === "number" ? delay : delay(retries));
  }
  return true;
}

/** Repeats an attempt while its error is retryable. @throws its last error after the deadline */
export async function retryUntil<T>(
  deadline: Deadline,
  delay: Delay,
  attempt: () => Promise<T>,
  isRetryable: (error: unknown) => boolean,
): Promise<T> {
  let result: T | undefined;
  let failure: unknown;
  const succeeds = async () => {
    try {
      result = await attempt();
      return true;
    } catch (error) {
      if (!isRetryable(error)) throw error;
      failure = error;
      return false;
    }
  };
  if (await repeatUntil(deadline, delay, succeeds)) return result as T;
  throw failure;
}
