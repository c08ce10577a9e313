/** A consensus group as the fleet knows it. */

import type { OwnOptions } from "../own-options.ts";
import type { Gap } from "./gaps.ts";

/** What a group is opened with: plain data that the fleet keeps and does not look into. */
export type GroupSettings = Readonly<Record<string, unknown>>;

/**
 * A consensus group. `members` and `learners` are its *target*: the group's leader brings the real
 * membership there and confirms it. The next target is set after that.
 */
export interface FleetGroup extends OwnOptions {
  readonly id: number;
  readonly name: string;
  /** Every node that has the code is a member, a few vote, and the others are learners. */
  readonly system: boolean;
  /** How many voters are wanted; there are fewer while there are fewer nodes. */
  readonly replicas: number;
  /** Node ids of the voters, the preferred leader first. While removing: all not yet confirmed. */
  readonly members: readonly number[];
  /** The voter that is wanted to lead, for as long as it is placed here. */
  readonly preferred?: number;
  /** The same, where no operator has chosen it (`spreading.ts`). Earlier releases do not note that, so no command's effect may depend on it. */
  readonly spreadTo?: number;
  /** How often it went on without its majority, and the last index that was safe the last time. As with `spreadTo`, no command's effect may depend on it. */
  readonly rewound?: { readonly times: number; readonly to: number };
  /** What it gave up the last times, likewise. None of a group in memory. */
  readonly gaps?: readonly Gap[];
  /** Node ids of members that do not vote; only system groups have them. */
  readonly learners: readonly number[];
  /** Nodes that may still hold a replica of an earlier target. */
  readonly leaving: readonly number[];
  /** Counts the targets. */
  readonly version: number;
  /** Version of the last target that the group's leader confirmed, 0 = none yet. */
  readonly confirmed: number;
  /** Until then only `members[0]` may create the group; the others wait for their leader. */
  readonly created: boolean;
  /** Name of the code that the group runs. */
  readonly module: string;
  readonly settings: GroupSettings;
  readonly state: "active" | "removing";
  /** Identifies the request that added the group, so that it may be repeated. */
  readonly token: string;
}

/** Can a node hold a replica whose program does not have the code? The engine keeps such a state. */
export function needsNoCode({ settings }: Pick<FleetGroup, "settings">): boolean {
  return settings.kept !== undefined;
}

/** What a program binds a group's code for, in words. */
export function ownerOfCode({ name, settings: { keyspace } }: FleetGroup): string {
  return keyspace === undefined ? `consensus group ${name}` : `keyspace ${keyspace}`;
}

/** Does a group concern this node: is it a member, about to be one, or one from before? */
export function isPartOf(group: FleetGroup, node: number): boolean {
  return (
    group.members.includes(node) || group.learners.includes(node) || group.leaving.includes(node)
  );
}

/** Does a node follow a group, and is known to have no vote in it? */
export function isLearner({ learners, confirmed, version }: FleetGroup, node: number): boolean {
  return learners.includes(node) && confirmed === version;
}
