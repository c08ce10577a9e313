/** A standalone fleet state machine with test helpers. */
import type {
  FleetCommand,
  FleetReplies,
  JoiningNode,
  PreferLeader,
} from "../../../../ts/cluster/placement/commands.ts";
import type { FleetGroup } from "../../../../ts/cluster/placement/group.ts";
import { FLEET_NAME, type FleetState, groupById } from "../../../../ts/cluster/placement/state.ts";
import { fleetModule } from "../../../../ts/cluster/placement/state-machine.ts";
import { nextTargets } from "../../../../ts/cluster/placement/targets.ts";

export class Fleet {
  state: FleetState = fleetModule.init();

  send<C extends FleetCommand>(command: C): FleetReplies[C["type"]] {
    const [reply, next] = fleetModule.command(this.state, command);
    this.state = next;
    return reply as FleetReplies[C["type"]];
  }

  /** A fleet with these nodes, founded by the first. */
  static of(...nodes: (number | [id: number, zone: string])[]): Fleet {
    const fleet = new Fleet();
    const [first] = nodes.flat();
    fleet.send({ type: "foundCluster", clusterId: "c", founder: first as number });
    for (const node of nodes) {
      if (typeof node === "number") fleet.join(node);
      else fleet.join(node[0], ["m"], 1, node[1]);
    }
    return fleet;
  }

  join(
    id: number,
    modules: string[] = ["m"],
    incarnation = 1,
    zone = "z",
    extra: Partial<JoiningNode> = {},
  ) {
    const node = {
      ...{ id, name: `n${id}`, zone, address: `a${id}`, version: "0", incarnation, modules },
      ...extra,
    };
    return this.send({ type: "joinNode", node, now: incarnation });
  }

  add(name: string, token: string, replicas = 3, system = false) {
    const command = { type: "addGroup", name, replicas, module: "m", settings: {}, token } as const;
    return this.send(system ? { ...command, system } : command);
  }

  /** Adds shards of one keyspace. */
  addShards(count: number): void {
    const shard = { replicas: 3, module: "m", settings: { keyspace: "k" } };
    for (let at = 0; at < count; at++)
      this.send({ type: "addGroup", name: `k_${at}`, token: `k${at}`, ...shard });
  }

  private get shards(): FleetGroup[] {
    return this.state.groups.values().filter(({ settings }) => settings.keyspace !== undefined);
  }

  /** Makes one node the preferred leader of all shards. */
  preferLeaderOfAll(node: number, why: Pick<PreferLeader, "spreads"> = {}): void {
    for (const { name } of this.shards) this.send({ type: "preferLeader", name, node, ...why });
  }

  /** The number of shards that prefer each node as leader. */
  leads(): number[] {
    return [...this.state.nodes.keys()].map(
      (node) => this.shards.filter(({ members }) => members[0] === node).length,
    );
  }

  group(name: string): FleetGroup {
    const group = this.state.groups.get(name);
    if (group === undefined) throw new Error(`no group ${name}`);
    return group;
  }

  get own(): FleetGroup {
    return this.group(FLEET_NAME);
  }

  /** Confirms a group's target, as its leader would. */
  confirm(id: number): void {
    const group = groupById(this.state, id);
    if (group === undefined) return;
    const { version, members } = group;
    this.send({ type: "confirmMembers", group: id, version, members });
  }

  confirmAll(): void {
    for (const { id } of this.state.groups.raftGroups()) this.confirm(id);
  }

  /** Balances and confirms until convergence. Returns the number of rounds. */
  settle(limit = 4, rounds = 1_000, between: () => void = () => undefined): number {
    this.confirmAll();
    for (let round = 0; round < rounds; round++) {
      if (nextTargets(this.state, 1).length === 0) return round;
      this.send({ type: "balance", limit });
      between();
      this.confirmAll();
    }
    throw new Error(`balancing did not end in ${rounds} rounds`);
  }
}
