/** The hash range bar of a keyspace. */
import { HASHES, type KeyspaceSummary } from "../types.ts";
import type { ColourScale } from "./colours.ts";
import { createElement, KeyedList, setAttribute, setClass, setText } from "./dom.ts";
import { compact, count, pluralize } from "./format.ts";
import type { Metric } from "./model.ts";
import type { Segment } from "./segments.ts";

/** Minimum segment widths, in pixels, for showing the name and the value. */
const NAME_WIDTH = 96;
const FIGURE_WIDTH = 34;
/** The minimum segment width for a trailing gap. */
const GAP_WIDTH = 6;

interface SegmentElements {
  readonly element: HTMLElement;
  readonly name: HTMLElement;
  readonly figure: HTMLElement;
}

/** Draws one segment per shard, as wide as its hash range. */
export class RangeBar {
  readonly element = createElement("div", { class: "band", attributes: { role: "img" } });
  private readonly segments = new KeyedList<Segment, SegmentElements>(this.element, () => draw());

  /** Draws the segments. `max` is the value with the strongest colour. */
  update(
    keyspace: KeyspaceSummary,
    segments: readonly Segment[],
    metric: Metric,
    max: number,
    heat: ColourScale,
  ): void {
    const text = `Hash range of ${keyspace.name}: ${summary(keyspace)}`;
    setAttribute(this.element, "aria-label", text);
    const width = this.element.clientWidth;
    this.segments.update(
      segments,
      ({ key }) => key,
      ({ element, name, figure }, segment) => {
        const part = (segment.end - segment.start) / HASHES;
        const heated = (segment.value ?? 0) / max;
        setClass(element, segment.moves ? "shard moves" : "shard");
        const { style } = element;
        style.left = `${(segment.start / HASHES) * 100}%`;
        style.width = part * width > GAP_WIDTH ? `calc(${part * 100}% - 2px)` : `${part * 100}%`;
        style.backgroundColor = heat.of(heated);
        style.color = heat.textColour(heated);
        setText(name, part * width >= NAME_WIDTH ? segment.name : "");
        setText(
          figure,
          part * width >= FIGURE_WIDTH ? figureOf(segment, metric, part * width) : "",
        );
        setAttribute(element, "title", segment.title);
      },
    );
  }
}

function draw(): SegmentElements {
  const name = createElement("b");
  const figure = createElement("span");
  return { element: createElement("div", { class: "shard" }, [name, figure]), name, figure };
}

function figureOf({ value }: Segment, metric: Metric, width: number): string {
  if (value === null) return "";
  if (width < NAME_WIDTH) return compact(value);
  return metric === "keys" ? pluralize(value, "key") : `load ${compact(value)}`;
}

function summary({ shards, count: all }: KeyspaceSummary): string {
  const moving = shards.filter(({ doing }) => doing !== null).length;
  const busy = moving === 0 ? "" : `, ${count(moving)} in a split or merge`;
  return `${pluralize(all, "shard")}${busy}. The table below lists them.`;
}
