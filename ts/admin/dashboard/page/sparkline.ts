/** Sparklines for the summary tiles. */
import { createSvg, setAttribute } from "./dom.ts";

const WIDTH = 100;
const HEIGHT = 28;

/** A small SVG chart of a time series. */
export class Sparkline {
  readonly element: SVGElement;
  private readonly line = createSvg("path", {});
  private readonly area = createSvg("path", { class: "area" });

  constructor() {
    const viewBox = `0 0 ${WIDTH} ${HEIGHT}`;
    this.element = createSvg(
      "svg",
      { class: "spark", viewBox, preserveAspectRatio: "none", "aria-hidden": "true" },
      [this.area, this.line],
    );
  }

  /** Draws the values. `null` leaves a gap. */
  update(values: readonly (number | null)[]): void {
    const max = Math.max(1e-9, ...values.map((value) => value ?? 0));
    const step = WIDTH / Math.max(1, values.length - 1);
    let line = "";
    let area = "";
    let run: string[] = [];
    const close = () => {
      if (run.length === 0) return;
      const first = run[0]?.split(" ")[0];
      const last = run.at(-1)?.split(" ")[0];
      line += `M${run.join("L")}`;
      area += `M${first} ${HEIGHT}L${run.join("L")}L${last} ${HEIGHT}Z`;
      run = [];
    };
    for (const [at, value] of values.entries()) {
      if (value === null) close();
      else {
        const y = HEIGHT - 1 - (value / max) * (HEIGHT - 2);
        run.push(`${(at * step).toFixed(1)} ${y.toFixed(1)}`);
      }
    }
    close();
    setAttribute(this.line, "d", line);
    setAttribute(this.area, "d", area);
  }
}
