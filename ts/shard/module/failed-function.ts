/**
 * Names the failed function in a refusal, for callers that lack the module.
 *
 * Only a refusal's message is replicated, so the name begins it. It then survives a change of
 * leader, and callers of 0.5.0 see an ordinary failed call. The format is permanent.
 */
import { Refusal } from "../../replica/machine/machine.ts";
import { nameIn } from "./call-name.ts";
import type { ValuePerKey } from "./module.ts";
import { schemaFailureIn } from "./schema-refusal.ts";

/** No other refusal starts like this, whatever the application throws. */
const PREFIX = /^function ("(?:[^"\\]|\\.)*"): /;

/** A call can name a function that does not exist, and its refusal is stored. */
const NAME_CHARACTERS_MAX = 1_024;

/** Adds the function that a call names, if its module has named functions. */
export function withFunction(refusal: Refusal, module: ValuePerKey, call: unknown): Refusal {
  const { code, message, group, thrown } = refusal;
  const name = module.hasNamedCalls ? nameIn(call) : undefined;
  if (name === undefined || name.length > NAME_CHARACTERS_MAX || schemaFailureIn(message))
    return refusal;
  return new Refusal(code, `function ${JSON.stringify(name)}: ${message}`, group, thrown);
}

/** Reads the name that `withFunction` has added to a message, if any. */
export function functionIn(message: string): string | undefined {
  const quoted = PREFIX.exec(message)?.[1];
  return quoted && (JSON.parse(quoted) as string);
}
