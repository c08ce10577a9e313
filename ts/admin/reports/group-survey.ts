/** Finds groups without a leader. */

import { SURVEY_CALL_MS, SURVEY_CONFIRM_MS_MIN } from "../../base/limits.ts";
import { confirmTime } from "../../calls/read/reads.ts";
import type { LocalGroups } from "../../cluster/groups/local-groups.ts";
import type { NodeContext } from "../../cluster/node-context.ts";
import type { FleetGroup } from "../../cluster/placement/group.ts";
import { FLEET_GROUP } from "../../cluster/placement/state.ts";
import { membershipsOf } from "./members.ts";
import { leadershipCheck, type NodeReports } from "./reports.ts";

/** The RPC name. */
const CALL = "replicas";

/** The state of a member of a leaderless group. */
export type MemberState = "no leader" | "module not bound" | "no replica" | "unreachable";

/** A group without an established leader, and the state of each member. */
export type GroupWithoutLeader = readonly [
  group: string,
  members: readonly { readonly node: string; readonly state: MemberState }[],
];

/** The groups that a node leads, and the states of its other replicas. */
interface NodeReport {
  readonly leads: readonly number[];
  readonly others: readonly (readonly [group: number, state: MemberState])[];
}

/** Collects replica states from all nodes, and serves the same request for this node. */
export class GroupSurvey {
  private readonly core: NodeContext;
  private readonly groups: LocalGroups;
  /** The status reports of the admin API. */
  private readonly reports: NodeReports;

  constructor(core: NodeContext, groups: LocalGroups, reports: NodeReports) {
    this.core = core;
    this.groups = groups;
    this.reports = reports;
    core.calls.handle(CALL, () => this.report());
  }

  /** The groups that no node reports leading, system groups first. */
  async groupsWithoutLeader(): Promise<GroupWithoutLeader[]> {
    const groups = this.core.fleet.groups.values().filter(({ state }) => state === "active");
    const nodes = new Set(groups.flatMap(({ members, leaving }) => [...members, ...leaving]));
    const replies = await this.ask(nodes);
    const led = new Set([...replies.values()].flatMap((one) => one?.leads ?? []));
    // A shard that moves has two records.
    const leaderless = [...Map.groupBy(groups, ({ name }) => name).values()].flatMap(
      (named) => named.find(({ id }) => !led.has(id)) ?? [],
    );
    leaderless.sort((a, b) => Number(b.system) - Number(a.system));
    return this.describe(leaderless, replies);
  }

  private async describe(
    groups: readonly FleetGroup[],
    replies: ReadonlyMap<number, NodeReport | undefined>,
  ): Promise<GroupWithoutLeader[]> {
    const { core } = this;
    const states = new Map<number, ReadonlyMap<number, MemberState>>();
    for (const [node, reply] of replies) {
      if (reply !== undefined) states.set(node, new Map(reply.others));
    }
    const stateOf = (node: number, group: number): MemberState => {
      const known = states.get(node);
      return known === undefined ? "unreachable" : (known.get(group) ?? "no replica");
    };
    const memberships = await membershipsOf(this.reports, groups, states.keys());
    return groups.map(({ id, name }) => {
      const voters = memberships.get(id)?.voters ?? [];
      return [name, voters.map((node) => ({ node: core.nameOf(node), state: stateOf(node, id) }))];
    });
  }

  private async ask(nodes: ReadonlySet<number>): Promise<Map<number, NodeReport | undefined>> {
    const reports = new Map<number, NodeReport | undefined>();
    const time =
      SURVEY_CALL_MS - SURVEY_CONFIRM_MS_MIN + confirmTime(this.core.settings.electionTimeout);
    const one = async (node: number) => {
      const report =
        node === this.core.nodeId
          ? await this.report()
          : await this.core.calls.call(node, { type: CALL }, time).catch(() => undefined);
      reports.set(node, report as NodeReport | undefined);
    };
    await Promise.all([...nodes].map(one));
    return reports;
  }

  private async report(): Promise<NodeReport> {
    const { host, settings } = this.core;
    const leads: number[] = [];
    const others: [number, MemberState][] = [];
    const confirms = leadershipCheck(settings.electionTimeout);
    const one = async (id: number) => {
      const replica = host.replica(id);
      if (replica === undefined) {
        others.push([id, id === FLEET_GROUP ? "no replica" : "module not bound"]);
      } else if (await confirms(replica)) leads.push(id);
      else others.push([id, "no leader"]);
    };
    await Promise.all([FLEET_GROUP, ...this.groups.storedGroups()].map(one));
    return { leads, others };
  }
}
