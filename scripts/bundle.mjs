/**
 * Bundles ts/ into dist/. There is one CommonJS implementation, which each entry point re-exports
 * as both CommonJS and ESM. An application that loads raft-kv in several ways therefore still gets
 * one default node and one copy of each class.
 */
import {
  copyFileSync,
  cpSync,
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
import { BINDING_TYPES, invalidate, onceFor } from "./sources.mjs";
import { ROOT, ScriptError, tool } from "./steps.mjs";
import { writeTemplates } from "./templates.mjs";

const DIST = join(ROOT, "dist");
const TYPES = join(DIST, "types");
/** The name of the build stamp for type declarations. */
const DECLARATIONS = "declarations";
/** The dashboard's browser sources, and the directory that it is served from. */
const PAGE = join(ROOT, "ts/admin/dashboard/page");
const PAGE_OUTPUT = join(DIST, "dashboard");
/** Executables, bundled as ES modules. */
const PROGRAMS = {
  "dist/cli.mjs": "ts/tools/cli/main.ts",
  "dist/demo.mjs": "ts/tools/demo/main.ts",
};
/** The package's entry points and their source files. */
const ENTRIES = {
  index: "./index.ts",
  testing: "./tools/testing/index.ts",
  parts: "./parts/index.ts",
};
/** Each adapter is a separate entry point, so applications load only those they use. */
const ADAPTERS = join(ROOT, "ts/adapters");
/**
 * The sources are ESM and assume strict mode. Without it, writes to frozen objects fail silently.
 */
const STRICT = '"use strict";';
/**
 * An application's bundler may convert this bundle to ESM, where `require` cannot load built-ins
 * and `__filename` is missing. The bundle must still load, so that it can report a helpful error.
 */
const REQUIRE_BUILTIN = `const requireBuiltin = (name, load) => {
  try {
    return load();
  } catch {
    return process.getBuiltinModule(name);
  }
};`;
/** `import.meta.url` does not exist in CommonJS. */
const MODULE_URL = `const moduleUrl = require("node:url")
  .pathToFileURL(typeof __filename === "string" ? __filename : (process.argv[1] ?? ".")).href;`;
/** @type {import("esbuild").BuildOptions} */
const COMMON = {
  bundle: true,
  platform: "node",
  target: "node26",
  packages: "external",
  // These are bundled so that the package has no runtime dependencies.
  alias: {
    croner: join(ROOT, "node_modules/croner/dist/croner.js"),
    // The variant that uses the platform's TextDecoder, without tables of legacy encodings.
    "@exodus/bytes/encoding-browser.js": join(
      ROOT,
      "node_modules/@exodus/bytes/encoding-browser.browser.js",
    ),
  },
  sourcemap: true,
  logLevel: "warning",
};

/** Writes dist/, regenerating the declarations if their sources have changed. */
export async function bundle() {
  if (!existsSync(TYPES)) invalidate(DECLARATIONS);
  await onceFor(DECLARATIONS, async () => {
    rmSync(DIST, { recursive: true, force: true });
    await writeDeclarations();
  });
  await bundlePrograms();
  console.log(`dist/: ${readdirSync(DIST).join(", ")}`);
}

/** Writes everything except the declarations, which are much slower to build. */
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
  copyFileSync(
    join(ROOT, "node_modules/@exodus/bytes/LICENSE"),
    join(DIST, "exodus-bytes.LICENSE"),
  );
  for (const entry of Object.keys(ENTRIES)) writeReexports(entry);
  await bundleAdapters();
  for (const [output, source] of Object.entries(PROGRAMS)) {
    // `serve` must run the copy of the library that its module file imports.
    await bundleProgram(source, output, { external: ["raft-kv"] });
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
 * @param {import("esbuild").BuildOptions} [options] overrides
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

/** Bundles each adapter separately, importing the shared implementation. */
async function bundleAdapters() {
  const names = adapters();
  const entries = new Map([
    [join(ROOT, "ts/index.ts"), "../index.cjs"],
    [join(ROOT, "ts/node/core-api.ts"), "../index.cjs"],
    // There must be one default node and one `RaftKVError` class.
    [join(ROOT, "ts/parts/nodes.ts"), "../index.cjs"],
    [join(ROOT, "ts/base/errors.ts"), "../index.cjs"],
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
 * Rewrites a bundle's imports of Node.js built-ins to use `requireBuiltin` from its banner.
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
 * Restores `const` for classes and constants, which esbuild emits as `var`, so that V8 can inline
 * them. They are recognized by their initial capital. This saves about 6 % of the CPU time of a
 * command on a counter.
 * @param {string} file
 */
async function keepConstants(file) {
  const path = join(DIST, `${file}.cjs`);
  const kept = readFileSync(path, "utf8").replaceAll(/^var (?=[A-Z][\w$]{2,} = )/gm, "const ");
  // The output is unused: this only fails the build if one of them is reassigned.
  await transform(kept, { logOverride: { "assign-to-constant": "error" } });
  writeFileSync(path, kept);
}

function adapters() {
  return readdirSync(ADAPTERS).map((file) => file.replace(/\.ts$/, ""));
}

/**
 * Lists the exports of a bundle in dist/, or of its namespace `part`.
 * @param {string} file
 * @param {string} [part]
 * @returns {string[]}
 */
function namesOf(file, part) {
  const made = createRequire(import.meta.url)(join(DIST, `${file}.cjs`));
  return Object.keys(part === undefined ? made : made[part]);
}

/**
 * Writes an entry point that re-exports one namespace of the implementation.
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
 * Writes the ESM wrapper of a CommonJS entry point.
 * @param {string} entry
 */
function writeModule(entry) {
  const exported = namesOf(entry).map((name) => `export const ${name} = entry.${name};\n`);
  const reexports = `import entry from "./${basename(entry)}.cjs";\n\n${exported.join("")}`;
  writeFileSync(join(DIST, `${entry}.mjs`), reexports);
}

/** Emits the declarations reachable from the entry points, as both .d.mts and .d.cts. */
async function writeDeclarations() {
  // Type checking is a separate step, and takes twice as long.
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
  // The engine's types import the addon's, which must keep their place relative to them.
  cpSync(BINDING_TYPES, join(DIST, relative(ROOT, BINDING_TYPES)));
  for (const [path, text] of reached) {
    mkdirSync(dirname(path), { recursive: true });
    for (const kind of ["m", "c"]) {
      const rewritten = text.replace(/(["']\.\.?\/[^"']+)\.ts(["'])/g, `$1.${kind}js$2`);
      writeFileSync(path.replace(/\.d\.ts$/, `.d.${kind}ts`), rewritten);
    }
  }
}
