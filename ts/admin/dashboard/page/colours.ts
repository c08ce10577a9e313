/** The heat map's colours. */

type Rgb = readonly [number, number, number];

/** Interpolates between the legend's swatches in the current theme. */
export class ColourScale {
  private readonly steps: readonly Rgb[];

  constructor(swatches: Iterable<Element>) {
    this.steps = [...swatches].map((swatch) => rgbOf(getComputedStyle(swatch).backgroundColor));
  }

  /** The colour for a fraction from 0 to 1. A square-root scale separates the many small values. */
  of(fraction: number): string {
    return `rgb(${this.rgb(fraction).map(Math.round).join(" ")})`;
  }

  /** A readable text colour on that background. */
  textColour(fraction: number): string {
    const [red, green, blue] = this.rgb(fraction).map(linear) as unknown as Rgb;
    const light = 0.2126 * red + 0.7152 * green + 0.0722 * blue;
    return light > 0.2 ? "#101415" : "#ffffff";
  }

  private rgb(fraction: number): Rgb {
    const { steps } = this;
    const at = Math.sqrt(Math.min(1, Math.max(0, fraction))) * (steps.length - 1);
    const low = steps[Math.floor(at)] ?? BLACK;
    const high = steps[Math.ceil(at)] ?? low;
    const between = (one: 0 | 1 | 2) => low[one] + (high[one] - low[one]) * (at % 1);
    return [between(0), between(1), between(2)];
  }
}

const BLACK: Rgb = [0, 0, 0];

function rgbOf(css: string): Rgb {
  const [red = 0, green = 0, blue = 0] = (css.match(/[\d.]+/g) ?? []).map(Number);
  return [red, green, blue];
}

function linear(value: number): number {
  const fraction = value / 255;
  return fraction <= 0.04045 ? fraction / 12.92 : ((fraction + 0.055) / 1.055) ** 2.4;
}
