/** The overview's list of keyspaces. */
import type { KeyspaceSummary, View } from "../types.ts";
import { totalOf } from "./cells.ts";
import { byId, makeScrollable, setClass, setText } from "./dom.ts";
import { compact, count, kindName, pluralize } from "./format.ts";
import type { Model } from "./model.ts";
import { keyspaceLink } from "./route.ts";
import { Sparkline } from "./sparkline.ts";
import { fillLink, Table } from "./table.ts";

/** Samples in a row's sparkline. */
const TREND_SAMPLES = 60;

interface Row extends KeyspaceSummary {
  /** The keyspace's load in the latest samples, oldest first. */
  readonly loads: readonly (number | null)[];
}

/** Shows one row per keyspace, with a link to its page. */
export class Keyspaces {
  private readonly filter = byId<HTMLInputElement>("keyspaces-filter");
  private readonly trends = new WeakMap<HTMLElement, Sparkline>();
  private readonly table = new Table<Row>("Keyspaces", [
    {
      title: "Keyspace",
      kind: "name",
      fill: (cell, { name }) => fillLink(cell, name, keyspaceLink(name)),
    },
    { title: "Type", kind: "secondary", text: ({ kind }) => kindName(kind) },
    {
      title: "Keys",
      kind: "number",
      fill: (cell, { name, keys }) =>
        fillLink(cell, keys === null ? "–" : count(keys), keyspaceLink(name, "keys")),
    },
    {
      title: "Shards",
      kind: "number",
      fill: (cell, { count: all, withoutLeader }) => {
        setText(
          cell,
          count(all) + (withoutLeader ? ` (${count(withoutLeader)} without a leader)` : ""),
        );
        setClass(cell, withoutLeader ? "number problem" : "number");
      },
    },
    { title: "Load", kind: "number", text: ({ loads }) => loadText(loads.at(-1) ?? null) },
    { title: "Last minute", kind: "trend", fill: (cell, { loads }) => this.fillTrend(cell, loads) },
  ]);

  constructor(changed: () => void) {
    const box = byId("keyspace-list");
    box.prepend(this.table.element);
    makeScrollable(box, "List of keyspaces");
    this.filter.addEventListener("input", changed);
  }

  update({ keyspaces, keyspaceCount }: View, { samples }: Model): void {
    const wanted = this.filter.value.trim().toLowerCase();
    const recent = samples.slice(-TREND_SAMPLES);
    const rows = keyspaces
      .filter(({ name, kind }) => `${name} ${kindName(kind)}`.toLowerCase().includes(wanted))
      .map((one) => ({ ...one, loads: recent.map((sample) => totalOf(sample, one.name, "load")) }));
    const all = count(keyspaceCount);
    const listed = rows.length === keyspaceCount ? all : `${count(rows.length)} of ${all}`;
    setText(byId("keyspaces-count"), keyspaceCount === 0 ? "" : listed);
    byId("no-keyspaces").hidden = keyspaces.length > 0;
    byId("no-match").hidden = keyspaces.length === 0 || rows.length > 0;
    this.table.element.hidden = rows.length === 0;
    this.table.update(rows, ({ name }) => name);
    const left = keyspaceCount - keyspaces.length;
    const more = byId("more-keyspaces");
    more.hidden = left === 0;
    setText(more, `${pluralize(left, "further keyspace")}: \`npx raft-kv keyspaces\` lists them.`);
  }

  private fillTrend(cell: HTMLElement, loads: Row["loads"]): void {
    let trend = this.trends.get(cell);
    if (trend === undefined) {
      trend = new Sparkline();
      this.trends.set(cell, trend);
      cell.append(trend.element);
    }
    trend.update(loads);
  }
}

function loadText(load: number | null): string {
  return load === null ? "–" : compact(load);
}
