/**
 * Detects shards whose range disagrees with the directory. After a recovery, each group resumes
 * from a survivor's state, which may predate a split or merge that other groups have seen.
 */

import { ENDED, within } from "../../base/flow/deadline.ts";
import { ADMIN_CALL_MS } from "../../base/limits.ts";
import { emptyReport } from "../../cluster/directory/commands.ts";
import {
  type DirectoryShard,
  keyspaceOfShardName,
  shardName,
} from "../../cluster/directory/state.ts";
import { CATCH_UP } from "../../cluster/placement/commands.ts";
import { shardRead } from "../../shard/protocol/requests.ts";
import type { AdminPorts } from "../ports.ts";

interface RangeMismatch extends DirectoryShard {
  readonly how: string;
}

/** Returns one message per mismatch, or none on timeout. `leaders` is keyed by group ID. */
export async function rangeProblems(
  ports: AdminPorts,
  leaders: ReadonlyMap<number, number>,
): Promise<string[]> {
  if (!ports.hasDirectory || ports.fleet().lost.size === 0) return [];
  const found = await within(findMismatches(ports, leaders), ADMIN_CALL_MS, undefined).catch(
    () => [],
  );
  return (found === ENDED ? [] : found).map(
    ({ name, how }) =>
      `shard ${name} is inconsistent with its keyspace: ${how}. See "Inconsistent shard ranges" in docs/operations/recovery.md`,
  );
}

async function findMismatches(
  ports: AdminPorts,
  leaders: ReadonlyMap<number, number>,
): Promise<RangeMismatch[]> {
  const check = async (shard: DirectoryShard) => {
    const how = await difference(ports, shard, leaders.has(shard.group));
    return how === null ? [] : [{ ...shard, how }];
  };
  const checkAll = async (shards: readonly DirectoryShard[]) =>
    (await Promise.all(shards.map(check))).flat();
  const suspects = await checkAll(unlockedShards(ports));
  if (suspects.length === 0) return [];
  // This node may merely be lagging, so catch up and check again.
  await ports.fleetCommand(CATCH_UP);
  const left = await checkAll(suspects);
  await ports.directoryCommand(emptyReport(Date.now()));
  const changes = new Map(unlockedShards(ports).map(({ token, changedAt }) => [token, changedAt]));
  return left.filter(({ token, changedAt }) => changes.get(token) === changedAt);
}

function unlockedShards(ports: AdminPorts): DirectoryShard[] {
  const keyspaces = [...ports.directory().keyspaces.values()];
  return keyspaces.flatMap(({ shards }) => shards.filter(({ lock }) => lock === null));
}

async function difference(
  ports: AdminPorts,
  shard: DirectoryShard,
  isLed: boolean,
): Promise<string | null> {
  const group = ports.fleet().groups.byId(shard.group);
  if (group?.name !== shard.name || group.state !== "active") return "it has no group";
  if (!isLed) return null;
  const own = await ports.shardRead(group.id, shardRead.status()).catch(() => undefined);
  if (own?.type !== "status") return null;
  if (own.start === own.end) return "it has no keys";
  if (own.end === shard.end) return null;
  const other = shardName(keyspaceOfShardName(shard.name) ?? "", Math.min(own.end, shard.end));
  return `it ${own.end < shard.end ? "lacks" : "also has"} the keys of ${other}`;
}
