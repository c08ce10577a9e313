/**
 * Reports queries that change their value in sloppy mode, where JavaScript ignores an assignment to
 * a frozen object instead of throwing. Each query therefore runs on copies at first, which are
 * compared afterwards. Stored data never depends on this: later calls get frozen values.
 */
import type { CopyBudget } from "../../base/codec/loan.ts";
import type { ValuePerKey } from "./module.ts";

/** The copies that a query must leave unchanged: about a thousand small values, or one large one. */
const TRIAL_BYTES = 256 * 1024;
/** The queries of a module that are told apart. A plain module's argument can be any string. */
const TRIALS_MAX = 64;

/** The trials of a module's queries, by name. `OTHERS` stands for those that have found no room. */
const byModule = new WeakMap<ValuePerKey, Map<unknown, CopyBudget>>();
const OTHERS = Symbol("others");

/** The two lookups would take a tenth of a query's time. */
let last: { module: ValuePerKey; name: unknown; trial: CopyBudget } | null = null;

/** What is left of a query's trial. */
export function trialOf(module: ValuePerKey, argument: unknown): CopyBudget {
  const name = nameOf(argument);
  if (last?.module === module && last.name === name) return last.trial;
  const trials = byModule.get(module) ?? byModule.getOrInsert(module, new Map());
  const trial =
    trials.get(name) ??
    trials.getOrInsert(trials.size < TRIALS_MAX ? name : OTHERS, { bytesLeft: TRIAL_BYTES });
  last = { module, name, trial };
  return trial;
}

/** Gives a query copies again, because it has written to its value. */
export function restartTrial(module: ValuePerKey, argument: unknown): void {
  trialOf(module, argument).bytesLeft = TRIAL_BYTES;
}

/** Names a query that is written as `"name"`, `{ name: argument }` or `{ type: "name" }`. */
function nameOf(argument: unknown): unknown {
  if (typeof argument === "string") return argument.length <= 64 ? argument : null;
  if (typeof argument !== "object" || argument === null || Array.isArray(argument)) return null;
  const { type } = argument as { readonly type?: unknown };
  if (typeof type === "string") return nameOf(type);
  if (argument.constructor === Object) for (const name in argument) return name;
  return null;
}
