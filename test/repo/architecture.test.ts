/**
 * Static checks of the rules in ARCHITECTURE.md: import layering, source conventions and
 * documentation links.
 */

import { existsSync, readdirSync, readFileSync } from "node:fs";
import { dirname, join, relative, resolve, sep } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { staleBinding } from "../../scripts/sources.mjs";
import { ID_RETENTION_MS } from "../../ts/base/limits.ts";
import { VERSION } from "../../ts/base/version.ts";
import { findCycles } from "./architecture/cycles.ts";
import { COMPONENTS, LAYERS, SIBLINGS } from "./architecture/layers.ts";
import { moduleUses } from "./architecture/rust-modules.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));

/** A path from the root, with forward slashes on every system. */
function fromRoot(...parts: readonly string[]): string {
  return relative(ROOT, resolve(ROOT, ...parts)).replaceAll(sep, "/");
}

function filesUnder(folder: string, ending: RegExp): string[] {
  const path = join(ROOT, folder);
  if (!existsSync(path)) return [];
  return readdirSync(path, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && ending.test(entry.name))
    .map((entry) => fromRoot(entry.parentPath, entry.name))
    .filter((file) => !file.includes("node_modules"))
    .sort();
}

function read(file: string): string {
  return readFileSync(join(ROOT, file), "utf8");
}

/** Relative modules that a file imports, re-exports or loads lazily, as paths from the root. */
function importsOf(file: string): string[] {
  const specifier = /(?:\bfrom\s*|\bimport\s*\(?\s*|\brequire\s*\(\s*)["']([^"']+)["']/g;
  return [...read(file).matchAll(specifier)]
    .map(([, name]) => name!)
    .filter((name) => name.startsWith("."))
    .map((name) => fromRoot(dirname(file), name));
}

/** The layer of a path: its folder or file directly below ts/. */
function layerOf(file: string): string {
  return file.split("/")[1]!.replace(/\.ts$/, "");
}

/** The component of a path: the longest listed path that contains it. */
function componentOf(file: string): string {
  const path = file.replace(/^ts\/|\.ts$/g, "");
  return path in COMPONENTS || path === "." ? path : componentOf(dirname(path));
}

/** Every import between two files of ts/. */
const IMPORTS = filesUnder("ts", /\.ts$/).flatMap((file) =>
  importsOf(file)
    .filter((target) => target.startsWith("ts/"))
    .map((target) => ({ file, target })),
);

test("every layer of ts/ imports only from the layers below it", () => {
  expect(new Set(filesUnder("ts", /\.ts$/).map(layerOf))).toEqual(new Set(LAYERS));
  const wrong = IMPORTS.filter(
    ({ file, target }) => LAYERS.indexOf(layerOf(target)) > LAYERS.indexOf(layerOf(file)),
  );
  expect(wrong).toEqual([]);
});

test("every component imports only the components that are listed for it", () => {
  const found = new Set(filesUnder("ts", /\.ts$/).map(componentOf));
  expect(found).toEqual(new Set(Object.keys(COMPONENTS)));
  const allowed = new Map<string, string[]>();
  for (const [name, direct] of Object.entries(COMPONENTS)) {
    for (const used of direct) expect(allowed.has(used), `${used} is below ${name}`).toBe(true);
    allowed.set(name, [...new Set([name, ...direct.flatMap((used) => allowed.get(used)!)])]);
  }
  const wrong = IMPORTS.filter(
    ({ file, target }) => !allowed.get(componentOf(file))!.includes(componentOf(target)),
  );
  expect(wrong).toEqual([]);
});

test("subfolders import only the siblings that are listed for them", () => {
  const wrong = IMPORTS.filter(({ file, target }) => {
    const component = componentOf(file);
    if (component !== componentOf(target)) return false;
    const depth = component.split("/").length + 1;
    const [from, to] = [file, target].map((path) => dirname(path).split("/")[depth]);
    if (!from || !to || from === to) return false;
    return !SIBLINGS[`${component}/${from}`]?.includes(to);
  });
  expect(wrong).toEqual([]);
});

test("legacy shards are reached through one entry point", () => {
  const isLegacy = (file: string) => componentOf(file) === "shard/legacy";
  const entries = IMPORTS.filter(({ file, target }) => isLegacy(target) && !isLegacy(file));
  expect([...new Set(entries.map(({ target }) => target))]).toEqual(["ts/shard/legacy/index.ts"]);
});

test("only ts/replica/addon loads the addon", () => {
  const files = [...filesUnder("ts", /\.ts$/), ...filesUnder("bench", /\.ts$/)];
  expect(files.length).toBeGreaterThan(0);
  const users = files.filter((file) => /native\/binding\.c?js|\.node["']/.test(read(file)));
  expect(users).toEqual(["ts/replica/addon/binding.ts"]);
});

test("the generated declarations are up to date", () => {
  expect(staleBinding()).toBeNull();
});

/** The crates in the first code block of ARCHITECTURE.md, from the top down. */
function cratesInOrder(): string[] {
  const diagram = read("ARCHITECTURE.md").split("```")[1]!;
  return [...diagram.matchAll(/^ crates\/(\w+)/gm)].map(([, name]) => name!);
}

test("every crate depends only on crates below it", () => {
  const order = cratesInOrder();
  const folders = readdirSync(join(ROOT, "crates"));
  expect([...order].sort()).toEqual(folders.sort());
  const wrong: string[] = [];
  for (const [position, crate] of order.entries()) {
    const manifest = read(`crates/${crate}/Cargo.toml`);
    for (const [, used] of manifest.matchAll(/^raft-kv-(\w+)\b/gm)) {
      if (order.indexOf(used!) <= position) wrong.push(`${crate} depends on ${used}`);
    }
  }
  expect(wrong).toEqual([]);
});

/** A crate's non-test sources, by path relative to `src`. */
function sourcesOf(crate: string): Map<string, string> {
  const folder = `crates/${crate}/src/`;
  const files = filesUnder(folder, /\.rs$/).map((file) => file.slice(folder.length));
  const product = files.filter((file) => !/(_tests\.rs$|(^|\/)tests(\/|\.rs$))/.test(file));
  return new Map(product.map((file) => [file, read(folder + file)]));
}

/** A crate's layers from the top down, as listed in the doc comment of its `lib.rs`. */
function crateLayers(sources: ReadonlyMap<string, string>): string[] {
  const head = sources.get("lib.rs")?.match(/^(\/\/!.*\n)*/)?.[0] ?? "";
  return [...head.matchAll(/^\/\/! - `(\w+)`: /gm)].map(([, name]) => name!);
}

test("Rust modules import only from lower layers, and unlisted modules from no layer", () => {
  const wrong: string[] = [];
  for (const crate of cratesInOrder()) {
    const sources = sourcesOf(crate);
    const layers = crateLayers(sources);
    const folders = [...sources.keys()].filter((file) => file.includes("/"));
    const unlisted = folders.filter((file) => !layers.includes(file.split("/")[0]!));
    if (layers.length > 0)
      wrong.push(...unlisted.map((file) => `${crate}: no layer contains ${file}`));
    const heightOf = (file: string) => {
      const at = layers.indexOf(file.split("/")[0]!.replace(/\.rs$/, ""));
      return at < 0 ? layers.length : at;
    };
    for (const [file, uses] of moduleUses(sources)) {
      if (file === "lib.rs") continue;
      const up = [...uses].filter((used) => heightOf(used) < heightOf(file));
      wrong.push(...up.map((used) => `${crate}: ${file} uses ${used}`));
    }
  }
  expect(wrong).toEqual([]);
});

test("a crate's tests/main.rs declares every test file", () => {
  const missing = cratesInOrder().flatMap((crate) => {
    const folder = `crates/${crate}/tests`;
    if (!existsSync(join(ROOT, folder, "main.rs"))) return [];
    const main = read(`${folder}/main.rs`);
    const names = readdirSync(join(ROOT, folder)).map((name) => name.replace(/\.rs$/, ""));
    const outside = names.filter((name) => name !== "main" && !main.includes(`\nmod ${name};\n`));
    return outside.map((name) => `${folder}/${name}`);
  });
  expect(missing).toEqual([]);
});

test("finds a Rust import cycle that passes through an unqualified child module", () => {
  const sources = new Map([
    ["parent/mod.rs", "mod child;\npub fn run() { child::run() }"],
    ["parent/child.rs", "use crate::other::Other;"],
    ["other.rs", "use crate::parent::run;"],
  ]);
  expect(findCycles(moduleUses(sources))).toEqual([[...sources.keys()].sort()]);
});

test("there are no import cycles", () => {
  const files = ["ts", "bench", "scripts", "examples"].flatMap((folder) =>
    filesUnder(folder, /\.(ts|mjs)$/),
  );
  const cycles = findCycles(new Map(files.map((file) => [file, new Set(importsOf(file))])));
  for (const crate of cratesInOrder()) {
    const found = findCycles(moduleUses(sourcesOf(crate)));
    cycles.push(...found.map((cycle) => cycle.map((file) => `crates/${crate}/${file}`)));
  }
  expect(cycles).toEqual([]);
});

test("only the addon may use N-API or unsafe code", () => {
  for (const crate of cratesInOrder()) {
    const manifest = read(`crates/${crate}/Cargo.toml`);
    if (crate === "addon") continue;
    expect(manifest, crate).not.toMatch(/^napi/m);
    expect(manifest, crate).toMatch(/\[lints\]\nworkspace = true/);
  }
  expect(read("Cargo.toml")).toMatch(/^unsafe_code = "forbid"$/m);
});

// V8 gives each such object its own hidden class once it gets more fields. With one object per
// shard, property access becomes megamorphic.
test("no object on the write path starts by spreading a literal", () => {
  const files = ["ts/calls", "ts/replica/host", "ts/shard/leader"].flatMap((it) =>
    filesUnder(it, /\.ts$/),
  );
  expect(files.filter((file) => /\{\s*\.\.\.\{/.test(read(file)))).toEqual([]);
});

const SOURCES = [
  ...filesUnder("ts", /\.ts$/),
  ...filesUnder("test", /\.(ts|[cm]js|[cm]ts)$/),
  ...filesUnder("bench", /\.ts$/),
  ...filesUnder("scripts", /\.mjs$/),
  ...filesUnder("crates", /\.rs$/).filter((file) => !file.includes("/target/")),
];

test("every property is awaited, so that it can fail its test", () => {
  expect(SOURCES.filter((file) => /^\s*fc\.assert\(/m.test(read(file)))).toEqual([]);
});

/** Contributor documentation. */
const PAGES = [
  "ARCHITECTURE.md",
  ...filesUnder("docs/internals", /\.md$/),
  ...["bench", "crates", "scripts", "ts"].flatMap((folder) => filesUnder(folder, /\.md$/)),
].filter((page) => !page.startsWith("bench/report/"));

test("every source file named in contributor docs exists", () => {
  // Pages may omit `src/` from a crate's paths.
  const known = SOURCES.flatMap((file) => [`/${file}`, `/${file.replace("/src/", "/")}`]);
  const named = PAGES.flatMap((page) =>
    [...read(page).matchAll(/`([\w./-]+\.(?:ts|rs|mjs))`/g)].map(([, name]) => ({ page, name })),
  );
  expect(named.length).toBeGreaterThan(200);
  const missing = named.filter(({ name }) => !known.some((file) => file.endsWith(`/${name}`)));
  expect(missing).toEqual([]);
});

/** A page's relative links, with their anchors. */
function linksOf(
  page: string,
): { readonly target: string; readonly heading: string | undefined }[] {
  return [...read(page).matchAll(/\]\(([^):#]*)(?:#([\w-]+))?\)/g)].map(([, path, heading]) => ({
    target: path === "" ? page : fromRoot(dirname(page), path!),
    heading,
  }));
}

/** The anchors of a page's headings. */
function headingsOf(page: string): string[] {
  return [...read(page).matchAll(/^#+ (.*)$/gm)].map(([, text]) =>
    text!
      .toLowerCase()
      .replace(/[^\w -]/g, "")
      .replaceAll(" ", "-"),
  );
}

test("ARCHITECTURE.md links to every contributor page", () => {
  const listed = linksOf("ARCHITECTURE.md").map(({ target }) => target);
  expect(PAGES.filter((page) => !listed.includes(page))).toEqual([]);
});

test("documentation links point to existing files and headings", () => {
  const manual = ["docs", "examples"].flatMap((folder) => filesUnder(folder, /\.md$/));
  const pages = [...new Set(["README.md", ...manual, ...PAGES])];
  const broken = pages.flatMap((page) =>
    linksOf(page)
      .filter(({ target, heading }) => {
        if (!existsSync(join(ROOT, target))) return true;
        return heading !== undefined && !headingsOf(target).includes(heading);
      })
      .map(({ target, heading }) => `${page}: ${target}#${heading ?? ""}`),
  );
  expect(broken).toEqual([]);
});

test("no comment defers to its file's header", () => {
  expect(SOURCES.filter((file) => /head of th(is|e) file/.test(read(file)))).toEqual([]);
});

/** The comments of a source text that speak of older releases, and name no version. */
function undatedComments(source: string): string[] {
  const older =
    /\b((older|earlier|previous|old) (releases?|raft-kv)|older (node|member|peer|client|CLI|leader|worker|sender|dashboard)s?|base-level)\b/i;
  return [...source.matchAll(/\/\*[\s\S]*?\*\/|(?:^|\s)\/\/.*(?:\n\s*\/\/.*)*/g)]
    .map(([comment]) => comment.replace(/\s*\n\s*(\*|\/\/[/!]?)\s*/g, " ").trim())
    .filter((comment) => older.test(comment) && !/\b\d+\.\d+\.\d+\b/.test(comment));
}

test("a comment about older releases names a version, so that it is clear when the code can go", () => {
  const sample = "// Sent for older\n// releases.\nx();\n/** Older nodes, up to 0.4.0, omit it. */";
  expect(undatedComments(sample)).toEqual(["// Sent for older releases."]);
  const found = [...filesUnder("ts", /\.ts$/), ...filesUnder("crates", /\.rs$/)]
    // This file states the rule for all releases.
    .filter((file) => file !== "crates/transport/src/messages/wire.rs")
    .flatMap((file) => undatedComments(read(file)).map((comment) => `${file}: ${comment}`));
  expect(found).toEqual([]);
});

test("every module starts with a doc comment", () => {
  const undocumented = [...filesUnder("ts", /\.ts$/), ...filesUnder("crates", /\.rs$/)].filter(
    (file) => !file.endsWith("_tests.rs") && !/^(#!.*\n)?(\/\*\*|\/\/!)/.test(read(file)),
  );
  expect(undocumented).toEqual([]);
});

test("there are no to-do markers and no commented-out code", () => {
  // Assembled from parts so that this file does not match.
  const marks = new RegExp(["TO", "FIX", "XX"].map((start) => `${start}(DO|ME|X)\\b`).join("|"));
  const code = /^\s*\/\/\s*(const|let|return|if \(|import|export|fn|pub|use) .*[;{]$/;
  const found = SOURCES.flatMap((file) =>
    read(file)
      .split("\n")
      .flatMap((line, at) => (marks.test(line) || code.test(line) ? [`${file}:${at + 1}`] : [])),
  );
  expect(found).toEqual([]);
});

test("TypeScript has no `any` and no suppressed type errors", () => {
  const any = /[:<(,|&]\s*any\b(?!\s+\w)|\bas any\b|@ts-(ignore|nocheck|expect-error)/;
  const found = [...filesUnder("ts", /\.ts$/), ...filesUnder("bench", /\.ts$/)].flatMap((file) =>
    read(file)
      .split("\n")
      .flatMap((line, at) => {
        const code = line.replace(/^\s*(\/?\*|\/\/).*$/, "").replace(/\/\/.*$/, "");
        return any.test(code) ? [`${file}:${at + 1}`] : [];
      }),
  );
  expect(found).toEqual([]);
});

test("the state crate keeps idempotency keys for ID_RETENTION_MS and a margin", () => {
  const declared = /const ID_RETENTION_MS: u64 = (\d+) \* 60_000 \+/;
  const minutes = declared.exec(read("crates/state/src/ids/mod.rs"))?.[1];
  expect(Number(minutes) * 60_000).toBe(ID_RETENTION_MS);
});

test("VERSION matches package.json", () => {
  expect(VERSION).toBe(JSON.parse(read("package.json")).version);
});

test("the package lock names no registry", () => {
  expect(read("package-lock.json")).not.toContain('"resolved": "http');
});
