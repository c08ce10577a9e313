/** Combines the members' latest reports with the directory and the fleet. */

import { isAutomatic } from "../../base/policy.ts";
import type { DirectoryShard, DirectoryState, KeyspaceEntry } from "../directory/state.ts";
import { type FleetGroup, raftGroupOf } from "../placement/group.ts";
import { type FleetState, groupById } from "../placement/state.ts";
import type { MemberLoad, ShardLoad } from "./load-reporter.ts";
import { ableLeaders, isMovable } from "./spread-leaders.ts";

/** The number of consecutive reports over which load counts as sustained. */
export const WINDOW_ROUNDS = 5;
/** The utilization of its busier thread from which a member is busy. */
export const BUSY = 0.75;
/** The utilization up to which a member takes leaders back. */
export const CALM = 0.6;
/** How much less busy a member must be to take load from another. */
export const GAP_MIN = 0.35;
/** With less of a thread's capacity idle, a machine is saturated. Waits for syncs leave some idle. */
const SPARE_SHARE_MIN = 0.5;
/** Below this time in its module, a shard costs mainly messages and syncs, which leaders share. */
const CHEAP_MODULE_CPU = 0.1;

/** The reports of the members that answered one poll, by node. */
export type Round = ReadonlyMap<number, MemberLoad>;

/** A member that has reported throughout the window. */
export interface Member {
  readonly id: number;
  readonly name: string;
  /** The mean, lowest and highest utilization of its busier thread. */
  readonly busy: number;
  readonly least: number;
  readonly peak: number;
  readonly thread: "event loop" | "engine thread";
  /** Whether its machine or its quota has too little CPU left for more work. */
  readonly isSaturated: boolean;
  /** The share of a core that its times are fractions of. */
  readonly capacity: number;
  readonly machine: string;
  readonly isUnfit: boolean;
}

/** An automatic shard whose leader has just reported it. Times are means over the window. */
export interface Shard extends Omit<ShardLoad, "group"> {
  readonly keyspace: KeyspaceEntry;
  readonly entry: DirectoryShard;
  /** Its Raft group. */
  readonly group: FleetGroup;
  readonly leader: number;
  /** Whether it has had this leader and range throughout the window, and no transfer is running. */
  readonly isSettled: boolean;
  /** Whether an operator has chosen its leader, or its members are changing. */
  readonly isPinned: boolean;
  /** The members that it could move to. From a shared group it can be copied to any member. */
  readonly transferees: readonly Member[];
  /** The lowest `memory` among its voters that have reported, and whether all have. */
  readonly memory: number;
  readonly isComplete: boolean;
}

/** What the automatic policy decides on. */
export interface ClusterLoad {
  readonly members: ReadonlyMap<number, Member>;
  /** The active members, also those that have not reported. */
  readonly nodeCount: number;
  /** By keyspace, in range order. */
  readonly shards: readonly Shard[];
}

/** Summarizes `rounds`, oldest first. Ignores reports of a range that has changed since. */
export function clusterLoad(
  rounds: readonly Round[],
  directory: DirectoryState,
  fleet: FleetState,
): ClusterLoad {
  const latest: Round = rounds.at(-1) ?? new Map();
  const members = new Map<number, Member>();
  const histories = new Map<number, { leader: number; loads: ShardLoad[] }>();
  for (const [id, { shards }] of latest) {
    const reports = rounds.flatMap((round) => round.get(id) ?? []);
    const name = fleet.nodes.get(id)?.name ?? `node ${id}`;
    if (reports.length >= WINDOW_ROUNDS) members.set(id, memberOf(id, name, reports));
    for (const { group } of shards) histories.set(group, { leader: id, loads: [] });
    for (const report of reports) {
      for (const load of report.shards) {
        const history = histories.get(load.group);
        if (history?.leader === id) history.loads.push(load);
      }
    }
  }
  const shards: Shard[] = [];
  for (const keyspace of automaticKeyspaces(directory)) {
    let able: ReadonlySet<number> | undefined;
    for (const entry of keyspace.shards) {
      const [history, record] = [histories.get(entry.group), groupById(fleet, entry.group)];
      const group = record && groupById(fleet, raftGroupOf(record));
      const loads = history?.loads.filter((it) => it.start === entry.start && it.end === entry.end);
      const last = loads?.at(-1);
      if (!history || !record || !group || !loads || !last || last !== history.loads.at(-1))
        continue;
      able ??= ableLeaders(fleet, record.module);
      const { leader } = history;
      const voters = group.members.map((id) => latest.get(id)).filter((it) => it !== undefined);
      // Spreading `last` is several times slower, which shows in an idle cluster of many shards.
      shards.push({
        keyspace,
        entry,
        group,
        leader,
        start: last.start,
        end: last.end,
        keys: last.keys,
        bytes: last.bytes,
        keyBytes: last.keyBytes,
        ids: last.ids,
        cpu: mean(loads.map(({ cpu }) => cpu)),
        moduleCpu: mean(loads.map(({ moduleCpu }) => moduleCpu)),
        hotKeyCpu: mean(loads.map(({ hotKeyCpu }) => hotKeyCpu)),
        isLocal: loads.some(({ isLocal }) => isLocal),
        isSettled: loads.length >= WINDOW_ROUNDS && entry.lock === null,
        isPinned: !isMovable(group),
        transferees: transfereesOf(group, leader, able, members),
        memory: Math.min(...voters.map(({ memory }) => memory)),
        isComplete: voters.length === group.members.length,
      });
    }
  }
  const nodeCount = [...fleet.nodes.values()].filter(({ state }) => state === "active").length;
  return { members, nodeCount, shards };
}

/** These shards by the id of their Raft group. */
export function shardsByGroup(shards: readonly Shard[]): Map<number, Shard[]> {
  return Map.groupBy(shards, ({ group }) => group.id);
}

/** Whether a shard has to be copied to get a leader of its own. */
export function sharesGroup({ group }: Pick<Shard, "group">): boolean {
  return (group.shards?.length ?? 0) > 1;
}

/** The keyspaces with the automatic policy. */
export function automaticKeyspaces({ keyspaces }: DirectoryState): KeyspaceEntry[] {
  return [...keyspaces.values()].filter(({ policy }) => isAutomatic(policy));
}

/** Whether a shard gains nothing from more leaders here, because CPU is short and not threads. */
export function isCheapAndSaturated({ moduleCpu }: Shard, { isSaturated }: Member): boolean {
  return moduleCpu < CHEAP_MODULE_CPU && isSaturated;
}

/** The factor by which work takes more of one member than of another, because of their quotas. */
export function slowdown(from: Member, to: Member): number {
  return Math.max(1, from.capacity / to.capacity);
}

/** The CPU time of these shards together. */
export function cpuOf(shards: readonly Shard[]): number {
  return shards.reduce((sum, { cpu }) => sum + cpu, 0);
}

/** Whether the planner may give a shard another leader. */
export function canMove({ isSettled, isPinned }: Shard): boolean {
  return isSettled && !isPinned;
}

/** Formats a number of bytes. */
export function mebibytes(bytes: number): string {
  return `${Math.round(bytes / 2 ** 20)} MiB`;
}

/** Formats a fraction. */
export function percent(fraction: number): string {
  return `${Math.round(100 * fraction)} %`;
}

/** A preferred leader that does not lead has declined, so asking again would achieve nothing. */
function transfereesOf(
  group: FleetGroup,
  leader: number,
  able: ReadonlySet<number>,
  members: ClusterLoad["members"],
): Member[] {
  return (group.shards ? [...members.keys()] : group.members.slice(1))
    .filter((id) => id !== leader && able.has(id))
    .flatMap((id) => members.get(id) ?? [])
    .filter(({ isUnfit }) => !isUnfit);
}

function memberOf(id: number, name: string, reports: readonly MemberLoad[]): Member {
  const busy = reports.map(({ eventLoop, engine }) => Math.max(eventLoop, engine));
  const { machine, engine, eventLoop, capacity } = reports.at(-1) as MemberLoad;
  return {
    ...{ id, name, machine, capacity },
    ...{ busy: mean(busy), least: Math.min(...busy), peak: Math.max(...busy) },
    thread: engine > eventLoop ? "engine thread" : "event loop",
    isSaturated: mean(reports.map(({ spareCores }) => spareCores)) < SPARE_SHARE_MIN * capacity,
    isUnfit: reports.some(({ isUnfit }) => isUnfit),
  };
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}
