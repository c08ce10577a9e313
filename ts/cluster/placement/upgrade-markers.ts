/**
 * Records in the fleet which `upgrade` each member runs for a keyspace (docs/internals/conversions.md).
 *
 * A *marker* is an entry in a node's list of modules, which every release stores and a restart
 * empties. Its token stays the same for as long as the node runs no other `upgrade`.
 */
import { type FleetNode, hasModule } from "./state.ts";

/** The id of a module without `upgrade`, and of any module on a member with 0.5.0. */
export const NO_UPGRADE = "none";

const MARKER = /^upgrade:(\w+):\w+:(.+)$/s;

/** The `upgrade` of a member that has bound a module. */
export interface MemberUpgrade {
  readonly member: string;
  readonly id: string;
  readonly marker: string | undefined;
}

/** The members that have bound a module, and may come to lead its shards. */
export function memberUpgrades(nodes: Iterable<FleetNode>, module: string): MemberUpgrade[] {
  return [...nodes]
    .filter((node) => !node.purged && hasModule(node, module))
    .map(({ name, modules }) => {
      const marker = markerIn(modules, module);
      return { member: name, id: idOf(marker), marker };
    });
}

/** The id that all of these members have, or `null`. */
export function sharedUpgrade(members: readonly MemberUpgrade[]): string | null {
  const id = members[0]?.id ?? NO_UPGRADE;
  return members.every((it) => it.id === id) ? id : null;
}

/** The marker, if any, that a node must announce when it binds a module with this `upgrade`. */
export function nextMarker(
  { current, previous }: Readonly<Record<"current" | "previous", readonly string[]>>,
  module: string,
  id: string,
  token: string,
): string | undefined {
  const own = markerIn(current, module);
  if (id === idOf(own)) return own;
  const inherited = current.includes(module) || own ? undefined : markerIn(previous, module);
  return inherited && idOf(inherited) === id ? inherited : `upgrade:${id}:${token}:${module}`;
}

function markerIn(modules: readonly string[], module: string): string | undefined {
  return modules.findLast((name) => name.endsWith(module) && MARKER.exec(name)?.[2] === module);
}

function idOf(marker: string | undefined): string {
  return MARKER.exec(marker ?? "")?.[1] ?? NO_UPGRADE;
}
