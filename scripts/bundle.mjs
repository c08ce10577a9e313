/**
 * Bundles ts/ into dist/: one CommonJS implementation, and for each entry of the package a CommonJS
 * and an ES module that re-export its names, so that a program which reaches raft-kv in several ways
 * has one default node, and one class of each name.
 */
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { createRequire } from "node:module";
import { basename, dirname, join, relative, resolve } from "node:path";
import { build, transform } from "esbuild";
import { forget, onceFor } from "./sources.mjs";
import { ROOT, ScriptError, tool } from "./steps.mjs";
import { writeTemplates } from "./templates.mjs";

const DIST = join(ROOT, "dist");
const TYPES = join(DIST, "types");
/** By this name it is remembered for which sources they were written. */
const DECLARATIONS = "declarations";
/** The page for browsers: its sources, and where the server of the package finds it. */
const PAGE = join(ROOT, "ts/dashboard/page");
const PAGE_OUTPUT = join(DIST, "dashboard");
/** Programs, bundled as ES modules where their source exists. */
const PROGRAMS = { "dist/cli.mjs": "ts/cli/main.ts", "dist/demo.mjs": "ts/demo/main.ts" };
/** The package's entries: what they are called, and where their exports are listed. */
const ENTRIES = { index: "./index.ts", testing: "./testing/index.ts", parts: "./parts/index.ts" };
/** What other packages are given, each of these an entry of its own: programs load what they use. */
const ADAPTERS = join(ROOT, "ts/adapters");
/** The sources are ES modules. In CommonJS a write that is refused is skipped without this first line. */
const STRICT = '"use strict";';
/**
 * A bundler may make an ES module of all this, with a `require` that finds no module of Node.js, and
 * without `__filename`. Programs shall hear of it in words, which needs code that runs.
 */
const REQUIRE_BUILTIN = `const requireBuiltin = (name, load) => {
  try {
    return load();
  } catch (error) {
    const found = process.getBuiltinModule?.(name);
    if (found === undefined) throw error;
    return found;
  }
};`;
/** `import.meta.url` does not exist in CommonJS. */
const MODULE_URL = `const moduleUrl = require("node:url")
  .pathToFileURL(typeof __filename === "string" ? __filename : (process.argv[1] ?? ".")).href;`;
/** @type {import("esbuild").BuildOptions} */
const COMMON = {
  bundle: true,
  platform: "node",
  target: "node20",
  packages: "external",
  // The one package that goes into the bundle: users install nothing but raft-kv.
  alias: { croner: join(ROOT, "node_modules/croner/dist/croner.js") },
  sourcemap: true,
  logLevel: "warning",
};

/** Writes dist/, and declarations anew if they have changed. */
export async function bundle() {
  if (!existsSync(TYPES)) forget(DECLARATIONS);
  await onceFor(DECLARATIONS, async () => {
    rmSync(DIST, { recursive: true, force: true });
    await writeDeclarations();
  });
  await bundlePrograms();
  console.log(`dist/: ${readdirSync(DIST).join(", ")}`);
}

/** Writes all that runs, in a second; declarations take many. */
export async function bundlePrograms() {
  await build({
    ...COMMON,
    stdin: { contents: implementation(), resolveDir: join(ROOT, "ts"), loader: "ts" },
    outfile: join(DIST, "implementation.cjs"),
    format: "cjs",
    define: { "import.meta.url": "moduleUrl" },
    banner: { js: `${STRICT}\n${REQUIRE_BUILTIN}\n${MODULE_URL}` },
  });
  guardBuiltins("implementation");
  await keepConstants("implementation");
  copyFileSync(join(ROOT, "node_modules/croner/LICENSE"), join(DIST, "croner.LICENSE"));
  for (const entry of Object.keys(ENTRIES)) writeReexports(entry);
  await bundleAdapters();
  for (const [output, source] of Object.entries(PROGRAMS)) {
    if (existsSync(join(ROOT, source))) await bundleProgram(source, output);
  }
  await bundlePage();
  await writeTemplates(join(DIST, "init.json"));
}

/** Bundles the dashboard's page: one HTML file, one script and one style sheet. */
async function bundlePage() {
  await build({
    bundle: true,
    platform: "browser",
    target: "es2022",
    format: "iife",
    minify: true,
    logLevel: "warning",
    entryPoints: { app: join(PAGE, "main.ts"), style: join(PAGE, "style.css") },
    outdir: PAGE_OUTPUT,
  });
  copyFileSync(join(PAGE, "index.html"), join(PAGE_OUTPUT, "index.html"));
}

/**
 * Bundles one program as an ES module.
 * @param {string} source
 * @param {string} output
 * @param {import("esbuild").BuildOptions} [options] further ones
 */
export async function bundleProgram(source, output, options) {
  await build({
    ...COMMON,
    ...options,
    entryPoints: [join(ROOT, source)],
    outfile: join(ROOT, output),
    format: "esm",
    banner: { js: "#!/usr/bin/env node" },
  });
}

function implementation() {
  return Object.entries(ENTRIES)
    .map(([name, source]) => `export * as ${name} from "${source}";\n`)
    .join("");
}

/** Bundles adapters, each for itself; all use the one implementation. */
async function bundleAdapters() {
  const names = adapters();
  const entries = new Map([
    [join(ROOT, "ts/index.ts"), "../index.cjs"],
    [join(ROOT, "ts/parts/index.ts"), "../parts.cjs"],
  ]);
  /** @type {import("esbuild").Plugin} */
  const shared = {
    name: "shared",
    setup: ({ onResolve }) =>
      onResolve({ filter: /^\./ }, ({ path, resolveDir }) => {
        const entry = entries.get(join(resolveDir, path));
        return entry === undefined ? null : { path: entry, external: true };
      }),
  };
  await build({
    ...COMMON,
    entryPoints: names.map((name) => join(ADAPTERS, `${name}.ts`)),
    outdir: join(DIST, "adapters"),
    outExtension: { ".js": ".cjs" },
    format: "cjs",
    banner: { js: `${STRICT}\n${REQUIRE_BUILTIN}` },
    plugins: [shared],
  });
  for (const name of names) {
    guardBuiltins(`adapters/${name}`);
    writeModule(`adapters/${name}`);
  }
}

/**
 * Has a bundle get the modules of Node.js by `requireBuiltin`, which stands at its top.
 * @param {string} file
 */
function guardBuiltins(file) {
  const path = join(DIST, `${file}.cjs`);
  const guarded = readFileSync(path, "utf8").replaceAll(
    /(?<== )require\("(node:[^"]+)"\)/g,
    'requireBuiltin("$1", () => require("$1"))',
  );
  writeFileSync(path, guarded);
}

/**
 * Makes classes and constants `const` again, which esbuild has made variables: V8 then compiles their values into
 * the code that uses them. Their names begin with a capital.
 * @param {string} file
 */
async function keepConstants(file) {
  const path = join(DIST, `${file}.cjs`);
  const kept = readFileSync(path, "utf8").replaceAll(/^var (?=[A-Z][\w$]{2,} = )/gm, "const ");
  // Only a check: the build fails where one of them is assigned to.
  await transform(kept, { logOverride: { "assign-to-constant": "error" } });
  writeFileSync(path, kept);
}

function adapters() {
  return readdirSync(ADAPTERS).map((file) => file.replace(/\.ts$/, ""));
}

/**
 * The names that something in dist/ exports, or that a part of it does.
 * @param {string} file
 * @param {string} [part]
 * @returns {string[]}
 */
function namesOf(file, part) {
  const made = createRequire(import.meta.url)(join(DIST, `${file}.cjs`));
  return Object.keys(part === undefined ? made : made[part]);
}

/**
 * Writes an entry that has the names of a part of the implementation.
 * @param {string} entry
 */
function writeReexports(entry) {
  const names = namesOf("implementation", entry);
  const lines = names.map((name) => `exports.${name} = entry.${name};\n`);
  const from = `require("./implementation.cjs").${entry}`;
  const text = `"use strict";\nconst entry = ${from};\n\n${lines.join("")}`;
  writeFileSync(join(DIST, `${entry}.cjs`), text);
  writeModule(entry);
}

/**
 * Writes the ES module beside an entry in CommonJS.
 * @param {string} entry
 */
function writeModule(entry) {
  const exported = namesOf(entry).map((name) => `export const ${name} = entry.${name};\n`);
  const reexports = `import entry from "./${basename(entry)}.cjs";\n\n${exported.join("")}`;
  writeFileSync(join(DIST, `${entry}.mjs`), reexports);
}

/**
 * Emits declarations and writes those that entries reach twice: an ES module's and CommonJS's.
 */
async function writeDeclarations() {
  // Whether types are right is a check of its own, which takes twice as long.
  await tool("tsc", ["-p", "tsconfig.build.json", "--noCheck"]);
  const sources = [...Object.values(ENTRIES), ...adapters().map((name) => `./adapters/${name}.ts`)];
  const roots = sources.map((source) => source.replace(/\.ts$/, ".d.ts"));
  const reached = new Map(roots.map((root) => [join(TYPES, root), ""]));
  for (const path of reached.keys()) {
    const text = readFileSync(path, "utf8");
    reached.set(path, text);
    for (const [, specifier] of text.matchAll(/["'](\.\.?\/[^"']+)\.ts["']/g)) {
      const target = resolve(dirname(path), `${specifier}.d.ts`);
      if (!existsSync(target)) {
        throw new ScriptError(
          `${relative(ROOT, path)} refers to ${specifier}, without declarations`,
        );
      }
      if (!reached.has(target)) reached.set(target, "");
    }
  }
  rmSync(TYPES, { recursive: true });
  for (const [path, text] of reached) {
    mkdirSync(dirname(path), { recursive: true });
    for (const kind of ["m", "c"]) {
      const rewritten = text.replace(/(["']\.\.?\/[^"']+)\.ts(["'])/g, `$1.${kind}js$2`);
      writeFileSync(path.replace(/\.d\.ts$/, `.d.${kind}ts`), rewritten);
    }
  }
}
