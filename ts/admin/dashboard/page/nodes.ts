/** The nodes panel. */
import type { NodeSummary, View } from "../types.ts";
import { byId, createElement, KeyedList, makeScrollable, setText } from "./dom.ts";
import { compact, count, percent, pluralize, shortName } from "./format.ts";
import { fillState } from "./table.ts";

/** The level at which each state of a node is shown. */
export const NODE_LEVELS: Readonly<Record<NodeSummary["health"], string>> = {
  active: "good",
  leaving: "warn",
  probation: "good",
  draining: "warn",
  drained: "warn",
  unreachable: "bad",
  purged: "bad",
  unknown: "",
};

interface Zone {
  readonly name: string;
  readonly nodes: readonly NodeSummary[];
}

/** Lists the nodes by zone. */
export class Nodes {
  private readonly zones = new KeyedList<Zone, ZonePart>(
    byId("zones"),
    ({ name }) => new ZonePart(name),
  );

  constructor() {
    makeScrollable(byId("nodes-box"), "List of nodes");
  }

  update(view: View): void {
    const { nodes } = view;
    const zones = new Map<string, NodeSummary[]>();
    for (const node of nodes) zones.set(node.zone, [...(zones.get(node.zone) ?? []), node]);
    setText(byId("nodes-count"), `${count(nodes.length)} in ${pluralize(zones.size, "zone")}`);
    this.zones.update(
      [...zones].map(([name, inZone]) => ({ name, nodes: inZone })),
      ({ name }) => name,
      (zone, { nodes: inZone }) => zone.update(inZone, view),
    );
  }
}

class ZonePart {
  readonly element: HTMLElement;
  private readonly nodes: KeyedList<NodeSummary, NodePart>;

  constructor(name: string) {
    const list = createElement("ul");
    this.element = createElement("div", { class: "zone" }, [
      createElement("h3", { text: name }),
      list,
    ]);
    this.nodes = new KeyedList(list, () => new NodePart());
  }

  update(nodes: readonly NodeSummary[], view: View): void {
    this.nodes.update(
      nodes,
      ({ name }) => name,
      (one, node) => one.update(node, view),
    );
  }
}

class NodePart {
  readonly element: HTMLElement;
  private readonly name = createElement("span", { class: "mono" });
  private readonly host = createElement("span", { class: "host" });
  private readonly own = createElement("span", { class: "tag", text: "this page" });
  private readonly health = createElement("span", { class: "health" });
  private readonly where = createElement("span", { class: "where mono" });
  private readonly groups = createElement("span", { class: "share" });
  private readonly storage = createElement("span", { class: "storage" });

  constructor() {
    this.element = createElement("li", { class: "node" }, [
      createElement("span", { class: "name" }, [this.host, this.name, this.own]),
      this.health,
      this.where,
      this.groups,
      this.storage,
    ]);
  }

  update({ name, host, address, health, voters, leads }: NodeSummary, view: View): void {
    const isOwn = name === view.node;
    setText(this.name, shortName(name));
    setText(this.host, host ?? "");
    this.own.hidden = !isOwn;
    fillState(this.health, health, NODE_LEVELS[health]);
    setText(this.where, address ?? "no peer address");
    const led = view.isStale ? "" : `, leads ${count(leads)}`;
    setText(this.groups, pluralize(voters, "group") + led);
    this.storage.hidden = !isOwn || view.isStale === true;
    if (isOwn) setText(this.storage, storageOf(view));
  }
}

function storageOf({ storage }: View): string {
  const hits = storage.hits === null ? "" : `, cache hits ${percent(storage.hits)}`;
  return `memory ${compact(storage.memory)}B, disk ${compact(storage.disk)}B${hits}`;
}
