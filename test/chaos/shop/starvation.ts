/**
 * Finds actions that have stopped succeeding. Time is counted in plain commands, because a slow
 * machine delays those as much as it does each round trip of an action.
 */
import { setTimeout as sleep } from "node:timers/promises";

/** With the pauses, about 15 s on an idle machine. An action may pause for four of them. */
const COMMANDS_MAX = 300;
const PAUSE_MS = 50;
/** Ends the wait if the commands hang too. */
const WAIT_MS_MAX = 150_000;

/**
 * Sends one `command` after another until every count of successes has grown. Returns the names of
 * those that have not.
 */
export async function findStarved(
  successes: ReadonlyMap<string, number>,
  command: () => Promise<unknown>,
  pauseMs = PAUSE_MS,
): Promise<string[]> {
  const before = [...successes];
  const end = performance.now() + WAIT_MS_MAX;
  for (let sent = 0; ; sent++) {
    const starved = before.filter(([name, count]) => successes.get(name) === count);
    if (starved.length === 0 || sent === COMMANDS_MAX || performance.now() > end)
      return starved.map(([name]) => name);
    await command().catch(() => undefined);
    await sleep(pauseMs);
  }
}
