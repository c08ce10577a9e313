/** Preconditions of restores and option changes. */
import { RaftKVError } from "../base/errors.ts";
import type { GroupOverrides } from "../base/group-overrides.ts";
import { invalidOption } from "../base/validation.ts";
import { VERSION } from "../base/version.ts";
import type { FleetState } from "../cluster/placement/state.ts";

/**
 * Requires all nodes to run this version. Only for what an operator can postpone: nothing that an
 * application does at startup may fail during a rolling upgrade.
 *
 * @throws `INVALID_ARGUMENT`
 */
export function checkOneVersion({ nodes }: FleetState): void {
  const others = [...nodes.values()].filter(({ version }) => version !== VERSION);
  if (others.length === 0) return;
  const names = others.map(({ name, version }) => `${name} (${version})`).join(", ");
  const message = `not all nodes run raft-kv ${VERSION}: ${names}. Finish the upgrade first, or remove the nodes that are gone for good`;
  throw new RaftKVError("INVALID_ARGUMENT", message);
}

/** Requires a group's election timeout to be at least the node's. @throws `INVALID_OPTION` */
export function checkElectionTimeout(
  node: { readonly electionTimeout: number },
  { electionTimeout }: GroupOverrides,
): void {
  if (electionTimeout === undefined || electionTimeout >= node.electionTimeout) return;
  const allowed = `no shorter than the nodes' own (${node.electionTimeout}), on which their leases depend: lower it on the nodes, and raise it for the groups that need more`;
  throw invalidOption("electionTimeout", electionTimeout, allowed);
}
