/**
 * Runs and type-checks the code in the documentation. A page's `ts` blocks form one program, whose
 * output must match the comments after its `console.log` calls.
 */
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join, posix, sep } from "node:path";
import { fileURLToPath } from "node:url";
import { transformSync } from "esbuild";
import { expect, it } from "vitest";
import { attempt } from "../../../scripts/steps.mjs";
import { ERROR_CODES } from "../../../ts/base/errors.ts";
import { readArguments } from "../../../ts/tools/cli/arguments.ts";
import type { CliCommand } from "../../../ts/tools/cli/command.ts";
import { COMMANDS_BY_SECTION } from "../../../ts/tools/cli/commands.ts";
import { scratchDirectory } from "../../integration/process/support/programs.ts";

const ROOT = fileURLToPath(new URL("../../../", import.meta.url));
/** Other packages that programs in the documents use. */
const USED = [
  ...["@nestjs", "@opentelemetry", "@types", "express", "express-rate-limit", "express-session"],
  ...["fastify", "keyv", "rate-limiter-flexible", "socket.io", "unstorage", "zod"],
];
const pages = readdirSync(join(ROOT, "docs"), { recursive: true, encoding: "utf8" })
  .map((name) => name.replaceAll(sep, "/"))
  .filter((name) => name.endsWith(".md") && dirname(name) !== "internals");

/** Required by NestJS. */
const DECORATORS = { experimentalDecorators: true };

function textOf(page: string): string {
  return readFileSync(join(ROOT, "docs", page), "utf8");
}

function blocksOf(page: string): string[] {
  return [...textOf(page).matchAll(/^```ts\n(.*?)^```$/gms)].map(([, block = ""]) => block);
}

/** Each block of the README is a program of its own, which leaves its node running. */
const inReadme = blocksOf("../README.md").map(
  (block, at) => [`README-${at + 1}`, `${block}await RaftFleet.close();`] as const,
);
const programs = [
  ...pages.map((page) => [page, blocksOf(page).join("\n")] as const).filter(([, text]) => text),
  ...inReadme,
];

/** A directory in which programs find the package by its name. */
function project(): string {
  const directory = scratchDirectory();
  mkdirSync(join(directory, "node_modules"));
  // On Windows only a junction needs no privilege. Other systems ignore the type.
  symlinkSync(ROOT, join(directory, "node_modules/raft-kv"), "junction");
  for (const name of USED) {
    symlinkSync(
      join(ROOT, "node_modules", name),
      join(directory, "node_modules", name),
      "junction",
    );
  }
  writeFileSync(join(directory, "package.json"), '{ "type": "module" }');
  return directory;
}

for (const [page, program] of programs) {
  it(`${page}: its program prints the documented output`, async () => {
    const promised = [...program.matchAll(/\bconsole\.log\(.*\);? \/\/ (.*)$/gm)].map(
      ([, at]) => at,
    );
    expect(promised.length).toBe(program.split("console.log(").length - 1);
    const directory = project();
    const tsconfigRaw = { compilerOptions: DECORATORS };
    const options = { loader: "ts", target: "node26", tsconfigRaw } as const;
    const { code } = transformSync(program, options);
    writeFileSync(join(directory, "program.mjs"), code);
    const ended = await attempt(process.execPath, ["program.mjs"], { cwd: directory, quiet: true });
    expect(ended.errors).toBe("");
    expect(ended.output.trim().split("\n")).toEqual(promised);
    expect(ended.code).toBe(0);
  });
}

it("every program in the docs type-checks", async () => {
  expect(programs.length).toBeGreaterThan(25);
  const directory = project();
  for (const [page, program] of programs) {
    writeFileSync(join(directory, `${page.replaceAll("/", "-")}.mts`), program);
  }
  const compilerOptions = {
    ...{ target: "esnext", lib: ["esnext"], module: "nodenext" },
    ...{ strict: true, noEmit: true, skipLibCheck: true, types: ["node"] },
    ...{ typeRoots: [join(ROOT, "node_modules/@types")], ...DECORATORS },
  };
  writeFileSync(join(directory, "tsconfig.json"), JSON.stringify({ compilerOptions }));
  const tsc = join(ROOT, "node_modules/.bin/tsc");
  const { output, code } = await attempt(tsc, ["-p", directory], { quiet: true });
  expect(output).toBe("");
  expect(code).toBe(0);
});

it("the docs use only existing CLI commands and options", () => {
  const verbs = new Map(
    Object.values(COMMANDS_BY_SECTION)
      .flat()
      .map((verb) => [verb.name, verb]),
  );
  let checked = 0;
  for (const page of pages) {
    const blocks = [...textOf(page).matchAll(/^```sh\n(.*?)^```$/gms)].map(([, block]) => block);
    for (const [, line = ""] of blocks.join("\n").matchAll(/\bnpx raft-kv ([^\n#|>;]+)/g)) {
      const [name = "", ...words] = line.trim().split(/\s+/);
      const verb = verbs.get(name);
      expect(verb, `${page}: ${line}`).toBeDefined();
      expect(() => readArguments(verb as CliCommand, words), `${page}: ${line}`).not.toThrow();
      checked++;
    }
  }
  expect(checked).toBeGreaterThan(15);
});

it("the docs index lists every page, and links between pages resolve", () => {
  const readme = textOf("README.md");
  for (const page of pages) {
    if (page !== "README.md") expect(readme).toContain(`](${page})`);
    for (const [, target = ""] of textOf(page).matchAll(/\]\(([\w-]+\.md)[^)]*\)/g)) {
      expect(pages, page).toContain(posix.join(dirname(page), target));
    }
  }
});

it("the error reference lists every error code", () => {
  const rows = [...textOf("reference/errors.md").matchAll(/^\| `([A-Z_]+)` \|/gm)].map(
    ([, code]) => code,
  );
  expect(rows).toEqual(ERROR_CODES);
});
