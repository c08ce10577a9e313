/** How many voters a group needs before it may acknowledge its first write. */
import { FAULT_TOLERANT_VOTERS } from "../../base/limits.ts";
import { type FleetGroup, isNativeGroup } from "./group.ts";
import { eligibleVoters, lacksDiskFor } from "./safety.ts";
import { type FleetNode, type FleetState, hasModule } from "./state.ts";
import { majority } from "./targets.ts";

/** The fields of an existing or planned group that its need for voters depends on. */
export type SizedGroup = Pick<
  FleetGroup,
  "name" | "replicas" | "module" | "settings" | "durability"
> & { readonly system?: boolean | undefined };

/** A group's need for voters in the current cluster. */
export interface VoterNeeds {
  /** The members that could store the group, reachable or not. */
  readonly known: readonly FleetNode[];
  /** The replicas that those members can give it. */
  readonly possible: number;
  /** A majority of `possible`. */
  readonly required: number;
  /** The replicas that placement can give it now. */
  readonly available: number;
}

/**
 * A member counts until it leaves, is drained or is purged, however long it has been silent. Only
 * a legacy group depends on the application's code: any member can store the others.
 */
export function voterNeeds(fleet: FleetState, group: SizedGroup): VoterNeeds {
  const module = group.system || isNativeGroup(group) ? null : group.module;
  const able = [...fleet.nodes.values()].filter(
    (node) =>
      node.state === "active" &&
      !lacksDiskFor(fleet, group, node.id) &&
      (module === null || hasModule(node, module)),
  );
  const undrained = able.filter((node) => !node.drained);
  const known = undrained.length > 0 ? undrained : able;
  const replicas = group.system ? FAULT_TOLERANT_VOTERS : group.replicas;
  const possible = Math.min(replicas, known.length);
  const available = Math.min(possible, eligibleVoters(fleet, group, module).length);
  return { known, possible, required: possible === 0 ? 0 : majority(possible), available };
}

/** A group's number of voters, or `undefined` while they may be changing. */
export function settledVoters(group: FleetGroup): number | undefined {
  const isSettled = !group.created || group.confirmed === group.version;
  return isSettled ? group.members.length : undefined;
}

/** Explains why a group with this many voters may not start, or returns `undefined` if it may. */
export function voterShortage(
  fleet: FleetState,
  group: SizedGroup,
  voters: number,
): string | undefined {
  const { known, possible, required } = voterNeeds(fleet, group);
  if (voters >= required) return undefined;
  const away = known.filter((node) => node.unreachableSince !== null).map(({ name }) => name);
  const remedy =
    away.length === 0
      ? "Other members are still being added to it: try again"
      : `Unreachable: ${away.join(", ")}. Start them, or wait until they are purged`;
  return `${group.name} has ${voters} of ${possible} replicas, and needs ${required} to keep writes safe. ${remedy}`;
}

/**
 * Explains why a group must take no commands: it was placed on too few nodes, because the fleet
 * recorded a failure just before, and it cannot grow.
 */
export function lastingShortage(fleet: FleetState, group: FleetGroup): string | undefined {
  const voters = group.members.length;
  if (voters >= majority(Math.min(group.replicas, fleet.nodes.size))) return undefined;
  const { available, required } = voterNeeds(fleet, group);
  return available < required ? voterShortage(fleet, group, voters) : undefined;
}

/** Explains why a keyspace with these settings can get no new shard now, if voters are the cause. */
export function newShardShortage(
  fleet: FleetState,
  settings: Pick<FleetGroup, "replicas" | "durability">,
): string | undefined {
  const shard = { ...settings, name: "the new shard", module: "", settings: { kept: true } };
  const own = voterShortage(fleet, shard, voterNeeds(fleet, shard).available);
  const systemGroups = fleet.groups.values().filter(({ system }) => system);
  const ofSystem = (group: FleetGroup) => voterShortage(fleet, group, settledVoters(group) ?? 1);
  return own ?? systemGroups.map(ofSystem).find((shortage) => shortage !== undefined);
}
