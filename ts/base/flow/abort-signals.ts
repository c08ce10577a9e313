/**
 * Who waits for a caller's signal. A signal looks through all its listeners whenever one is added or
 * removed, so that a hundred thousand calls with one signal would take minutes: it gets one for all.
 */

interface Waiting {
  readonly callbacks: Set<() => void>;
  readonly listener: () => void;
}

const waiting = new WeakMap<AbortSignal, Waiting>();

/** Calls back once the signal, which is not aborted yet, is. */
export function onceAborted(signal: AbortSignal, callback: () => void): void {
  let known = waiting.get(signal);
  if (known === undefined) {
    const callbacks = new Set<() => void>();
    const listener = () => {
      waiting.delete(signal);
      for (const each of callbacks) each();
    };
    known = { callbacks, listener };
    waiting.set(signal, known);
    signal.addEventListener("abort", listener, { once: true });
  }
  known.callbacks.add(callback);
}

/** Does not call back any more. */
export function forgetAborted(signal: AbortSignal, callback: () => void): void {
  const known = waiting.get(signal);
  if (known === undefined) return;
  known.callbacks.delete(callback);
  if (known.callbacks.size > 0) return;
  waiting.delete(signal);
  signal.removeEventListener("abort", known.listener);
}

/** Calls back once the signal is aborted, unless what is returned was called before, in place of `settle`. */
export function untilCalled<T>(
  settle: (outcome: T) => void,
  signal: AbortSignal,
  callback: () => void,
): (outcome: T) => void {
  onceAborted(signal, callback);
  return (outcome) => {
    forgetAborted(signal, callback);
    settle(outcome);
  };
}
