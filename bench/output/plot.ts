/** SVG bar charts of throughput, for light and dark themes. */
import { ratioOf } from "../statistics.ts";
import type { Case, Role } from "../suite.ts";
import { rateText, ratioText } from "./markdown.ts";

const WIDTH = 860;
const BAR_LEFT = 200;
const BAR_WIDTH = 420;
export const ROW = 20;
const GROUP_GAP = 38;
const TOP = 64;

const STYLE = `<style>
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.title { font-size: 17px; font-weight: 600 }
.case { font-weight: 600 }
.column { font-size: 15px; font-weight: 600 }
.quiet { fill: #59636e }
.page { fill: #ffffff }
.raft-kv { fill: #0969da }
.client { fill: #80b8f5 }
.ceiling { fill: #afb8c1 }
.peer { fill: #bc8c3c }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3 }
.quiet { fill: #9198a1 }
.page { fill: #0d1117 }
.raft-kv { fill: #4493f8 }
.client { fill: #2a5a9c }
.ceiling { fill: #59636e }
.peer { fill: #d29922 }
}
</style>`;

/** Escapes text for use as XML element content. */
export function escapeText(text: string): string {
  return text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll(">", "&gt;");
}

export function text(x: number, y: number, content: string, kind = "", anchor = "start"): string {
  const classAttribute = kind === "" ? "" : ` class="${kind}"`;
  return `<text x="${x}" y="${y}" text-anchor="${anchor}"${classAttribute}>${escapeText(content)}</text>`;
}

export function bar(x: number, y: number, width: number, role: Role | "client"): string {
  const size = `width="${Math.max(1, width).toFixed(1)}" height="${ROW - 5}"`;
  return `<rect x="${x}" y="${y}" ${size} rx="2" class="${role}"/>`;
}

function group({ what, clients, bytes, entries }: Case, top: number): string[] {
  const max = Math.max(1e-9, ...entries.map(({ summary }) => summary.perSecond));
  const noun = clients === 1 ? "client" : "clients";
  const [own] = entries;
  const drawn = [text(16, top, `${what}, ${clients} ${noun}, ${bytes} bytes`, "case")];
  for (const [at, { name, role, summary }] of entries.entries()) {
    const y = top + 8 + at * ROW;
    const width = (summary.perSecond / max) * BAR_WIDTH;
    const ratio = own === undefined || at === 0 ? null : ratioOf(own.summary, summary);
    const suffix = ratio === null ? "" : `  (first is ${ratioText(ratio)}x this)`;
    drawn.push(text(BAR_LEFT - 8, y + 12, name, "quiet", "end"), bar(BAR_LEFT, y, width, role));
    const label = `${rateText(summary.perSecond)}/s${suffix}`;
    drawn.push(text(BAR_LEFT + width + 8, y + 12, label));
  }
  return drawn;
}

/** Draws one group of bars per case, each with its own scale. */
export function plot(title: string, cases: readonly Case[]): string {
  const drawn: string[] = [];
  let top = TOP + 16;
  for (const one of cases) {
    drawn.push(...group(one, top));
    top += GROUP_GAP + one.entries.length * ROW;
  }
  return svg(WIDTH, top, [
    text(16, 28, title, "title"),
    text(16, 48, "operations per second, best round; bars are to scale within each case", "quiet"),
    ...drawn,
  ]);
}

/** Wraps elements in an SVG document. `title` is its accessible name, as markup. */
export function svg(
  width: number,
  height: number,
  elements: readonly string[],
  title?: string,
): string {
  const size = `width="${width}" height="${height}"`;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${height}" ${size}>`,
    ...(title === undefined ? [] : [`<title>${title}</title>`]),
    STYLE,
    `<rect class="page" ${size}/>`,
    ...elements,
    "</svg>\n",
  ].join("\n");
}
