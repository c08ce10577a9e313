/** Orders the writes of keys whose unique terms have moved, so that none is refused. */
import type { KeyIdentity } from "../../base/codec/index.ts";
import { RaftKVError } from "../../base/errors.ts";
import { TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX } from "../../base/limits.ts";
import type { TargetKeyspace } from "../ports.ts";

/** A transaction counts each key twice, and some overhead. */
const STEP_BYTES_MAX: number = TRANSACTION_BYTES_MAX / 2 - 32 * TRANSACTION_KEYS_MAX;
/** Only a cycle makes a step larger, since a step locks its keys. */
const STEP_KEYS = 200;

/** A saved entry whose key now has a term that the backup gives to another key. */
export interface SavedHolder {
  readonly identity: KeyIdentity;
  readonly bytes: Uint8Array;
  readonly savedTerms: readonly string[];
  currentTerms: readonly string[];
}

/**
 * Groups entries into steps, each of which is written atomically. An entry comes no earlier than
 * those that hold its saved terms, so a cycle is within one step.
 *
 * @throws `UNIQUE_VIOLATION` if a cycle does not fit in a transaction.
 */
export function inSteps(into: TargetKeyspace, entries: readonly SavedHolder[]): SavedHolder[][] {
  const holders = new Map(
    entries.flatMap((it) => it.currentTerms.map((term) => [term, it] as const)),
  );
  const awaited = ({ savedTerms }: SavedHolder) =>
    savedTerms.flatMap((term) => holders.get(term) ?? []);
  const steps: SavedHolder[][] = [];
  let stepBytes = 0;
  for (const cycle of cyclesInOrder(entries, awaited)) {
    const bytes = cycle.reduce((sum, it) => sum + it.bytes.length, 0);
    if (cycle.length > TRANSACTION_KEYS_MAX || (cycle.length > 1 && bytes > STEP_BYTES_MAX))
      throw tooManyHolders(into, `${cycle.length} keys with ${bytes} bytes, in one cycle,`);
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

/** Cuts a depth-first order wherever no earlier entry awaits a later one. */
function* cyclesInOrder(
  entries: readonly SavedHolder[],
  awaited: (entry: SavedHolder) => SavedHolder[],
): Generator<SavedHolder[], void> {
  const positions = new Map<SavedHolder, number>();
  const visited = new Set<SavedHolder>();
  for (const first of entries) {
    // A chain may be too long for recursion.
    for (const path = [first]; !positions.has(first);) {
      const entry = path.at(-1) as SavedHolder;
      visited.add(entry);
      const next = awaited(entry).find((it) => !visited.has(it));
      if (next === undefined) positions.set(path.pop() as SavedHolder, positions.size);
      else path.push(next);
    }
  }
  let cycle: SavedHolder[] = [];
  let reach = 0;
  for (const [entry, at] of positions) {
    cycle.push(entry);
    reach = Math.max(reach, ...awaited(entry).map((it) => positions.get(it) as number));
    if (reach > at) continue;
    yield cycle;
    cycle = [];
  }
}

/** The refusal of holders that exceed a limit. `keys` says how many there are. */
export function tooManyHolders(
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
