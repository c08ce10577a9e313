/** Turns the node's events, and the changes that it sees in the cluster, into dashboard events. */

import type { EventReport } from "../../admin/dashboard/event-log.ts";
import { shortName } from "../../admin/format.ts";
import { sharedGroupName } from "../../admin/sharing.ts";
import { redactedMessage } from "../../base/redaction.ts";
import type { FleetGroup } from "../../cluster/placement/group.ts";
import { FLEET_GROUP, type FleetNode } from "../../cluster/placement/state.ts";
import { majority } from "../../cluster/placement/targets.ts";
import type { RaftKVEventEmitter, RaftKVEvents } from "../../config/logging/events.ts";
import type { Core } from "../core/core.ts";
import type { LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";

type EventFormatter<Name extends keyof RaftKVEvents> = (
  ...given: RaftKVEvents[Name]
) => Pick<EventReport, "text" | "about">;

/** Whether fewer than a majority of a group's voters are reachable. */
export function lacksQuorum({ members }: FleetGroup, gone: ReadonlyMap<number, Date>): boolean {
  const lost = members.filter((node) => gone.has(node)).length;
  return lost > 0 && members.length - lost < majority(members.length);
}

/**
 * Compares nodes and leaders with their previous state. It relies on this node's own connections,
 * because a fleet without a quorum records no failures.
 */
export class ClusterChanges {
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  private gone: ReadonlyMap<number, Date> = new Map();
  private hasQuorum = true;
  /** By group: its leader now, and the last one that it had. */
  private readonly leaders = new Map<string, { now: string | null; last: string | null }>();

  constructor(core: Core, keyspaces: LocalKeyspaces) {
    this.core = core;
    this.keyspaces = keyspaces;
  }

  /** The nodes that failed or returned since the previous call, and the effect on the quorum. */
  ofNodes(): EventReport[] {
    const { fleet, controller } = this.core;
    const [before, gone] = [this.gone, controller.unreachableNodes()];
    const events: EventReport[] = [];
    const add = (kind: string, about: string, what: string) =>
      events.push({ at: Date.now(), kind, about, text: `${about} ${what}` });
    for (const { id, name } of fleet.nodes.values()) {
      if (gone.has(id) === before.has(id)) continue;
      if (gone.has(id)) add("nodeUnreachable", shortName(name), "is unreachable");
      else add("nodeReachable", shortName(name), "is reachable again");
    }
    this.gone = gone;
    const voters = fleet.groups.byId(FLEET_GROUP);
    const hasQuorum = voters === undefined || !lacksQuorum(voters, gone);
    if (hasQuorum !== this.hasQuorum) {
      if (hasQuorum) add("quorumRegained", "A majority of the cluster", "is reachable again");
      else add("quorumLost", "A majority of the cluster", "is unreachable");
    }
    this.hasQuorum = hasQuorum;
    for (const group of this.leaders.keys()) {
      if (fleet.groups.get(group) === undefined) this.leaders.delete(group);
    }
    return events;
  }

  /** As `ofLeader`, for a poll. The first leader that it finds for a group is no change. */
  ofPolledLeader(group: string, node: string | null): EventReport[] {
    const isKnown = this.leaders.has(group);
    if (!isKnown) this.leaders.set(group, { now: node, last: node });
    // A local replica reports its own changes, and sooner.
    const id = this.core.fleet.groups.get(group)?.id ?? -1;
    return isKnown && this.core.host.replica(id) === undefined ? this.ofLeader(group, node) : [];
  }

  /** As `ofLeader`, for a `leaderChange` event. A shared group has one for each of its shards. */
  ofLocalLeader(name: string, node: string | null): EventReport[] {
    const { core } = this;
    const group = core.fleet.groups.get(name);
    const shared = group && sharedGroupName(core.fleet, group.id);
    if (group === undefined || shared === undefined) return this.ofLeader(name, node);
    const leader = core.groups.sharedGroupOf(group.id)?.leader ?? 0;
    return this.ofLeader(shared, leader === 0 ? null : core.nameOf(leader));
  }

  /** The event for a group's leader, if that is a change. */
  private ofLeader(group: string, node: string | null): EventReport[] {
    const { now, last = null } = this.leaders.get(group) ?? {};
    if (now === node) return [];
    this.leaders.set(group, { now: node, last: node ?? last });
    const event = { at: Date.now(), kind: "leaderChange", about: `leader of ${group}` };
    if (node === null) return [{ ...event, text: `${group} has no leader`, isPassing: true }];
    const text = `${group} is led by ${shortName(node)}`;
    const placed = this.core.fleet.groups.get(group);
    if (last === null || last === node || placed === undefined) return [{ ...event, text }];
    const reason = this.reasonOf(placed, this.nodeNamed(last), this.nodeNamed(node));
    const pages = placed.shards ? { sharedGroup: group } : { keyspace: this.keyspaceOf(group) };
    return [{ ...event, text: `${text}: ${reason}`, ...pages }];
  }

  private reasonOf(group: FleetGroup, from?: FleetNode, to?: FleetNode): string {
    if (from === undefined) return "its former leader has left the cluster";
    const former = shortName(from.name);
    const isGone = this.core.controller.unreachableNodes().has(from.id);
    if (isGone) return `failover, because ${former} is unreachable`;
    if (to !== undefined && group.preferred === to.id) {
      return group.spreadTo === to.id
        ? "the automatic policy chose it, to spread the load"
        : "an operator chose it with transfer-leader";
    }
    if (from.state === "leaving") return `${former} is leaving the cluster`;
    if (from.drained) return `${former} is being drained`;
    if (group.members[0] === to?.id) return "placement prefers it, to balance the leaders";
    return `${former} stopped responding or stepped down`;
  }

  private nodeNamed(name: string): FleetNode | undefined {
    return [...this.core.fleet.nodes.values()].find((node) => node.name === name);
  }

  /** A shard is named after its keyspace and its first hash. */
  private keyspaceOf(group: string): string | undefined {
    const name = group.slice(0, group.lastIndexOf("_"));
    return this.keyspaces.directory?.keyspaces.has(name) ? name : undefined;
  }
}

/** Reports the node's events, and returns a function that unsubscribes. */
export function followEvents(
  events: RaftKVEventEmitter,
  changes: () => ClusterChanges | undefined,
  onEvent: (event: EventReport) => void,
): () => void {
  const undo: (() => void)[] = [];
  const subscribe = <Name extends keyof RaftKVEvents>(kind: Name, format: EventFormatter<Name>) => {
    const listener = (...given: unknown[]) =>
      onEvent({ at: Date.now(), kind, ...format(...(given as RaftKVEvents[Name])) });
    events.on(kind as "warning", listener);
    undo.push(() => events.off(kind as "warning", listener));
  };
  const waiting = (pause: number) => `keys were unavailable for ${Math.round(pause)} ms`;
  subscribe("split", ({ from, to, pause }) => ({
    text: `${from} gave half of its range to ${to}; ${waiting(pause)}`,
    about: `split ${to}`,
  }));
  subscribe("merge", ({ from, to, pause }) => ({
    text: `${from} was merged into ${to}; ${waiting(pause)}`,
    about: `merge ${from}`,
  }));
  const onLeader = ({ group, node }: RaftKVEvents["leaderChange"][0]) => {
    for (const event of changes()?.ofLocalLeader(group, node) ?? []) onEvent(event);
  };
  events.on("leaderChange", onLeader);
  undo.push(() => events.off("leaderChange", onLeader));
  const plain = (text: string) => ({ text, about: text });
  subscribe("nodePurged", ({ node }) =>
    plain(`${shortName(node)} was declared lost and is being replaced`),
  );
  subscribe("replicaDivergence", ({ group, node }) =>
    plain(`the replica of ${group} on ${shortName(node)} differs`),
  );
  subscribe("warning", (warning) => {
    const text = redactedMessage(warning);
    return plain(text.startsWith(warning.code) ? text : `${warning.code}: ${text}`);
  });
  return () => {
    for (const each of undo) each();
  };
}
