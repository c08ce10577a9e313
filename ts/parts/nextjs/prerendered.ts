/**
 * Reads the pages and routes that `next build` has prerendered. Next.js leaves that to the cache
 * handler, and after a miss renders them again, without the data that existed only at build time.
 */
import { existsSync, readFileSync, statSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { join, sep } from "node:path";

/** What Next.js says about the entry that it looks up. */
export interface PrerenderedQuery {
  readonly kind?: string;
  readonly isFallback?: boolean;
  readonly isRoutePPREnabled?: boolean;
}

/** The files of one prerendered page. */
export interface Prerendered {
  /** Their path without an extension. */
  readonly path: string;
  /** When the build wrote them, in Unix milliseconds. */
  readonly builtAt: number;
  readonly meta: Meta;
}

/** The contents of a page's `.meta` file. */
interface Meta {
  readonly headers?: Record<string, unknown>;
  readonly status?: number;
  readonly postponed?: string;
  readonly segmentPaths?: readonly string[];
  /** From Next.js 16.5: the cache key to which the files belong. */
  readonly routeCache?: { readonly key: string; readonly isFallback: boolean };
}

const LAYOUTS: Readonly<Record<string, { readonly folder: string; readonly main: string }>> = {
  PAGES: { folder: "pages", main: ".html" },
  APP_PAGE: { folder: "app", main: ".html" },
  APP_ROUTE: { folder: "app", main: ".body" },
};

/** The kinds of entries that a build prerenders. */
export const PAGE_KINDS: readonly string[] = Object.keys(LAYOUTS);

/** From Next.js 16.5, a key names its route as well: `/route-cache/KIND/HASH/$/PATH`. */
const SCOPED_KEY = /^\/route-cache\/\w+\/\w+\/\$(\/.*)$/s;

/** Finds the files for a cache key in a build's server directory. */
export function findPrerendered(
  directory: string,
  key: string,
  kind: string | undefined,
): Prerendered | null {
  const layout = LAYOUTS[kind ?? ""];
  if (layout === undefined) return null;
  const folder = join(directory, layout.folder);
  const [, pathname] = SCOPED_KEY.exec(key) ?? [];
  if (pathname === undefined) return filesIn(folder, key, layout.main);
  const found = filesIn(folder, pathname, layout.main);
  // Several routes can match one path, and only one of them owns its files.
  if (found?.meta.routeCache?.key === key) return found;
  // A build for a deployment adapter writes the files under the whole key.
  return filesIn(directory, key, layout.main);
}

function filesIn(folder: string, name: string, main: string): Prerendered | null {
  const path = join(folder, name);
  // Keys come from URLs, so they may point anywhere and need not be valid file names.
  if (!path.startsWith(folder + sep) || !existsSync(path + main)) return null;
  const meta = existsSync(`${path}.meta`) ? JSON.parse(readFileSync(`${path}.meta`, "utf8")) : {};
  return { path, builtAt: Math.floor(statSync(path + main).mtimeMs), meta };
}

function nullIfAbsent(error: NodeJS.ErrnoException): null {
  if (error.code === "ENOENT") return null;
  throw error;
}

/** Reads the cached value that Next.js expects, or `null` if the files do not answer the query. */
export async function readPrerendered(
  { path, meta }: Prerendered,
  { kind, isFallback = false, isRoutePPREnabled = false }: PrerenderedQuery,
): Promise<object | null> {
  const { headers, status, postponed, segmentPaths, routeCache } = meta;
  // The shell of a partially prerendered page also answers ordinary requests.
  const isShell = isRoutePPREnabled && postponed != null;
  if (routeCache !== undefined && routeCache.isFallback !== isFallback && !isShell) return null;
  if (kind === "APP_ROUTE") return { kind, body: await readFile(`${path}.body`), headers, status };
  const html = await readFile(`${path}.html`, "utf8");
  const data =
    isFallback || isShell
      ? undefined
      : await readFile(path + (kind === "PAGES" ? ".json" : ".rsc")).catch(nullIfAbsent);
  if (data === null) return null;
  if (kind === "PAGES")
    return { kind, html, pageData: JSON.parse(String(data ?? "{}")), headers, status };
  const segmentData = segmentPaths && (await readSegments(path, segmentPaths));
  return { kind, html, rscData: data, postponed, headers, status, segmentData };
}

/** A missing segment only cannot be prefetched. */
async function readSegments(path: string, names: readonly string[]): Promise<Map<string, Buffer>> {
  const segments = new Map<string, Buffer>();
  const read = async (name: string) => {
    const bytes = await readFile(`${path}.segments${name}.segment.rsc`).catch(nullIfAbsent);
    if (bytes !== null) segments.set(name, bytes);
  };
  await Promise.all(names.map(read));
  return segments;
}
