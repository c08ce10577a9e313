/** Timers that do not keep the process alive. */
import { timerDelay } from "../base/flow/deadline.ts";

/** Calls back once after `delay` milliseconds. Returns a function that cancels the timer. */
export function schedule(delay: number, callback: () => void): () => void {
  const timer = setTimeout(callback, timerDelay(delay));
  timer.unref();
  return () => clearTimeout(timer);
}
