/** Terminal output. */
import type { WriteStream } from "node:tty";
import { styleText } from "node:util";
import { escapeControls, toPrintableJson } from "../../base/escape.ts";

/** Used if the terminal does not report its width. */
const WIDTH_DEFAULT = 80;
/** Between two columns. */
const GAP = "  ";
/** The minimum width of a truncated column. */
const TRUNCATED_WIDTH_MIN = 8;

/** A colour, or a weight. */
export type Colour = "red" | "green" | "yellow" | "cyan" | "dim" | "bold";

/** Coloured text. */
export interface Painted {
  readonly text: string;
  readonly colour: Colour | undefined;
}

/** A line, from left to right. */
export type Line = readonly (string | Painted)[];

/** A column of a table. */
export interface Column<Row> {
  readonly title: string;
  readonly value: (row: Row) => string;
  readonly right?: boolean;
  /** Never truncate this column. */
  readonly noTruncate?: boolean;
  readonly colour?: (row: Row) => Colour | undefined;
}

/**
 * Prints text, JSON and tables, coloured and fitted to the width on a terminal. All output must go
 * through this class, which escapes control characters in untrusted text.
 */
export class Screen {
  readonly isTerminal: boolean;
  private readonly output: NodeJS.WriteStream;

  constructor(output: NodeJS.WriteStream) {
    this.output = output;
    this.isTerminal = output.isTTY === true;
  }

  /** The terminal's width. Redirected output is never truncated. */
  get width(): number {
    if (!this.isTerminal) return Number.POSITIVE_INFINITY;
    return (this.output as WriteStream).columns || WIDTH_DEFAULT;
  }

  paint(text: string, colour: Colour | undefined): Painted {
    return { text, colour };
  }

  /** Prints a line. */
  line(...parts: Line): void {
    this.output.write(`${this.render(parts)}\n`);
  }

  /** Prints multi-line text. */
  text(text: string): void {
    for (const line of text.split("\n")) this.line(line);
  }

  /** Prints JSON. */
  json(document: unknown, indent = 2): void {
    this.output.write(`${toPrintableJson(document, indent)}\n`);
  }

  /** Prints a table, or `placeholder` if there are no rows. */
  table<Row>(columns: readonly Column<Row>[], rows: readonly Row[], placeholder: string): void {
    if (rows.length === 0) this.line(this.paint(placeholder, "dim"));
    else for (const line of this.lines(columns, rows)) this.line(...line);
  }

  /** Replaces the last `before` lines on a terminal, and appends otherwise. */
  redraw(lines: readonly Line[], before: number): void {
    const text = lines.map((line) => `${this.render(line)}\n`).join("");
    const up = before > 0 ? `\u001b[${before}A` : "";
    this.output.write(this.isTerminal ? `${up}\u001b[0J${text}` : text);
  }

  /** Lays out a table, header first. */
  lines<Row>(columns: readonly Column<Row>[], rows: readonly Row[]): Line[] {
    const cells = rows.map((row) => columns.map(({ value }) => escapeControls(value(row))));
    const widths = this.widths(
      columns.map(({ title }, at) =>
        Math.max(title.length, ...cells.map((line) => (line[at] as string).length)),
      ),
      (at) => columns[at]?.noTruncate !== true,
    );
    const fitted = (text: string, at: number) => {
      const width = widths[at] as number;
      const shown = truncate(text, width);
      if (columns[at]?.right) return shown.padStart(width);
      return at === columns.length - 1 ? shown : shown.padEnd(width);
    };
    const titles = columns.map(({ title }, at) => fitted(title, at)).join(GAP);
    const lines = cells.map((line, row) =>
      line.flatMap((cell, at) => {
        const painted = this.paint(fitted(cell, at), columns[at]?.colour?.(rows[row] as Row));
        return at === 0 ? [painted] : [GAP, painted];
      }),
    );
    return [[this.paint(titles, "dim")], ...lines];
  }

  /** Escapes a line and adds colour codes. */
  private render(line: Line): string {
    const parts = line.map((part) => {
      if (typeof part === "string") return escapeControls(part);
      const text = escapeControls(part.text);
      return part.colour ? styleText(part.colour, text, { stream: this.output }) : text;
    });
    return parts.join("");
  }

  /** Shrinks the widest columns until the table fits. */
  private widths(wanted: readonly number[], mayTruncate: (at: number) => boolean): number[] {
    const widths = [...wanted];
    const total = () => widths.reduce((sum, width) => sum + width + 2, -2);
    for (let over = total() - this.width; over > 0; over--) {
      const widest = Math.max(...widths.filter((_, at) => mayTruncate(at)));
      if (widest <= TRUNCATED_WIDTH_MIN) break;
      widths[widths.findIndex((width, at) => width === widest && mayTruncate(at))] = widest - 1;
    }
    return widths;
  }
}

/** Truncates text without splitting a surrogate pair. */
export function truncate(text: string, width: number): string {
  if (text.length <= width) return text;
  return `${text.slice(0, width - 1).replace(/\p{Cs}$/u, "")}…`;
}
