/**
 * What docs/bundlers.md says, tried with webpack and Next.js, which npm brings: with the page's line a
 * program works, and without it the program is told that line. Part of `npm run test:long`.
 */
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { inProject, NEXT, NEXT_ENV, NEXT_PACKAGES, START_MS_MAX, startNext } from "./projects.mjs";
import { attempt, ROOT, run, ScriptError, script, step } from "./steps.mjs";

const PROGRAMS = join(ROOT, "test/bundlers");
const PAGE = readFileSync(join(ROOT, "docs/bundlers.md"), "utf8");
const WORKS = "visit 1";

/**
 * The line that the page's table has for a bundler.
 * @param {string} bundler
 */
function lineFor(bundler) {
  const row = PAGE.split("\n").find((text) => text.startsWith(`| ${bundler}`));
  const line = row?.split("|").at(-2)?.trim().replaceAll("`", "");
  if (line === undefined) throw new ScriptError(`docs/bundlers.md has no line for ${bundler}`);
  return line;
}

/** The settings that the page gives for `output: "standalone"`, as a module. */
function standaloneSettings() {
  const [, settings] = /```js\n(\/\/ next\.config\.js\n.*?)```/s.exec(PAGE) ?? [];
  if (settings === undefined) throw new ScriptError("docs/bundlers.md has no next.config.js");
  return settings;
}

/**
 * @param {string} what
 * @param {string} said
 * @param {string} wanted
 */
function expect(what, said, wanted) {
  if (!said.includes(wanted)) throw new ScriptError(`${what} says, without "${wanted}":\n${said}`);
  console.log(`ok    ${what}`);
}

/** @param {string} project */
async function tryWebpack(project) {
  const line = lineFor("webpack");
  const options = { cwd: project, quiet: true };
  const trials = /** @type {const} */ ([
    ["a bundle by webpack", "", line],
    ["a bundle by webpack with the line", line, WORKS],
  ]);
  for (const [name, settings, wanted] of trials) {
    const config = `{ mode: "production", target: "node", entry: "./program.mjs", ${settings} }`;
    const bundler = `require("webpack")(${config}, (error) => { if (error) throw error; });`;
    await run(process.execPath, ["-e", bundler], options);
    const { output } = await attempt(process.execPath, ["dist/main.js"], options);
    expect(name, output, wanted);
  }
}

/** @param {string} project */
async function tryNext(project) {
  const line = lineFor("Next.js");
  const trials = /** @type {const} */ ([
    ["without the line", "module.exports = {};", [NEXT, "start"], line],
    ["with the line", `module.exports = { ${line} };`, [NEXT, "start"], WORKS],
    ["standalone", standaloneSettings(), [".next/standalone/server.js"], WORKS],
  ]);
  for (const bundler of ["--turbopack", "--webpack"]) {
    for (const [name, config, server, wanted] of trials) {
      writeFileSync(join(project, "next.config.js"), config);
      rmSync(join(project, ".next"), { recursive: true, force: true });
      await run(process.execPath, [NEXT, "build", bundler], {
        cwd: project,
        env: NEXT_ENV,
        quiet: true,
      });
      const said = await answerOf(project, server);
      expect(`Next.js ${bundler}, ${name}`, said, wanted);
    }
  }
}

/**
 * Starts a server, and returns what it answers to the first request.
 * @param {string} project
 * @param {readonly string[]} server
 */
async function answerOf(project, server) {
  const signal = AbortSignal.timeout(START_MS_MAX);
  const { url, kill } = await startNext(project, server);
  try {
    return await (await fetch(`${url}/visits`, { signal })).text();
  } finally {
    await kill();
  }
}

await script(() =>
  inProject(PROGRAMS, ["webpack", ...NEXT_PACKAGES], async (project) => {
    await step("webpack", () => tryWebpack(project));
    await step("Next.js", () => tryNext(project));
  }),
);
