/** Limits checks that are too slow for every call to the first calls of each command and query. */
import type { CopyBudget } from "../../base/codec/loan.ts";
import type { ValuePerKey } from "./module.ts";

/** The data that a trial checks: about a thousand small values, or one large one. */
export const TRIAL_BYTES: number = 256 * 1024;
/** The functions of a module that are told apart. A plain module's argument can be any string. */
const TRIALS_MAX = 64;
/** Stands for the functions that have found no room. */
const OTHERS = Symbol("others");

/** The trials of all commands, or of all queries. */
export class Trials {
  private readonly byModule = new WeakMap<ValuePerKey, Map<unknown, CopyBudget>>();
  /** The two lookups would take a tenth of a query's time. */
  private last: { module: ValuePerKey; name: unknown; trial: CopyBudget } | null = null;

  /** What is left of the trial of the function that `argument` names. */
  of(module: ValuePerKey, argument: unknown): CopyBudget {
    const name = nameOf(argument);
    const { last, byModule } = this;
    if (last?.module === module && last.name === name) return last.trial;
    const trials = byModule.get(module) ?? byModule.getOrInsert(module, new Map());
    const trial =
      trials.get(name) ??
      trials.getOrInsert(trials.size < TRIALS_MAX ? name : OTHERS, { bytesLeft: TRIAL_BYTES });
    this.last = { module, name, trial };
    return trial;
  }
}

/** Names a call that is written as `"name"`, `{ name: argument }` or `{ type: "name" }`. */
function nameOf(argument: unknown): unknown {
  if (typeof argument === "string") return argument.length <= 64 ? argument : null;
  if (typeof argument !== "object" || argument === null || Array.isArray(argument)) return null;
  const { type } = argument as { readonly type?: unknown };
  if (typeof type === "string") return nameOf(type);
  if (argument.constructor === Object) for (const name in argument) return name;
  return null;
}
