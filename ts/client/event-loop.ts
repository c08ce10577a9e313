/**
 * Sees to it that the event loop has its turn although a program asks and is answered at once, over
 * and over. Promises that are settled already keep it from timers, from the network, and from the
 * very news that such a loop may be waiting for: without this the program would hang.
 */
import { ANSWERS_AT_ONCE_MS_MAX, THROWS_IN_A_TURN_MAX } from "../limits.ts";

/** Taken now: a test that fakes timers for a while would leave a turn that never comes. */
const { setImmediate } = globalThis;

/** The event loop's next turn, once anybody has asked in this one. */
let next: Promise<void> | undefined;
/** When that was. */
let since = 0;

/** The turn that whoever asks now has to wait for; `undefined`: none. */
export function turnDue(now: number = performance.now()): Promise<void> | undefined {
  if (next === undefined) {
    since = now;
    next = new Promise((resolve) => {
      setImmediate(() => {
        next = undefined;
        resolve();
      });
    });
  }
  return now - since < ANSWERS_AT_ONCE_MS_MAX ? undefined : next;
}

/** Settles as an answer does, but not before the event loop's turn. */
export async function afterTurn<T>(answer: Promise<T>, turn: Promise<void>): Promise<T> {
  try {
    return await answer;
  } finally {
    await turn;
  }
}

/** Makes a call now, and settles as that does: at once, or after the turn that is due by then. */
export async function inTurn<T>(call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } finally {
    await turnDue();
  }
}

/** How often `mayThrow` was asked in this turn. */
let throws = 0;

/** May a function that returns no promise throw once more? Whoever tries again at once would never hear news. */
export function mayThrow(): boolean {
  if (throws === 0) {
    setImmediate(() => {
      throws = 0;
    });
  }
  return ++throws <= THROWS_IN_A_TURN_MAX;
}

/** Rejects a call at once, or after the turn that is due: who tries again at once must hear news. */
export async function refuse(error: unknown): Promise<never> {
  await turnDue();
  throw error;
}
