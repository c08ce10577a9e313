/** The elements of SVG bar charts, for light and dark themes. */

export const ROW = 20;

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

export function bar(
  x: number,
  y: number,
  width: number,
  role: "raft-kv" | "client" | "ceiling" | "peer",
): string {
  const size = `width="${Math.max(1, width).toFixed(1)}" height="${ROW - 5}"`;
  return `<rect x="${x}" y="${y}" ${size} rx="2" class="${role}"/>`;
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
