/** Chooses the leader of a new automatic shard, before there are measurements. */

import type { DirectoryState } from "../directory/state.ts";
import { isTransfer } from "../directory/workflow.ts";
import type { FleetGroup } from "../placement/group.ts";
import { type FleetState, groupById } from "../placement/state.ts";
import { withPreferredFirst } from "../placement/targets.ts";
import { automaticKeyspaces } from "./cluster-load.ts";
import { ableLeaders } from "./spread-leaders.ts";

/** A group's first voter, counting a preference that balancing has yet to apply. */
function plannedLeader({ preferred, members }: FleetGroup): number[] {
  return withPreferredFirst(preferred, members).slice(0, 1);
}

/**
 * The leader of the shard that this one is split from, or else the voter that leads the most
 * automatic shards. `undefined` if no voter leads any.
 *
 * It need not have the module yet: members open their keyspaces at slightly different times, and
 * another voter leads until it does.
 */
export function firstLeader(
  group: FleetGroup,
  directory: DirectoryState,
  fleet: FleetState,
): number | undefined {
  const able = ableLeaders(fleet, null);
  const amongVoters = (groups: readonly (FleetGroup | undefined)[]) =>
    groups
      .flatMap((other) => (other && other.id !== group.id ? plannedLeader(other) : []))
      .filter((node) => able.has(node) && group.members.includes(node));
  const [sender] = amongVoters(
    [...directory.workflows.values()]
      .filter(isTransfer)
      .filter(({ receiver }) => receiver.token === group.token)
      .map((workflow) => groupById(fleet, workflow.sender.group)),
  );
  if (sender !== undefined) return sender;
  const keyspaces = automaticKeyspaces(directory);
  const leaders = amongVoters(
    keyspaces.flatMap(({ shards }) => shards.map((shard) => groupById(fleet, shard.group))),
  );
  const led = (node: number) => leaders.filter((leader) => leader === node).length;
  const [most] = [...new Set(leaders)].sort((a, b) => led(b) - led(a) || a - b);
  if (most !== undefined) return most;
  // Keyspaces that are being created together follow the first of them.
  const names = new Set<unknown>(keyspaces.map(({ name }) => name));
  const earlier = fleet.groups
    .values()
    .filter(({ id, settings }) => id < group.id && names.has(settings.keyspace));
  return amongVoters(earlier.sort((a, b) => a.id - b.id))[0];
}
