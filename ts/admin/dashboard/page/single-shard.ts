/** The view of a keyspace with one shard, whose hash range would be one block of colour. */
import type { KeyspaceSummary, NodeSummary, ShardSummary, View } from "../types.ts";
import { totalOf } from "./cells.ts";
import { byId, makeScrollable } from "./dom.ts";
import { age, compact, per, shortName } from "./format.ts";
import type { Metric, Model } from "./model.ts";
import { NODE_LEVELS } from "./nodes.ts";
import { isUnknown } from "./stale.ts";
import { fillState, Table } from "./table.ts";
import { Tile } from "./tile.ts";

interface Replica extends NodeSummary {
  readonly role: string;
}

/** Whether a keyspace has had one shard for as long as the history reaches. */
export function hasOneShard({ name, count }: KeyspaceSummary, { marks }: View): boolean {
  return count === 1 && !marks.some(({ keyspace }) => keyspace === name);
}

/** Shows the keyspace's load and keys over time, and the nodes that hold it. */
export class SingleShard {
  private readonly load = new Tile("Load");
  private readonly keys = new Tile("Keys");
  private readonly replicas = new Table<Replica>("Replicas", [
    { title: "Replica", kind: "mono", text: ({ name }) => shortName(name) },
    { title: "Host", kind: "mono", text: ({ host }) => host ?? "–" },
    { title: "Zone", text: ({ zone }) => zone },
    { title: "Role", text: ({ role }) => role },
    { title: "State", fill: (cell, { health }) => fillState(cell, health, NODE_LEVELS[health]) },
  ]);

  constructor() {
    byId("single-tiles").append(this.load.element, this.keys.element);
    byId("replicas").append(this.replicas.element);
    makeScrollable(byId("replicas"), "List of replicas");
  }

  update(keyspace: KeyspaceSummary, view: View, { samples }: Model): void {
    const { name, shards } = keyspace;
    const seriesOf = (metric: Metric) => samples.map((one) => totalOf(one, name, metric));
    const known = (series: readonly (number | null)[]) => series.filter((one) => one !== null);
    const text = (value: number | null = null) => (value === null ? "–" : compact(value));
    const period = `in the last ${age(Math.max(1000, view.at - (samples[0]?.at ?? view.at)))}`;
    const [load, keys] = [seriesOf("load"), seriesOf("keys")];
    const isDown = isUnknown(keyspace, view);
    const peak = Math.max(0, ...known(load));
    this.load.update({
      value: text(isDown ? null : load.at(-1)),
      detail: `${per(view.loadInterval)}, at most ${compact(peak)} ${period}`,
      series: load,
    });
    const growth = (known(keys).at(-1) ?? 0) - (known(keys)[0] ?? 0);
    const change = `${compact(Math.abs(growth))} ${growth < 0 ? "fewer" : "more"}`;
    this.keys.update({
      value: text(isDown ? null : keys.at(-1)),
      detail: `${growth === 0 ? "no change" : change} ${period}`,
      series: keys,
    });
    const replicas = replicasOf(shards[0], view);
    byId("replicas").hidden = replicas.length === 0;
    this.replicas.update(replicas, (replica) => replica.name);
  }
}

/** Empty if the shard is beyond the limit of listed groups. */
function replicasOf(shard: ShardSummary | undefined, { groups, nodes }: View): Replica[] {
  const group =
    groups.find(({ name }) => name === shard?.name) ??
    groups.find(({ name }) => name === shard?.sharedGroup);
  if (group === undefined) return [];
  const roleOf = (node: string) => {
    if (group.state === "unknown") return group.members.includes(node) ? "unknown" : undefined;
    if (node === group.leader) return "leader";
    if (group.joining.includes(node)) return "joining";
    if (group.leaving.includes(node)) return "leaving";
    if (!group.members.includes(node)) return undefined;
    return group.leader === null ? "voter" : "follower";
  };
  return nodes.flatMap((node) => {
    const role = roleOf(node.name);
    return role === undefined ? [] : [{ ...node, role }];
  });
}
