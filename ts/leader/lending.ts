/**
 * A query is given the live value, not a copy. One that fails may have changed that in place: it is made anew then, before
 * another query sees it or a command has it stored. Of a value in pieces only what the query was given is looked at.
 */
import { Refusal } from "../machine/machine.ts";
import type { NativeEngine } from "../native/engine-types.ts";
import { readCommitted } from "./committed.ts";
import type { LiveKey } from "./live-key.ts";
import { Loan } from "./watched-map.ts";

/** Runs a query on a key's committed value, which is an object. */
export function lend(engine: NativeEngine, key: LiveKey, query: () => unknown): unknown {
  const loan = new Loan();
  const answer = loan.during(query);
  if (answer instanceof Refusal && answer.code === "QUERY_FAILED") takeBack(engine, key, loan);
  return answer;
}

function takeBack(engine: NativeEngine, key: LiveKey, loan: Loan): void {
  const { former, parts } = key;
  if (key.first !== null) {
    key.former = former?.parts?.mend(loan) ? { ...former, value: former.parts.root } : null;
  } else if (parts?.mend(loan)) {
    key.value = parts.root;
  } else if (key.isIdle) {
    key.unload();
  } else {
    // A longer life may be on its way, which the engine does not know of yet.
    const committed = readCommitted(engine, key.shard.group, key.encoded);
    key.value = committed.value;
    key.parts = committed.parts;
    key.checkpoint = null;
  }
}
