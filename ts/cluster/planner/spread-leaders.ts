/**
 * Spreads each keyspace's leaders evenly over its voters. Only leaders run application code, and
 * hashing alone puts all leaders of three shards on the same one of three nodes one time in nine.
 *
 * Leadership moves only to a node that leads at least two fewer shards, or away from a node without
 * the module, so the process converges. An operator's choice is never overridden.
 *
 * Keyspaces with the automatic policy are placed by load instead.
 */
import type { PreferLeader } from "../placement/commands.ts";
import type { FleetGroup } from "../placement/group.ts";
import { isOnProbation } from "../placement/safety.ts";
import { canLead, eligibleNodes, type FleetState, isReachable } from "../placement/state.ts";

/** Plans the next leader moves. Assumes that replicas are already balanced. */
export function spreadingRound(
  state: FleetState,
  isAutomatic: (keyspace: string) => boolean = () => false,
): PreferLeader[] {
  const keyspaces = new Map<string, FleetGroup[]>();
  for (const group of state.groups.values()) {
    const { keyspace } = group.settings;
    if (keyspace === undefined || group.state !== "active" || isAutomatic(`${keyspace}`)) continue;
    keyspaces.getOrInsert(group.module, []).push(group);
  }
  return [...keyspaces].flatMap(([module, shards]) => spread(state, module, shards));
}

function spread(state: FleetState, module: string, shards: readonly FleetGroup[]): PreferLeader[] {
  const able = ableLeaders(state, module);
  const counts = new Map<number, number>();
  const led = (node: number) => counts.get(node) ?? 0;
  for (const from of shards.map(leaderOf)) counts.set(from, led(from) + 1);
  const moves: PreferLeader[] = [];
  const busiestFirst = shards.filter(isMovable).sort((a, b) => led(leaderOf(b)) - led(leaderOf(a)));
  for (const shard of busiestFirst) {
    const from = leaderOf(shard);
    const [to] = shard.members.filter((node) => able.has(node)).sort((a, b) => led(a) - led(b));
    // An unreachable preferred leader regains its groups when it returns.
    if (to === undefined || !isReachable(state, from)) continue;
    if (canLead(state, shard, from) && led(from) - led(to) < 2) continue;
    counts.set(from, led(from) - 1).set(to, led(to) + 1);
    moves.push({ type: "preferLeader", name: shard.name, node: to, spreads: true });
  }
  return moves;
}

/** The nodes that may be given more leaders of a module's groups, or of any with `null`. */
export function ableLeaders(state: FleetState, module: string | null): ReadonlySet<number> {
  const eligible = eligibleNodes(state, module).map(({ id }) => id);
  return new Set(eligible.filter((id) => !isOnProbation(state, id)));
}

function leaderOf({ members }: FleetGroup): number {
  return members[0] ?? 0;
}

/** Whether a group's members are settled, and no operator has chosen its leader. */
export function isMovable(shard: FleetGroup): boolean {
  const { preferred, spreadTo, confirmed, version } = shard;
  return confirmed === version && (preferred !== leaderOf(shard) || preferred === spreadTo);
}
