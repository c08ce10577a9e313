/** The heat map of a keyspace. */
import { type BoundaryChange, HASHES, type Sample } from "../types.ts";
import { type Cell, cellsOf } from "./cells.ts";
import type { ColourScale } from "./colours.ts";
import { createElement, setAttribute } from "./dom.ts";
import { clock, compact, pluralize, share } from "./format.ts";
import type { Metric } from "./model.ts";

/** Samples further apart than this are drawn with a gap. */
const GAP_MS = 4_000;
const MARK_RADIUS = 4.5;

/** The heat map's input. */
export interface HeatMapData {
  readonly keyspace: string;
  readonly samples: readonly Sample[];
  readonly marks: readonly BoundaryChange[];
  /** The time at the top edge, as Unix time in milliseconds. */
  readonly now: number;
  readonly seconds: number;
  readonly metric: Metric;
  readonly most: number;
  readonly heat: ColourScale;
  /** The colours of boundaries and of split and merge markers. */
  readonly ground: string;
  readonly ink: string;
}

/**
 * Plots hashes from left to right and time downwards from now. A shard boundary is a vertical line
 * that starts at a split and ends at a merge.
 */
export class HeatMap {
  readonly element = createElement("canvas", { class: "waterfall", attributes: { role: "img" } });
  private data: HeatMapData | undefined;

  constructor(onHover: (text: string) => void) {
    this.element.addEventListener("pointermove", (event) => onHover(this.at(event)));
    this.element.addEventListener("pointerleave", () => onHover(""));
  }

  /** Redraws the canvas. */
  update(data: HeatMapData): void {
    this.data = data;
    const { keyspace, marks, seconds } = data;
    const counted = (kind: BoundaryChange["kind"]) =>
      marks.filter((mark) => mark.kind === kind).length;
    const what = `Load of ${keyspace} over the last ${seconds} seconds`;
    const text = `${what}: ${pluralize(counted("split"), "split")}, ${pluralize(counted("merge"), "merge")}.`;
    setAttribute(this.element, "aria-label", `${text} A table of it is below.`);
    const { element } = this;
    const scale = devicePixelRatio;
    const [width, height] = [element.clientWidth, element.clientHeight];
    if (width === 0) return;
    if (element.width !== Math.round(width * scale)) element.width = Math.round(width * scale);
    if (element.height !== Math.round(height * scale)) element.height = Math.round(height * scale);
    const context = element.getContext("2d");
    if (context === null) return;
    context.setTransform(scale, 0, 0, scale, 0, 0);
    context.clearRect(0, 0, width, height);
    drawCells(context, data, width, height);
    drawMarks(context, data, width, height);
  }

  /** Describes the cell under the pointer. */
  private at({ offsetX, offsetY }: PointerEvent): string {
    const { data, element } = this;
    if (data === undefined) return "";
    const at = data.now - (offsetY / element.clientHeight) * data.seconds * 1000;
    const hash = (offsetX / element.clientWidth) * HASHES;
    const sample = data.samples.findLast((one) => one.at <= at);
    if (sample === undefined || at - sample.at > GAP_MS) return "";
    const cell = cellsOf(sample, data.keyspace).find(({ end }) => hash < end);
    return cell === undefined ? "" : `${clock(sample.at)}  ${describeCell(cell)}`;
  }
}

function describeCell({ start, end, load, keys }: Cell): string {
  const range = `from ${start}, ${share(start, end)} of the range`;
  if (load === null || keys === null) return `${range}: not counted yet`;
  return `${range}: load ${compact(load)}, ${pluralize(keys, "key")}`;
}

type Canvas = CanvasRenderingContext2D;

function drawCells(canvas: Canvas, data: HeatMapData, width: number, height: number): void {
  const { samples, keyspace, metric, most, heat, ground } = data;
  const y = (at: number) => ((data.now - at) / 1000 / data.seconds) * height;
  for (const [position, sample] of samples.entries()) {
    const next = samples[position + 1]?.at ?? data.now;
    const until = next - sample.at > GAP_MS ? sample.at + 1000 : next;
    const top = Math.max(0, y(until));
    const bottom = Math.min(height, y(sample.at));
    if (bottom <= top) continue;
    for (const cell of cellsOf(sample, keyspace)) {
      const left = (cell.start / HASHES) * width;
      const right = (cell.end / HASHES) * width;
      const value = cell[metric];
      if (value !== null) {
        canvas.fillStyle = heat.of(value / most);
        // Overlap slightly, so that rounding leaves no hairlines.
        canvas.fillRect(left, top, right - left, bottom - top + 0.5);
      }
      if (cell.start === 0) continue;
      canvas.fillStyle = ground;
      canvas.fillRect(left - 1, top, 2, bottom - top + 0.5);
    }
  }
}

function drawMarks(canvas: Canvas, data: HeatMapData, width: number, height: number): void {
  for (const { at, kind, hash, keyspace } of data.marks) {
    const y = ((data.now - at) / 1000 / data.seconds) * height;
    if (keyspace !== data.keyspace || y > height) continue;
    const x = (hash / HASHES) * width;
    // Keep a new marker fully inside the canvas.
    const inside = Math.max(y, MARK_RADIUS + 1);
    canvas.beginPath();
    canvas.moveTo(x, inside - MARK_RADIUS);
    canvas.lineTo(x + MARK_RADIUS, inside);
    canvas.lineTo(x, inside + MARK_RADIUS);
    canvas.lineTo(x - MARK_RADIUS, inside);
    canvas.closePath();
    // Outline in the background colour, for contrast with any cell.
    canvas.lineWidth = 4;
    canvas.strokeStyle = data.ground;
    canvas.stroke();
    canvas.lineWidth = 1.5;
    canvas.strokeStyle = data.ink;
    canvas.stroke();
    canvas.fillStyle = kind === "split" ? data.ink : data.ground;
    canvas.fill();
  }
}
