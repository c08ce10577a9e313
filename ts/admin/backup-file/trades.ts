/** Orders the writes of keys that have traded unique terms, so that none is refused. */
import type { KeyIdentity } from "../../base/codec/index.ts";
import { RaftKVError } from "../../base/errors.ts";
import { TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX } from "../../base/limits.ts";
import type { TargetKeyspace } from "./ports.ts";

/** A transaction counts each key twice, and some overhead. */
const STEP_BYTES_MAX: number = TRANSACTION_BYTES_MAX / 2 - 32 * TRANSACTION_KEYS_MAX;
/** Only a cycle makes a step larger, since a step locks its keys. */
const STEP_KEYS = 200;

/** A saved entry whose key now has a term that the backup gives to another key. */
export interface Trader {
  readonly identity: KeyIdentity;
  readonly bytes: Uint8Array;
  /** Its saved terms. */
  readonly gains: readonly string[];
  /** Its current terms. */
  holds: readonly string[];
}

/**
 * Groups traders into steps, each of which is written atomically. A trader comes no earlier than
 * those that hold its saved terms, so a cycle is within one step.
 *
 * @throws `UNIQUE_VIOLATION` if a cycle does not fit in a transaction.
 */
export function inSteps(into: TargetKeyspace, traders: readonly Trader[]): Trader[][] {
  const holders = new Map(traders.flatMap((it) => it.holds.map((term) => [term, it] as const)));
  const awaited = ({ gains }: Trader) => gains.flatMap((term) => holders.get(term) ?? []);
  const steps: Trader[][] = [];
  let stepBytes = 0;
  for (const cycle of cyclesInOrder(traders, awaited)) {
    const bytes = cycle.reduce((sum, it) => sum + it.bytes.length, 0);
    if (cycle.length > TRANSACTION_KEYS_MAX || (cycle.length > 1 && bytes > STEP_BYTES_MAX))
      throw tooManyTrades(into, `${cycle.length} keys with ${bytes} bytes, in one cycle,`);
    const last = steps.at(-1);
    const fits = last && last.length + cycle.length <= STEP_KEYS;
    if (fits && stepBytes + bytes <= STEP_BYTES_MAX) last.push(...cycle);
    else {
      steps.push(cycle);
      stepBytes = 0;
    }
    stepBytes += bytes;
  }
  return steps;
}

/** Cuts a depth-first order wherever no earlier trader awaits a later one. */
function* cyclesInOrder(
  traders: readonly Trader[],
  awaited: (trader: Trader) => Trader[],
): Generator<Trader[], void> {
  const positions = new Map<Trader, number>();
  const visited = new Set<Trader>();
  for (const first of traders) {
    // A chain may be too long for recursion.
    for (const path = [first]; !positions.has(first);) {
      const trader = path.at(-1) as Trader;
      visited.add(trader);
      const next = awaited(trader).find((it) => !visited.has(it));
      if (next === undefined) positions.set(path.pop() as Trader, positions.size);
      else path.push(next);
    }
  }
  let cycle: Trader[] = [];
  let reach = 0;
  for (const [trader, at] of positions) {
    cycle.push(trader);
    reach = Math.max(reach, ...awaited(trader).map((it) => positions.get(it) as number));
    if (reach > at) continue;
    yield cycle;
    cycle = [];
  }
}

/** The refusal of trades that exceed a limit. `keys` says how many there are. */
export function tooManyTrades(
  { name, uniqueIndexes = [] }: TargetKeyspace,
  keys: string,
): RaftKVError {
  const indexes = uniqueIndexes.map((index) => index.name);
  const message =
    `${keys} of keyspace ${name} have traded the terms of a unique index since the backup, which is ` +
    `more than a restore can undo while it is enforced. Nothing was restored. Drop ${indexes.join(" and ")} ` +
    "with `npx raft-kv index`, restore, and declare the index again";
  const details = { keyspace: name, index: indexes[0], outcome: "not applied" } as const;
  return new RaftKVError("UNIQUE_VIOLATION", message, details);
}
