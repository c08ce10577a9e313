/** Helpers shared by all scripts: running commands, and timed steps with a heading. */
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

/** The root of the repository. */
export const ROOT = fileURLToPath(new URL("..", import.meta.url));

// Keeps the credentials that tests and benchmarks generate out of the real home directory.
process.env.RAFT_KV_HOME ??= join(ROOT, "target");

/** An expected failure, printed without a stack trace. */
export class ScriptError extends Error {}

/**
 * @typedef {object} Count the results of a test step
 * @property {number} passed
 * @property {string[]} failed
 * @property {[name: string, milliseconds: number][]} [durations]
 */

/**
 * @typedef {object} RunOptions
 * @property {string} [cwd] where to run; the root of the repository by default
 * @property {NodeJS.ProcessEnv} [env] its environment
 * @property {boolean} [quiet] return its output, and print it only when it fails
 * @property {boolean} [interactive] let it read the terminal
 */

/**
 * Runs a command and throws if it fails. With `quiet`, resolves to its standard output.
 * @param {string} command
 * @param {readonly string[]} args
 * @param {RunOptions} [options]
 * @returns {Promise<string>}
 */
export async function run(command, args, options = {}) {
  const { output, errors, code } = await attempt(command, args, options);
  if (code === 0) return output;
  process.stdout.write(options.quiet ? output + errors : errors);
  throw new ScriptError(`${command} ${args.join(" ")} exited with code ${code}`);
}

/**
 * Like `run`, but a failure is returned and not thrown.
 * @param {string} command
 * @param {readonly string[]} args
 * @param {RunOptions} [options]
 * @returns {Promise<{ output: string, errors: string, code: number }>}
 */
export function attempt(command, args, options = {}) {
  return new Promise((resolve) => {
    const entry = process.platform === "win32" ? entryScriptOf(command) : undefined;
    const [file, argv] = entry ? [process.execPath, [entry, ...args]] : [command, args];
    const input = options.interactive ? "inherit" : "ignore";
    const child = spawn(file, argv, {
      cwd: options.cwd ?? ROOT,
      env: options.env ?? process.env,
      stdio: options.quiet ? ["ignore", "pipe", "pipe"] : [input, "inherit", "inherit"],
    });
    let output = "";
    let errors = "";
    child.stdout?.setEncoding("utf8").on("data", (text) => {
      output += text;
    });
    child.stderr?.setEncoding("utf8").on("data", (text) => {
      errors += text;
    });
    child.on("error", ({ message }) => resolve({ output, errors: message, code: 127 }));
    child.on("close", (code) => resolve({ output, errors, code: code ?? 128 }));
  });
}

/**
 * Finds the JavaScript file behind `npm` or a command in node_modules/.bin. On Windows these are
 * batch files, which need a shell, and the shell cannot pass arguments that contain line breaks.
 * @param {string} command
 * @returns {string | undefined}
 */
function entryScriptOf(command) {
  if (command === "npm") {
    const { npm_execpath: running } = process.env;
    if (running?.endsWith("npm-cli.js")) return running;
    return join(dirname(process.execPath), "node_modules/npm/bin/npm-cli.js");
  }
  if (basename(dirname(command)) !== ".bin") return undefined;
  const { packages } = JSON.parse(readFileSync(join(ROOT, "package-lock.json"), "utf8"));
  for (const name of Object.keys(packages[""].devDependencies)) {
    const entry = packages[`node_modules/${name}`].bin?.[basename(command)];
    if (entry !== undefined) return join(ROOT, "node_modules", name, entry);
  }
  return undefined;
}

/**
 * Runs a tool out of node_modules.
 * @param {string} tool
 * @param {readonly string[]} args
 * @param {RunOptions} [options]
 */
export function tool(tool, args, options) {
  return run(`${ROOT}node_modules/.bin/${tool}`, args, options);
}

/**
 * Runs a step, printing its name and duration.
 * @template T
 * @param {string} name
 * @param {() => Promise<T>} work
 * @returns {Promise<T>}
 */
export async function step(name, work) {
  const start = performance.now();
  console.log(`\n== ${name}`);
  const seconds = () => `${((performance.now() - start) / 1000).toFixed(1)} s`;
  try {
    const result = await work();
    console.log(`== ${name}: done in ${seconds()}`);
    return result;
  } catch (error) {
    console.log(`== ${name}: FAILED after ${seconds()}`);
    throw error;
  }
}

/**
 * Runs a script's main function; a failure is printed and becomes the exit code.
 * @param {() => Promise<void>} main
 */
export async function script(main) {
  try {
    await main();
  } catch (error) {
    console.error(error instanceof ScriptError ? `\n${error.message}` : error);
    process.exitCode = 1;
  }
}
