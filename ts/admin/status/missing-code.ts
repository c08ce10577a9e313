/** Status problems of modules that too few nodes have bound. */
import type { DirectoryState } from "../../cluster/directory/state.ts";
import { describeModuleOwner, isNativeGroup } from "../../cluster/placement/group.ts";
import { lacksDiskFor } from "../../cluster/placement/safety.ts";
import { type FleetNode, type FleetState, hasModule } from "../../cluster/placement/state.ts";

/**
 * Reports groups that are under-replicated because too few nodes have their code. A native shard
 * can be stored anywhere, but needs two nodes with its code for failover.
 */
export function missingCodeProblems(fleet: FleetState, directory?: DirectoryState): string[] {
  const { nodes, groups } = fleet;
  const active = [...nodes.values()].filter(({ state }) => state === "active");
  if (active.length < 2) return [];
  const problems = new Set<string>();
  for (const group of groups.values()) {
    if (group.state !== "active" || group.system) continue;
    const voters = active.filter(({ id }) => !lacksDiskFor(fleet, group, id));
    const withCode = voters.filter((node) => hasModule(node, group.module));
    const wanted = Math.min(
      group.replicas,
      voters.length,
      isNativeGroup(group) ? 2 : voters.length,
    );
    if (withCode.length >= wanted) continue;
    const { keyspace } = group.settings;
    const action = keyspace === undefined ? "bind" : "open";
    const entry = typeof keyspace === "string" ? directory?.keyspaces.get(keyspace) : undefined;
    const { builtIn, isHosted } = entry?.settings ?? {};
    const hosting =
      builtIn && !isHosted ? ", or once on a client, so that all members host it" : "";
    const owner = describeModuleOwner(group);
    const scope = voters.length < active.length ? "of the nodes with a disk, " : "";
    const isDropped = withCode.length === 0 && keyspace !== undefined;
    const removal = isDropped
      ? ", or remove it with deregisterKeyspace if it is no longer used"
      : "";
    const remedy = `${action} it on more nodes${hosting}${removal}`;
    problems.add(`${scope}${holders(withCode)} the code of ${owner}: ${remedy}`);
  }
  return [...problems];
}

function holders(withCode: readonly FleetNode[]): string {
  if (withCode.length > 1) return `only ${withCode.length} nodes have`;
  return withCode[0] === undefined ? "no node has" : `only node ${withCode[0].name} has`;
}
