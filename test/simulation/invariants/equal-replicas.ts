/** Replicas with the same entries applied are equal (docs/internals/replicas.md). */

import { HASH_END } from "../../../ts/base/limits.ts";
import type { StandaloneShard } from "../../../ts/replica/addon/standalone-shard.ts";
import type { Replica } from "../../../ts/replica/host/replica.ts";
import { packResult } from "../../../ts/replica/machine/result.ts";
import { LegacyShard } from "../../../ts/shard/legacy/shard.ts";

/** Compares a native shard with the fully applied `expected`, unless it lags. */
export function checkEqualState(
  expected: StandaloneShard,
  found: StandaloneShard,
  where: string,
): void {
  if (found.info().applied !== expected.info().applied) return;
  if (found.checksum() !== expected.checksum()) throw new Error(`the state of ${where} differs`);
}

/** Compares a legacy replica with the fully applied `expected`, unless it lags. */
export function checkEqual(expected: Replica, found: Replica, node: number): void {
  if (found.applied !== expected.applied || !found.whole) return;
  const [right, other] = [expected.machine, found.machine];
  if (!(right instanceof LegacyShard) || !(other instanceof LegacyShard)) return;
  if (checksumOf(expected) !== checksumOf(found)) {
    throw new Error(`the replica of ${found.name} on node ${node} differs at ${found.applied}`);
  }
  if (sessionsOf(expected) !== sessionsOf(found)) {
    throw new Error(`the sessions of ${found.name} on node ${node} differ at ${found.applied}`);
  }
}

function checksumOf(replica: Replica): string {
  const pass = replica.checksum();
  for (;;) {
    const checksum = pass.next(2 ** 20);
    if (checksum === null) continue;
    pass.close();
    return checksum;
  }
}

/** Session positions and retained results, in a canonical order. */
function sessionsOf({ sessions }: Replica): string {
  const results = sessions
    .within(0, HASH_END)
    .map(({ node, incarnation, request, hash, result }) => {
      return `${node}/${incarnation}/${request}/${hash}/${packResult(result)[0]}`;
    });
  return JSON.stringify([sessions.positions(), results.sort()]);
}
