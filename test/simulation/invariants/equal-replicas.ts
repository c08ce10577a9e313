/** Replicas with the same entries applied are equal (docs/internals/replicas.md). */

import type { StandaloneShard } from "../../../ts/replica/addon/standalone-shard.ts";

/** Compares a native shard with the fully applied `expected`, unless it lags. */
export function checkEqualState(
  expected: StandaloneShard,
  found: StandaloneShard,
  where: string,
): void {
  if (found.info().applied !== expected.info().applied) return;
  if (found.checksum() !== expected.checksum()) throw new Error(`the state of ${where} differs`);
}
