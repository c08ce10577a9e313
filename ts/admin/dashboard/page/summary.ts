/** The summary tiles. */
import type { TransactionsView } from "../../types.ts";
import type { Latency, Rates, Sample, View } from "../types.ts";
import { forwardFill, keysOf } from "./cells.ts";
import { byId, createElement, makeScrollable, setText } from "./dom.ts";
import { age, clock, compact, count, duration, percent, pluralize } from "./format.ts";
import type { Model } from "./model.ts";
import { isUnknown } from "./stale.ts";
import { type Column, Table } from "./table.ts";
import { Tile, type TileContent } from "./tile.ts";

interface Figure {
  readonly title: string;
  readonly unit?: string;
  content(view: View, samples: readonly Sample[]): TileContent;
}

type RateName = Extract<keyof Rates, `${string}PerSecond`>;

const FIGURES: readonly Figure[] = [
  rateFigure("Commands", "commandsPerSecond", ({ inFlight }) => `${count(inFlight)} in flight`),
  rateFigure("Queries", "queriesPerSecond", ({ localReadsPerSecond: local, queriesPerSecond }) =>
    local ? `${percent(local / queriesPerSecond)} local` : "",
  ),
  rateFigure("Transactions", "transactionsPerSecond", ({ transaction }) =>
    transaction?.p99 ? `p99 ${bound(transaction.p99)}` : "",
  ),
  rateFigure("Failures", "failuresPerSecond", ({ failureCode = "" }) => failureCode),
  latencyFigure("Command latency", ({ command }) => command),
  latencyFigure("Query latency", ({ query }) => query),
  {
    title: "Keys",
    content(view, samples) {
      const { keyspaces } = view;
      // Use the last known count, because a shard has none right after a split or merge.
      const isDown = keyspaces.some((keyspace) => isUnknown(keyspace, view));
      const series = isDown ? samples.map(keysOf) : forwardFill(samples.map(keysOf));
      const keys = series.at(-1) ?? null;
      const shards = keyspaces.reduce((sum, keyspace) => sum + keyspace.count, 0);
      return {
        value: keys === null ? "–" : compact(keys),
        detail: `in ${pluralize(shards, "shard")}`,
        series,
      };
    },
  },
];

/** The interval between table rows. */
const ROW_SECONDS = 15;

/** Shows the cluster's rates, latencies and key count, each with a sparkline. */
export class Summary {
  private readonly tiles = FIGURES.map(
    (figure) => [figure, new Tile(figure.title, figure.unit)] as const,
  );
  private readonly details = byId<HTMLDetailsElement>("rates");
  private readonly table = rateTable();

  constructor() {
    byId("tiles").append(...this.tiles.map(([, { element }]) => element));
    const scroll = createElement("div", {}, [this.table.element]);
    makeScrollable(scroll, "Rates as a table");
    this.details.append(scroll);
  }

  update(view: View, { samples }: Model): void {
    for (const [figure, tile] of this.tiles) tile.update(figure.content(view, samples));
    byId("transactions").hidden = view.transactions === undefined;
    if (view.transactions) setText(byId("transactions"), transactionsText(view.transactions));
    if (!this.details.open) return;
    const period = (sample?: Sample) => Math.floor((sample?.at ?? 0) / 1000 / ROW_SECONDS);
    const rows = samples
      .filter(({ rates }) => !rates.isPartial)
      .filter((sample, position, all) => period(sample) !== period(all[position - 1]));
    this.table.update(rows.reverse(), ({ at }) => `${at}`);
  }
}

function transactionsText(totals: TransactionsView): string {
  const { commits, conflicts, retries, lockedKeys, oldestLockMs } = totals;
  const retried = `${count(retries)} ${retries === 1 ? "retry" : "retries"}`;
  const counts = `${pluralize(commits, "commit")}, ${pluralize(conflicts, "conflict")}, ${retried}`;
  const oldest = lockedKeys === 0 ? "" : `, the oldest for ${age(oldestLockMs)}`;
  return `Transactions so far: ${counts} · ${pluralize(lockedKeys, "key")} locked${oldest}`;
}

function rateFigure(title: string, name: RateName, detail: (rates: Rates) => string): Figure {
  const rateOf = ({ rates }: Sample) => (rates.isPartial ? null : (rates[name] ?? null));
  return {
    title,
    unit: "/ s",
    content({ sample }, samples) {
      const [rate, series] = [rateOf(sample), samples.map(rateOf)];
      if (rate === null) return { value: "–", series };
      const isProblem = name === "failuresPerSecond" && rate > 0;
      return { value: compact(rate), detail: detail(sample.rates), series, isProblem };
    },
  };
}

function latencyFigure(title: string, find: (rates: Rates) => Latency): Figure {
  return {
    title,
    content({ sample }, samples) {
      const series = samples.map(({ rates }) => (rates.isPartial ? null : find(rates).p99));
      if (sample.rates.isPartial) return { value: "–", series };
      const { median, p99 } = find(sample.rates);
      const detail = p99 === null ? "no recent requests" : `p99 ${bound(p99)}`;
      return { value: bound(median), detail, series };
    },
  };
}

function bound(seconds: number | null): string {
  return seconds === null ? "–" : `≤ ${duration(seconds)}`;
}

function rateTable(): Table<Sample> {
  const rate = (title: string, name: RateName): Column<Sample> => ({
    title,
    kind: "number",
    text: ({ rates: { [name]: value } }) => compact(value),
  });
  return new Table<Sample>("Rates and latencies over the last minutes, newest first", [
    { title: "Time", text: ({ at }) => clock(at) },
    rate("Commands / s", "commandsPerSecond"),
    { title: "Command p50", kind: "number", text: ({ rates }) => bound(rates.command.median) },
    { title: "p99", kind: "number", text: ({ rates }) => bound(rates.command.p99) },
    rate("Queries / s", "queriesPerSecond"),
    { title: "Query p50", kind: "number", text: ({ rates }) => bound(rates.query.median) },
    { title: "p99", kind: "number", text: ({ rates }) => bound(rates.query.p99) },
    rate("Transactions / s", "transactionsPerSecond"),
    rate("Failures / s", "failuresPerSecond"),
    { title: "In flight", kind: "number", text: ({ rates }) => count(rates.inFlight) },
  ]);
}
