/** The check of a group's election timeout against the node's. */
import type { GroupOverrides } from "../base/group-overrides.ts";
import { invalidOption } from "../base/validation.ts";

/** Requires a group's election timeout to be at least the node's. @throws `INVALID_OPTION` */
export function checkElectionTimeout(
  node: { readonly electionTimeout: number },
  { electionTimeout }: GroupOverrides,
): void {
  if (electionTimeout === undefined || electionTimeout >= node.electionTimeout) return;
  const allowed = `no shorter than the nodes' own (${node.electionTimeout}), on which their leases depend: lower it on the nodes, and raise it for the groups that need more`;
  throw invalidOption("electionTimeout", electionTimeout, allowed);
}
