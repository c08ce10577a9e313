/** Version gates for rolling upgrades: a replica that does not know a command would diverge. */
import { isInMemory } from "../base/durability.ts";
import { RaftKVError } from "../base/errors.ts";
import type { GroupOverrides } from "../base/group-overrides.ts";
import { invalidOption } from "../base/validation.ts";
import { VERSION } from "../base/version.ts";
import { type FleetState, nodesWithoutMemoryGroups } from "../cluster/placement/state.ts";

/** The node's defaults for groups. */
interface NodeDefaults {
  readonly electionTimeout: number;
}

/** Requires all nodes to run this version. @throws `INVALID_ARGUMENT` */
export function checkOneVersion({ nodes }: FleetState): void {
  const others = [...nodes.values()].filter(({ version }) => version !== VERSION);
  if (others.length === 0) return;
  const names = others.map(({ name, version }) => `${name} (${version})`).join(", ");
  const message = `not all nodes run raft-kv ${VERSION}: ${names}. Finish the upgrade first`;
  throw new RaftKVError("INVALID_ARGUMENT", message);
}

/** Requires all nodes to support the group options. @throws `INVALID_ARGUMENT`, `INVALID_OPTION` */
export function checkGroupOptionsSupported(
  { fleet, settings }: { readonly fleet: FleetState; readonly settings: NodeDefaults },
  own: GroupOverrides,
): void {
  const { durability, electionTimeout } = own;
  // Older nodes would drop the option from their fleet state.
  if (durability !== undefined) checkOneVersion(fleet);
  const isNew = isInMemory(own) || electionTimeout !== undefined;
  const older = isNew ? nodesWithoutMemoryGroups(fleet) : [];
  if (older.length > 0) {
    const names = older.map(({ name }) => name).join(", ");
    const what = isInMemory(own) ? 'durability "memory"' : "an electionTimeout of their own";
    const message = `not all nodes support groups with ${what}: ${names} run an earlier release. Finish the upgrade first`;
    throw new RaftKVError("INVALID_ARGUMENT", message);
  }
  if (electionTimeout === undefined || electionTimeout >= settings.electionTimeout) return;
  const allowed = `no shorter than the nodes' own (${settings.electionTimeout}), on which their leases depend: lower it on the nodes, and raise it for the groups that need more`;
  throw invalidOption("electionTimeout", electionTimeout, allowed);
}
