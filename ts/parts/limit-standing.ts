/** How a key of a limiter stands, and the short form in which that goes through the log and to its caller. */

/** How a key stands. */
export interface LimitStanding {
  /** Whether the points were taken; of `get`: whether one could be. */
  readonly allowed: boolean;
  /** How many points could be taken now. */
  readonly remaining: number;
  /** After how many milliseconds it would be allowed if nobody took points meanwhile; 0 if it was. */
  readonly retryAfter: number;
  /** When all points are there again. */
  readonly resetAt: Date;
}

/** The same in whole numbers, none of which is below 0. */
export interface Figures {
  readonly remaining: number;
  readonly retryAfter: number;
  readonly resetAt: number;
}

/** Three characters below U+0100 tell so many numbers apart. */
const HALF = 2 ** 24;

/** What callers get. */
export function standingOf({ remaining, retryAfter, resetAt }: Figures): LimitStanding {
  return { allowed: retryAfter === 0, remaining, retryAfter, resetAt: new Date(resetAt) };
}

/**
 * Sixteen characters, a byte each: an object costs more to send than its limits do to judge. Times of many thousand
 * years have no room in them.
 */
export function briefly(figures: Figures): string | LimitStanding {
  const { remaining, retryAfter, resetAt } = figures;
  if (!(retryAfter < HALF * HALF && resetAt < HALF * HALF)) return standingOf(figures);
  const wait = retryAfter & (HALF - 1);
  const waitHigh = (retryAfter / HALF) | 0;
  const reset = resetAt & (HALF - 1);
  const resetHigh = (resetAt / HALF) | 0;
  // biome-ignore format: a row for each number
  return String.fromCharCode(
    wait & 255, (wait >> 8) & 255, wait >> 16, waitHigh & 255, (waitHigh >> 8) & 255, waitHigh >> 16,
    reset & 255, (reset >> 8) & 255, reset >> 16, resetHigh & 255, (resetHigh >> 8) & 255, resetHigh >> 16,
    remaining & 255, (remaining >> 8) & 255, (remaining >> 16) & 255, remaining >> 24,
  );
}

/** What callers get of either form. */
export function inFull(given: string | LimitStanding): LimitStanding {
  if (typeof given !== "string") return given;
  return standingOf({
    retryAfter: halfAt(given, 0) + halfAt(given, 3) * HALF,
    resetAt: halfAt(given, 6) + halfAt(given, 9) * HALF,
    remaining: halfAt(given, 12) | (given.charCodeAt(15) << 24),
  });
}

function halfAt(text: string, at: number): number {
  return text.charCodeAt(at) | (text.charCodeAt(at + 1) << 8) | (text.charCodeAt(at + 2) << 16);
}
