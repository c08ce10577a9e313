/**
 * Bundles the tests with esbuild before vitest runs them. Each process then loads a few files
 * instead of hundreds, and the code under test runs bundled, as it does in the package.
 */
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { dirname, join, normalize, relative, sep } from "node:path";
import { pathToFileURL } from "node:url";
import { build } from "esbuild";
import { filesUnder } from "./sources.mjs";
import { ROOT } from "./steps.mjs";

/** Each run gets its own folder here, so runs can be concurrent. */
const TARGET = join(ROOT, "target");

/** Per-module variables that replace `import.meta` properties. */
const IMPORT_META = {
  "import.meta.url": "moduleUrl",
  "import.meta.dirname": "moduleFolder",
  "import.meta.filename": "modulePath",
};

/** Points those variables at the source file, so that relative paths still resolve. */
const SOURCE_LOCATIONS = /** @type {import("esbuild").Plugin} */ ({
  name: "source-locations",
  setup({ onLoad }) {
    onLoad({ filter: /\.(ts|mjs)$/ }, ({ path }) => {
      const source = readFileSync(path, "utf8");
      if (!source.includes("import.meta.")) return undefined;
      const [url, folder, own] = [pathToFileURL(path).href, dirname(path), path].map((place) =>
        JSON.stringify(place),
      );
      const places = `const moduleUrl = ${url}, moduleFolder = ${folder}, modulePath = ${own};`;
      return { contents: places + source, loader: path.endsWith(".ts") ? "ts" : "js" };
    });
  },
});

/** A test that imports one of these, even indirectly, needs its own process. */
const NEEDS_ISOLATION = ["ts/replica/addon/binding.ts", "node:child_process"];

/**
 * Bundles all tests except those that call `vi.mock`, which needs vitest's module loader.
 * @returns {Promise<{ plugin: import("vitest/config").Plugin, pure: string[] }>} `pure`: the tests
 *   that may share a process
 */
export async function bundleTests() {
  const tests = filesUnder(join(ROOT, "test")).filter((path) => path.endsWith(".test.ts"));
  const entryPoints = tests.filter((path) => !readFileSync(path, "utf8").includes("vi.mock("));
  mkdirSync(TARGET, { recursive: true });
  const folder = mkdtempSync(join(TARGET, "tests-"));
  process.once("exit", () => {
    try {
      rmSync(folder, { recursive: true, force: true });
    } catch {
      // After an interrupt esbuild may still be writing. Leftover files are harmless.
    }
  });
  const { metafile } = await build({
    absWorkingDir: ROOT,
    entryPoints,
    outdir: folder,
    outbase: ROOT,
    // Keeps the test's file name in stack traces.
    outExtension: { ".js": ".ts.mjs" },
    bundle: true,
    splitting: true,
    format: "esm",
    platform: "node",
    target: "node26",
    packages: "external",
    sourcemap: true,
    sourcesContent: false,
    metafile: true,
    logLevel: "warning",
    define: IMPORT_META,
    plugins: [SOURCE_LOCATIONS],
  });
  const bundles = new Map(
    entryPoints.map((path) => [path, `${join(folder, relative(ROOT, path))}.mjs`]),
  );
  /** @type {import("vitest/config").Plugin} */
  const plugin = {
    name: "bundled-tests",
    enforce: "pre",
    load(id) {
      const bundle = bundles.get(normalize(id));
      // Vite's ids have forward slashes on Windows too.
      return bundle && `import ${JSON.stringify(bundle.replaceAll(sep, "/"))};`;
    },
  };
  const pure = Object.entries(metafile.outputs).flatMap(([path, { entryPoint }]) =>
    entryPoint === undefined ||
    dependenciesOf(metafile, path).some((name) => NEEDS_ISOLATION.includes(name))
      ? []
      : [entryPoint],
  );
  return { plugin, pure };
}

/**
 * Lists the sources and packages that a bundle contains or imports, transitively.
 * @param {import("esbuild").Metafile} metafile
 * @param {string} path
 */
function dependenciesOf({ outputs }, path) {
  const reached = new Set([path]);
  for (const name of reached) {
    const { imports = [], inputs = {} } = outputs[name] ?? {};
    for (const found of [...Object.keys(inputs), ...imports.map((one) => one.path)]) {
      reached.add(found);
    }
  }
  return [...reached];
}
