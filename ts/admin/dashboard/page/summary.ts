/** The summary panel. */
import type { TransactionsView } from "../../types.ts";
import type { Latency, Rates, Sample, View } from "../types.ts";
import { forwardFill, keysOf } from "./cells.ts";
import { byId, createElement, makeScrollable, setText } from "./dom.ts";
import { age, clock, compact, count, duration, pluralize } from "./format.ts";
import type { Model } from "./model.ts";
import { Sparkline } from "./sparkline.ts";
import { Table } from "./table.ts";

interface Tile {
  readonly title: string;
  readonly unit: string;
  /** The number, without its unit. */
  value(view: View, samples: readonly Sample[]): string;
  detail(view: View): string;
  /** The sparkline's values; `null` leaves a gap. */
  series(samples: readonly Sample[]): (number | null)[];
}

const TILES: readonly Tile[] = [
  {
    title: "Commands",
    unit: "/ s",
    value: ({ sample }) => compact(sample.rates.commandsPerSecond),
    detail: ({ sample }) => `${count(sample.rates.inFlight)} in flight`,
    series: (samples) => samples.map(({ rates }) => rates.commandsPerSecond),
  },
  {
    title: "Queries",
    unit: "/ s",
    value: ({ sample }) => compact(sample.rates.queriesPerSecond),
    detail: () => "",
    series: (samples) => samples.map(({ rates }) => rates.queriesPerSecond),
  },
  latencyTile("Command latency", ({ command }) => command),
  latencyTile("Query latency", ({ query }) => query),
  {
    title: "Keys",
    unit: "",
    // Use the last known count, because a shard has none right after a split or merge.
    value: (_, samples) => compact(forwardFill(samples.map(keysOf)).at(-1) ?? 0),
    detail: ({ keyspaces }) => {
      const shards = keyspaces.reduce((sum, keyspace) => sum + keyspace.count, 0);
      return `in ${pluralize(shards, "shard")}`;
    },
    series: (samples) => forwardFill(samples.map(keysOf)),
  },
];

/** The interval between table rows. */
const ROW_SECONDS = 15;

/** Shows current rates, latencies and the key count, each with a sparkline. */
export class Summary {
  private readonly tiles = TILES.map((tile) => createTile(tile));
  private readonly details = byId<HTMLDetailsElement>("rates");
  private readonly table = rateTable();

  constructor() {
    byId("tiles").append(...this.tiles.map(({ element }) => element));
    const scroll = createElement("div", {}, [this.table.element]);
    makeScrollable(scroll, "Rates as a table");
    this.details.append(scroll);
  }

  update(view: View, { samples }: Model): void {
    for (const { tile, value, more, spark } of this.tiles) {
      setText(value, tile.value(view, samples));
      setText(more, tile.detail(view));
      spark.update(tile.series(samples));
    }
    byId("transactions").hidden = view.transactions === undefined;
    if (view.transactions) setText(byId("transactions"), transactionsText(view.transactions));
    if (!this.details.open) return;
    const rows = samples.filter(
      ({ at }, position) =>
        Math.floor(at / 1000 / ROW_SECONDS) !==
        Math.floor((samples[position - 1]?.at ?? 0) / 1000 / ROW_SECONDS),
    );
    this.table.update(rows.reverse(), ({ at }) => `${at}`);
  }
}

function transactionsText(totals: TransactionsView): string {
  const { commits, conflicts, retries, lockedKeys, oldestLockMs } = totals;
  const retried = `${count(retries)} ${retries === 1 ? "retry" : "retries"}`;
  const counts = `${pluralize(commits, "commit")}, ${pluralize(conflicts, "conflict")}, ${retried}`;
  const oldest = lockedKeys === 0 ? "" : `, the oldest for ${age(oldestLockMs)}`;
  return `Transactions of all members: ${counts} · ${pluralize(lockedKeys, "key")} locked${oldest}`;
}

function latencyTile(title: string, find: (rates: Rates) => Latency): Tile {
  const text = (seconds: number | null) => (seconds === null ? "–" : `≤ ${duration(seconds)}`);
  return {
    title,
    unit: "",
    value: ({ sample }) => text(find(sample.rates).median),
    detail: ({ sample }) => {
      const { p99 } = find(sample.rates);
      return p99 === null ? "no recent requests" : `p99 ${text(p99)}`;
    },
    series: (samples) => samples.map(({ rates }) => find(rates).p99),
  };
}

function createTile(tile: Tile) {
  const value = createElement("span");
  const more = createElement("dd", { class: "more" });
  const spark = new Sparkline();
  const line = [value, " ", createElement("span", { class: "unit", text: tile.unit })];
  const element = createElement("div", {}, [
    createElement("dt", { text: tile.title }),
    createElement("dd", { class: "value" }, line),
    more,
    createElement("dd", {}, [spark.element]),
  ]);
  return { tile, element, value, more, spark };
}

function rateTable(): Table<Sample> {
  const seconds = (value: number | null) => (value === null ? "–" : `≤ ${duration(value)}`);
  return new Table<Sample>("Rates and latencies over the last minutes, newest first", [
    { title: "Time", text: ({ at }) => clock(at) },
    {
      title: "Commands / s",
      kind: "number",
      text: ({ rates }) => compact(rates.commandsPerSecond),
    },
    { title: "Command p50", kind: "number", text: ({ rates }) => seconds(rates.command.median) },
    { title: "p99", kind: "number", text: ({ rates }) => seconds(rates.command.p99) },
    { title: "Queries / s", kind: "number", text: ({ rates }) => compact(rates.queriesPerSecond) },
    { title: "Query p50", kind: "number", text: ({ rates }) => seconds(rates.query.median) },
    { title: "p99", kind: "number", text: ({ rates }) => seconds(rates.query.p99) },
    { title: "In flight", kind: "number", text: ({ rates }) => count(rates.inFlight) },
  ]);
}
