/** The charts of the shards of one keyspace. */
import type { KeyspaceSummary, ShardSummary, View } from "../types.ts";
import { maxValue } from "./cells.ts";
import { ColourScale } from "./colours.ts";
import {
  createElement,
  createSvg,
  makeScrollable,
  setAttribute,
  setClass,
  setText,
} from "./dom.ts";
import {
  ago,
  bytes,
  clock,
  compact,
  count,
  per,
  percent,
  pluralize,
  share,
  shortName,
  withHosts,
} from "./format.ts";
import { HeatMap } from "./heat-map.ts";
import type { Model } from "./model.ts";
import { RangeBar } from "./range-bar.ts";
import { segmentsOf } from "./segments.ts";
import { hasOneShard } from "./single-shard.ts";
import { type Slice, slicesOf } from "./slices.ts";
import { spanOf } from "./span.ts";
import { type Column, fillState, Table } from "./table.ts";

const DIAMOND = "M6 1 11 6 6 11 1 6Z";
/** A sample lasts until the next one, so the newest needs a row of this duration. */
const SAMPLE_MS = 1_000;
/** The shard table starts expanded up to this size. */
const OPEN_SHARDS_MAX = 16;

interface ShardRow extends ShardSummary {
  readonly state: readonly [text: string, level: string];
}

/** Shows a keyspace's range bar and heat map, each with an equivalent table. */
export class ShardCharts {
  private readonly keyspace: string;
  private readonly hasSizeLimit: boolean;
  readonly element: HTMLElement;
  private readonly pictures: HTMLElement;
  private readonly rangeBar = new RangeBar();
  private readonly hoverText = createElement("span", { class: "pointed" });
  private readonly heatMap: HeatMap;
  private readonly times = createElement("div", {
    class: "times",
    attributes: { "aria-hidden": "true" },
  });
  private readonly ramp = createElement("span", { class: "ramp" });
  private readonly maxLabel = createElement("span");
  private readonly shards;
  private readonly slices: Table<Slice>;
  private readonly more = createElement("p", { class: "caption" });
  private readonly past: HTMLDetailsElement;
  private shownSpan = 0;

  constructor(keyspace: KeyspaceSummary) {
    const { name, count: shards } = keyspace;
    this.keyspace = name;
    this.hasSizeLimit = hasSizeLimit(keyspace);
    this.heatMap = new HeatMap((text) => setText(this.hoverText, text));
    this.shards = shardTable(name, this.hasSizeLimit);
    this.slices = sliceTable(name);
    this.ramp.append(...Array.from({ length: 6 }, (_, at) => swatch(at)));
    const table = collapsible("Shards as a table", this.shards.element);
    table.open = shards <= OPEN_SHARDS_MAX;
    table.append(this.more);
    this.past = collapsible("Recent history as a table", this.slices.element);
    const picture = [this.rangeBar.element, this.heatMap.element, this.times];
    this.pictures = createElement("div", {}, [
      createElement("div", { class: "picture" }, picture),
      axis(),
      this.legend(),
    ]);
    this.element = createElement("div", { class: "charts" }, [this.pictures, table, this.past]);
  }

  /** Whether these charts can be updated for a keyspace. */
  fits(keyspace: KeyspaceSummary): boolean {
    return keyspace.name === this.keyspace && hasSizeLimit(keyspace) === this.hasSizeLimit;
  }

  update(keyspace: KeyspaceSummary, view: View, model: Model): void {
    const { name, count: all } = keyspace;
    const marks = view.marks.filter((mark) => mark.keyspace === name);
    const isSingle = hasOneShard(keyspace, view);
    this.pictures.hidden = isSingle;
    if (!isSingle) this.draw(keyspace, view, model, marks);
    const shards = keyspace.shards.map((shard) => ({
      ...shard,
      state: stateOf(shard, view),
      leader: shard.leader && withHosts(shortName(shard.leader), view),
    }));
    this.shards.update(shards, (shard) => shard.name);
    const left = all - keyspace.shards.length;
    setText(this.more, left > 0 ? `${pluralize(left, "more shard")} not shown.` : "");
    if (this.past.open)
      this.slices.update(slicesOf(model.samples, marks, name), ({ from }) => `${from}`);
  }

  private draw(keyspace: KeyspaceSummary, view: View, model: Model, marks: View["marks"]): void {
    const { name } = keyspace;
    const { metric, samples } = model;
    const interval = per(view.loadInterval);
    const past = (view.at - (samples[0]?.at ?? view.at)) / 1000;
    const span = spanOf(past);
    this.showTimes(span.labels, span.seconds);
    const recent = samples.filter(({ at }) => at >= view.at - span.seconds * 1000);
    const most = maxValue(recent, name, metric);
    const heat = new ColourScale(this.ramp.children);
    this.rangeBar.update(keyspace, segmentsOf(keyspace, view.sample, metric), metric, most, heat);
    const { backgroundColor, color } = getComputedStyle(this.element);
    this.heatMap.update({
      keyspace: name,
      samples: recent,
      marks,
      now: view.at + SAMPLE_MS,
      seconds: span.seconds,
      metric,
      most,
      heat,
      ground: backgroundColor,
      ink: color,
    });
    setText(
      this.maxLabel,
      metric === "keys" ? pluralize(most, "key") : `load ${compact(most)} ${interval}`,
    );
  }

  private legend(): HTMLElement {
    const entry = (text: string, filled: boolean) =>
      createElement("span", {}, [
        createSvg(
          "svg",
          { viewBox: "0 0 12 12", class: filled ? "filled" : "", "aria-hidden": "true" },
          [createSvg("path", { d: DIAMOND })],
        ),
        text,
      ]);
    const scale = createElement("span", {}, ["0", this.ramp, this.maxLabel]);
    const marks = [entry("split", true), entry("merge", false)];
    return createElement("div", { class: "legend" }, [scale, ...marks, this.hoverText]);
  }

  private showTimes(labels: readonly number[], seconds: number): void {
    if (this.shownSpan === seconds) return;
    this.shownSpan = seconds;
    const spans = labels.map((at) => {
      const element = createElement("span", { text: ago(at) });
      element.style.top = `${(at / seconds) * 100}%`;
      return element;
    });
    this.times.replaceChildren(...spans);
  }
}

/** Only then does the size that the module reports matter. */
function hasSizeLimit({ policy }: KeyspaceSummary): boolean {
  return policy !== "automatic" && Boolean(policy.maxSizePerShard);
}

function stateOf({ leader, doing }: ShardSummary, { isStale }: View): ShardRow["state"] {
  if (isStale) return ["unknown", ""];
  if (leader === null) return [doing === null ? "no leader" : `no leader, ${doing}`, "bad"];
  return doing === null ? ["serving", "good"] : [doing, "warn"];
}

function figure(value: number | null, text: (value: number) => string): string {
  return value === null ? "–" : text(value);
}

function swatch(at: number): HTMLElement {
  const element = createElement("i");
  element.style.backgroundColor = `var(--heat-${at})`;
  return element;
}

/** The hash axis. Hidden from screen readers, which use the tables. */
function axis(): HTMLElement {
  const texts = ["0", "¼", "½", "¾", "2²⁷"];
  const element = createElement("div", { class: "axis", attributes: { "aria-hidden": "true" } });
  for (const [at, text] of texts.entries()) {
    const mark = createElement("span", { text });
    mark.style.left = `${(at / (texts.length - 1)) * 100}%`;
    element.append(mark);
  }
  return element;
}

function collapsible(title: string, table: HTMLElement): HTMLDetailsElement {
  const scroll = createElement("div", {}, [table]);
  makeScrollable(scroll, title);
  return createElement("details", {}, [createElement("summary", { text: title }), scroll]);
}

function sliceTable(keyspace: string): Table<Slice> {
  return new Table<Slice>(`Load of ${keyspace} over the last minutes, newest first`, [
    { title: "Time", text: ({ from, to }) => `${clock(from)} – ${clock(to)}` },
    { title: "Shards", kind: "number", text: ({ shards }) => count(shards) },
    { title: "Keys", kind: "number", text: ({ keys }) => figure(keys, count) },
    { title: "Load", kind: "number", text: ({ load }) => figure(load, compact) },
    { title: "Splits", kind: "number", text: ({ splits }) => count(splits) },
    { title: "Merges", kind: "number", text: ({ merges }) => count(merges) },
    { title: "Hottest range", text: ({ hottest }) => hottest },
  ]);
}

/** The table of a keyspace's shards: a superset of the range bar's information. */
function shardTable(keyspace: string, showsReportedSize: boolean): Table<ShardRow> {
  const reportedSize: Column<ShardRow> = {
    title: "Module's size",
    kind: "number",
    text: ({ size }) => figure(size, compact),
  };
  return new Table<ShardRow>(`Shards of ${keyspace}`, [
    { title: "Shard", kind: "mono", text: ({ name }) => name },
    { title: "Range", kind: "number", text: ({ start, end }) => share(start, end) },
    { title: "Keys", kind: "number", text: ({ keys }) => figure(keys, count) },
    { title: "Size", kind: "number", text: (shard) => figure(shard.bytes ?? null, bytes) },
    ...(showsReportedSize ? [reportedSize] : []),
    { title: "Load", kind: "number", text: ({ load }) => figure(load, compact) },
    { title: "Filled", kind: "gauge", fill: fillMeter },
    { title: "State", fill: (cell, { state }) => fillState(cell, ...state) },
    {
      title: "Leader",
      kind: "mono",
      text: ({ leader }) => leader ?? "–",
    },
    { title: "Shared group", kind: "mono", text: ({ sharedGroup }) => sharedGroup ?? "–" },
  ]);
}

function fillMeter(cell: HTMLElement, { filled, stored }: ShardSummary): void {
  if (cell.firstElementChild === null) {
    const meter = createElement("span", { attributes: { "aria-hidden": "true" } }, [
      createElement("i"),
    ]);
    cell.append(createElement("span", { class: "bar-cell" }, [meter, createElement("span")]));
  }
  const [meter, text] = cell.querySelectorAll<HTMLElement>(".bar-cell > span");
  const bar = meter?.querySelector("i");
  if (meter === undefined || text === undefined || bar == null) return;
  setClass(meter, (filled ?? 0) > 1 ? "meter over" : "meter");
  bar.style.width = `${Math.min(1, filled ?? 0) * 100}%`;
  setText(
    text,
    stored ? `${bytes(stored.bytes)} of ${bytes(stored.bytesMax)}` : figure(filled, percent),
  );
  setAttribute(cell, "title", "usage relative to the split threshold");
}
