/** The error message for each reason why the addon cannot be loaded. */
import {
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { buildSync } from "esbuild";
import { expect, test } from "vitest";
import { scratchDirectory, startCommand } from "./support/programs.ts";

const ROOT = join(import.meta.dirname, "../../..");
const PERMISSION = process.allowedNodeEnvironmentFlags.has("--permission")
  ? "--permission"
  : "--experimental-permission";

const CALLS = `
const node = createNode({ dataDir: ":memory:", logger: null });
node.fleet.activate("zone").then(() => node.close()).then(
  () => console.log("it works"),
  ({ code, action, message }) => console.log(code, action, message),
);`;
const PROGRAM = `const { createNode } = require("raft-kv");${CALLS}`;

/** A folder with the program, and raft-kv installed. */
function project(): string {
  const directory = realpathSync(scratchDirectory());
  mkdirSync(join(directory, "node_modules"));
  symlinkSync(ROOT, join(directory, "node_modules/raft-kv"));
  writeFileSync(join(directory, "program.cjs"), PROGRAM);
  return directory;
}

async function outputOf(directory: string, ...args: readonly string[]): Promise<string> {
  const { output, errors } = await startCommand(process.execPath, args, {}, directory).ended;
  return output || errors;
}

/** The usual banner for an ESM bundle that contains CommonJS packages. */
const REQUIRE = `import { createRequire } from "node:module";
const require = createRequire(import.meta.url);`;

test.each([
  ["cjs", ""],
  ["esm", REQUIRE],
  ["esm", ""],
] as const)("the error in a %s bundle names the setting that fixes it", async (format, js) => {
  const directory = project();
  const kind = format === "esm" ? "mjs" : "cjs";
  writeFileSync(join(directory, "program.mjs"), `import { createNode } from "raft-kv";${CALLS}`);
  const bundle = (outfile: string, external: string[]) =>
    buildSync({
      ...{ absWorkingDir: directory, entryPoints: [`program.${kind}`], outfile, external, format },
      ...{ bundle: true, platform: "node", logLevel: "silent", banner: { js } },
    });
  // The application's manifest is where raft-kv expects its own.
  writeFileSync(join(directory, "package.json"), '{ "name": "a-service" }');
  bundle(`dist/whole.${kind}`, []);
  const said = await outputOf(directory, `dist/whole.${kind}`);
  expect(said).toMatch(/^INTERNAL fix .*the package was inlined by a bundler/);
  for (const setting of ["--external:raft-kv", "externals:", "serverExternalPackages"]) {
    expect(said).toContain(setting);
  }
  expect(said).not.toContain("npm install");
  bundle(`dist/apart.${kind}`, ["raft-kv"]);
  expect(await outputOf(directory, `dist/apart.${kind}`)).toBe("it works\n");
});

test("the load error names the Node.js flag that blocks addons or file access", async () => {
  const directory = project();
  const files = (...paths: string[]) => paths.map((path) => `--allow-fs-read=${path}`);
  const all = files("*");
  expect(await outputOf(directory, "--no-addons", "program.cjs")).toMatch(/without --no-addons/);
  expect(await outputOf(directory, PERMISSION, ...all, "program.cjs")).toMatch(
    /with --allow-addons/,
  );
  const allowed = [PERMISSION, "--allow-addons"];
  expect(await outputOf(directory, ...allowed, ...all, "program.cjs")).toBe("it works\n");
  const some = files(`${directory}/*`, `${ROOT}/dist/*`, `${ROOT}/package.json`);
  const refused = await outputOf(directory, ...allowed, ...some, "program.cjs");
  expect(refused).toMatch(/^INTERNAL fix .*denies read access.*\n.*--allow-fs-read/);
});

test("the error for a missing binary explains how to install it", async () => {
  const directory = project();
  const installed = join(directory, "lacking/node_modules/raft-kv");
  cpSync(join(ROOT, "dist"), join(installed, "dist"), { recursive: true });
  cpSync(join(ROOT, "package.json"), join(installed, "package.json"));
  writeFileSync(join(directory, "lacking/program.cjs"), PROGRAM);
  const said = await outputOf(directory, "lacking/program.cjs");
  expect(said).toMatch(/`npm install` again/);
  expect(said).toContain("outputFileTracingIncludes");
  // With pnpm, Next.js copies the loader but not the binary.
  cpSync(join(ROOT, "native/binding.cjs"), join(installed, "native/binding.cjs"));
  expect(await outputOf(directory, "lacking/program.cjs")).toContain(
    "./node_modules/.pnpm/raft-kv*",
  );
});

const BINARY = readdirSync(join(ROOT, "native")).find((name) =>
  name.startsWith(`raft-kv.${process.platform}-${process.arch}`),
)!;

/** Runs the program with a copy of raft-kv whose binary has been modified. */
function outputWithBinary(modify: (binary: Buffer) => void): Promise<string> {
  const directory = scratchDirectory();
  const installed = join(directory, "node_modules/raft-kv");
  const files = ["package.json", "dist/index.cjs", "dist/implementation.cjs", "native/binding.cjs"];
  for (const file of files) cpSync(join(ROOT, file), join(installed, file));
  const binary = readFileSync(join(ROOT, "native", BINARY));
  modify(binary);
  writeFileSync(join(installed, "native", BINARY), binary);
  writeFileSync(join(directory, "program.cjs"), PROGRAM);
  return outputOf(directory, "program.cjs");
}

test.runIf(BINARY.endsWith("-gnu.node")).each([
  ["GLIBC_2.17", "GLIBC_2.99", /needs glibc 2\.99, but this system has 2\.\d+/],
  ["libc.so.6", "libq.so.6", /libq\.so\.6: cannot open shared object file/],
])("the error names the missing dependency when %s becomes %s", async (from, to, reason) => {
  const output = await outputWithBinary((binary) => binary.write(to, binary.indexOf(`${from}\0`)));
  expect(output).toMatch(/^INTERNAL fix /);
  expect(output).toMatch(reason);
  expect(output).not.toContain("--omit=optional");
});

test("the error for a damaged binary names the file", async () => {
  const output = await outputWithBinary((binary) => binary.fill(0, 0, 64));
  expect(output).toContain("the system rejected it");
  expect(output).toContain(BINARY);
  expect(output).not.toContain("Cannot find");
});
