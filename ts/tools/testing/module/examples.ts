/** The inputs of a module check. */
import { type keyIdentity, Writer, writeKey } from "../../../base/codec/index.ts";
import { RaftKVError } from "../../../base/errors.ts";
import { checkNames } from "../../../base/validation.ts";
import type { LeaderHook } from "../../../shard/module/module.ts";

/** A list of arguments, or a function that generates one from random numbers in [0, 1). */
export type Examples<T> = Iterable<T> | ((random: () => number) => T);

/** The inputs of `checkValuePerKey` and `assertValuePerKey`. */
export interface ModuleExamples<
  Value = unknown,
  Key = unknown,
  Command = unknown,
  Ret = unknown,
  Query = unknown,
  QueryRet = unknown,
> {
  /** Command arguments, run in order on every key. */
  readonly commands: Examples<Command>;
  /** Query arguments, run after each command. A generator supplies one at a time. Default: none. */
  readonly queries?: Examples<Query> | undefined;
  /** The keys to use. Default: `["a"]`. */
  readonly keys?: Iterable<Key> | undefined;
  /** A leader hook to call and check as well. Default: none. */
  readonly hook?: LeaderHook<Value, Key, Command, Ret, Query, QueryRet> | null | undefined;
  /** The number of commands to generate if `commands` is a function. Default: 200. */
  readonly count?: number | undefined;
  /** The seed of `context.random` and of the generators. Default: 1. */
  readonly seed?: number | undefined;
  /**
   * `"reported"` flags commands that mutate the previous value. Mutation is legal, but a hook then
   * receives the mutated value as the previous one. Default: `"allowed"`.
   */
  readonly inPlace?: "allowed" | "reported" | undefined;
}

/** Validated inputs with defaults applied. */
export interface ResolvedExamples {
  readonly keys: readonly unknown[];
  readonly commands: readonly unknown[];
  /** The arguments of the queries that follow the next command. */
  readonly queries: () => readonly unknown[];
  readonly hook: LeaderHook | null;
  readonly seed: number;
  readonly inPlace: "allowed" | "reported";
}

const NAMES = [
  ...["commands", "queries", "keys", "hook", "count", "seed", "inPlace"],
] as const satisfies readonly (keyof ModuleExamples)[];
const COUNT = 200;
const EXAMPLES_MAX = 10_000;
const SEED_MAX = 0xffff_ffff;

/** Validates the inputs. @throws `INVALID_ARGUMENT`, `INVALID_OPTION`, `INVALID_KEY` */
export function resolveExamples(given: unknown): ResolvedExamples {
  const examples = checkRecord(given);
  const seed = checkInteger("seed", examples.seed ?? 1, 0, SEED_MAX);
  const count = checkInteger("count", examples.count ?? COUNT, 1, EXAMPLES_MAX);
  const random = seededRandom(seed);
  const { commands, queries, hook, inPlace = "allowed" } = examples;
  const generate = typeof commands === "function" ? commands : null;
  const generated = generate && Array.from({ length: count }, (): unknown => generate(random));
  const queryList =
    queries === undefined || typeof queries === "function" ? [] : checkList("queries", queries);
  if (inPlace !== "allowed" && inPlace !== "reported") {
    throw invalidExamples('inPlace has to be "allowed" or "reported"');
  }
  return {
    keys: examples.keys === undefined ? ["a"] : checkList("keys", examples.keys).map(checkKey),
    commands: generated ?? checkList("commands", commands),
    queries: typeof queries === "function" ? () => [queries(random)] : () => queryList,
    hook: (hook ?? null) as LeaderHook | null,
    seed,
    inPlace,
  };
}

function checkRecord(given: unknown): Partial<Record<keyof ModuleExamples, unknown>> {
  if (typeof given === "object" && given !== null) {
    checkNames("option of a module's check", given, NAMES);
    return given;
  }
  throw invalidExamples("pass example inputs, such as { commands: [...], queries: [...] }");
}

function checkList(name: string, items: unknown): unknown[] {
  const iterable = typeof items === "object" && items !== null && Symbol.iterator in items;
  if (!iterable)
    throw invalidExamples(`${name} has to be an array, or a function that generates one item`);
  const list: unknown[] = [];
  for (const item of items as Iterable<unknown>) {
    if (list.length === EXAMPLES_MAX)
      throw invalidExamples(`${name} has more than ${EXAMPLES_MAX} items`);
    list.push(item);
  }
  return list;
}

function checkKey(key: unknown): unknown {
  writeKey(new Writer(), key as Parameters<typeof keyIdentity>[0]);
  return key;
}

function checkInteger(name: string, value: unknown, min: number, max: number): number {
  if (Number.isInteger(value) && (value as number) >= min && (value as number) <= max) {
    return value as number;
  }
  throw invalidExamples(`${name} has to be a whole number from ${min} to ${max}`);
}

function invalidExamples(message: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", `The module cannot be checked: ${message}.`);
}

/** Returns a seeded generator of numbers in [0, 1) (mulberry32). */
function seededRandom(seed: number): () => number {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 0x1_0000_0000;
  };
}
