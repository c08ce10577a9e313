/** What becomes of the commands of a line that the shard did not take. */
import { Refusal, type Result } from "../machine/machine.ts";
import { isFinal } from "../machine/sessions.ts";
import { toldOf } from "./line.ts";
import type { LiveKey } from "./live-key.ts";
import type { Sender } from "./senders.ts";
import type { Call } from "./tickets.ts";
import { type Answer, PARKED, RUN_AGAIN } from "./told.ts";

/** Settles those for which the shard has an answer, and returns the others, which are to run again. */
export function settleRefused(
  key: LiveKey,
  answers: readonly Answer[],
  settled: (call: Call, result: Result) => void,
): Call[] {
  const again: Call[] = [];
  /** Of each sender, what the first command was told that is to come again. */
  const turned = new Map<Sender, Result>();
  for (const [at, call] of toldOf(key.line).entries()) {
    const before = turned.get(call.sender);
    const answer = answers[at] === RUN_AGAIN ? (before ?? RUN_AGAIN) : answers[at];
    if (answer === RUN_AGAIN || answer === PARKED) {
      again.push(call);
      continue;
    }
    // The shard would not have what was called behind it either.
    if (!isFinal(answer) && before === undefined) {
      turned.set(call.sender, answer);
    }
    // Later ones would have the next lines refused as well, with what others have in them.
    if (answer instanceof Refusal && answer.code === "NOT_YET") key.turnAway(call);
    settled(call, answer);
  }
  return again;
}
