/** Progress display for long-running commands. */
import { escapeControls } from "../../base/escape.ts";
import { type Screen, truncate } from "./screen.ts";

const WIDTH = 30;
/** The time between two updates of a stream's progress, on a terminal and in a log. */
const [REDRAW_MS, LOG_MS] = [100, 5_000];

/** A progress bar, drawn only on a terminal and never with `--json`. */
export class ProgressBar {
  readonly shown: boolean;
  private readonly screen: Screen;
  private drawn = 0;
  private last = "";

  constructor(screen: Screen, json: boolean) {
    this.screen = screen;
    this.shown = screen.isTerminal && !json;
  }

  /** Draws the completed fraction (0 to 1), if it is known, and a label. */
  update(done: number | undefined, text: string): void {
    const full = Math.round(Math.min(1, Math.max(0, done ?? 0)) * WIDTH);
    const bar = `${"█".repeat(full)}${"·".repeat(WIDTH - full)}`;
    const line = done === undefined ? text : `${bar} ${text}`;
    if (!this.shown || line === this.last) return;
    this.screen.redraw([[truncate(escapeControls(line), this.screen.width - 1)]], this.drawn);
    this.last = line;
    this.drawn = 1;
  }

  /** Removes the bar. */
  clear(): void {
    if (this.drawn > 0) this.screen.redraw([], this.drawn);
    this.drawn = 0;
  }
}

/** The progress of an export or import: a bar on a terminal, and otherwise an occasional line. */
export class StreamProgress {
  private readonly screen: Screen;
  private readonly bar: ProgressBar;
  private dueAt: number;

  constructor(screen: Screen, isHidden: boolean) {
    this.screen = screen;
    this.bar = new ProgressBar(screen, isHidden);
    const delay = isHidden ? Number.POSITIVE_INFINITY : this.bar.shown ? 0 : LOG_MS;
    this.dueAt = performance.now() + delay;
  }

  /** Shows the completed fraction (0 to 1), if it is known, and a label. */
  update(done: number | undefined, label: string): void {
    const now = performance.now();
    if (now < this.dueAt) return;
    this.dueAt = now + (this.bar.shown ? REDRAW_MS : LOG_MS);
    const text = done === undefined ? label : `${Math.floor(Math.min(1, done) * 100)}% ${label}`;
    if (this.bar.shown) this.bar.update(done, text);
    else this.screen.line(text);
  }

  clear(): void {
    this.bar.clear();
  }
}
