/**
 * Packs, installs the tarballs into an empty project where no Rust is to be found, and runs small
 * programs there: what a user of the published package has.
 */
import {
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { pathToFileURL } from "node:url";
import { pack } from "./pack.mjs";
import { attempt, ROOT, run, script } from "./steps.mjs";

const PROGRAMS = join(ROOT, "test/package");
/** What projects get, beside the types that raft-kv itself is compiled with. */
const NEWER_TYPES = ["@types/node@25", "@types/node@26"];
/** What TypeScript 5 makes of `module: "commonjs"` alone, as in projects of NestJS 10. */
const NODE10 = "--module commonjs --moduleResolution node10 --ignoreDeprecations 6.0".split(" ");

/**
 * Runs every check and counts.
 * @returns {Promise<import("./test.mjs").Count>}
 */
export async function testPackage() {
  const project = mkdtempSync(join(tmpdir(), "raft-kv-package-"));
  const env = { ...process.env, PATH: pathWithoutRust() };
  const bin = (/** @type {string} */ name) => join(ROOT, "node_modules/.bin", name);
  /** @type {import("./test.mjs").Count} */
  const count = { passed: 0, failed: [] };
  /**
   * @param {string} name
   * @param {string} command
   * @param {readonly string[]} args
   * @param {string} [refusal] the command is to fail, and to say this
   */
  const check = async (name, command, args, refusal) => {
    const options = { cwd: project, env, quiet: true };
    const { output, errors, code } = await attempt(command, args, options);
    const isRight = refusal === undefined ? code === 0 : code !== 0 && errors.includes(refusal);
    console.log(`${isRight ? "ok    " : "FAILED"} ${name}`);
    if (isRight) count.passed += 1;
    else {
      console.log(output + errors);
      count.failed.push(`packed tarball: ${name}`);
    }
  };
  try {
    const tarballs = await pack(join(project, "tarballs"));
    const manifest = { name: "a-user-of-raft-kv", private: true, version: "1.0.0" };
    writeFileSync(join(project, "package.json"), JSON.stringify(manifest));
    cpSync(PROGRAMS, project, { recursive: true });
    const install = ["install", "--prefer-offline", "--no-audit", "--no-fund", ...tarballs];
    await run("npm", install, { cwd: project, env, quiet: true });
    for (const node of [process.execPath, ...furtherNodes()]) {
      const version = await run(node, ["--version"], { quiet: true });
      for (const program of readdirSync(PROGRAMS).filter((name) => /\.[cm]js$/.test(name))) {
        await check(`${program} runs on Node.js ${version.trim()}`, node, [program]);
      }
    }
    const typeRoots = ["--typeRoots", join(ROOT, "node_modules/@types")];
    await check("programs type-check", bin("tsc"), ["-p", ".", ...typeRoots]);
    const node10 = ["-p", ".", ...typeRoots, ...NODE10];
    await check("programs type-check where `exports` are not read", bin("tsc"), node10);
    // The compiler reads the package's declarations too: Node.js's types change under them.
    for (const newer of NEWER_TYPES) {
      const types = ["install", "--prefer-offline", "--no-audit", "--no-fund", newer];
      if ((await attempt("npm", types, { cwd: project, env, quiet: true })).code === 0) {
        const roots = ["--typeRoots", join(project, "node_modules/@types")];
        await check(`programs type-check with ${newer}`, bin("tsc"), ["-p", ".", ...roots]);
      } else {
        console.log(`skipped type-check with ${newer}: npm cannot install it`);
      }
    }
    const [facade] = tarballs;
    await check("publint", bin("publint"), ["run", "--strict", String(facade)]);
    await check("are the types wrong", bin("attw"), [String(facade)]);
    const flags = ["--allow-git=root", "--no-audit", "--no-fund"];
    const sources = ["install", ...flags, await commitSources(project)];
    await check("a git URL asks for Rust", "npm", sources, "Install Rust");
    return count;
  } finally {
    rmSync(project, { recursive: true });
  }
}

/**
 * Makes a repository of what npm runs when it is given a git URL, without the development dependencies
 * that it would install first, and returns such a URL.
 * @param {string} project
 */
async function commitSources(project) {
  const folder = join(project, "sources");
  for (const path of ["scripts", "Cargo.toml"]) {
    cpSync(join(ROOT, path), join(folder, path), { recursive: true });
  }
  const manifest = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8"));
  delete manifest.devDependencies;
  writeFileSync(join(folder, "package.json"), JSON.stringify(manifest));
  const author = ["-c", "user.name=raft-kv", "-c", "user.email=raft-kv@localhost"];
  const commit = [...author, "commit", "--no-gpg-sign", "--message", "Sources"];
  for (const args of [["init"], ["add", "."], commit]) {
    await run("git", args, { cwd: folder, quiet: true });
  }
  return `git+${pathToFileURL(folder).href}`;
}

/** Other versions of Node.js to try: `RAFT_KV_TEST_NODES` lists their binaries as PATH does. */
function furtherNodes() {
  return (process.env.RAFT_KV_TEST_NODES ?? "").split(delimiter).filter((path) => path !== "");
}

function pathWithoutRust() {
  const folders = (process.env.PATH ?? "").split(delimiter);
  return folders.filter((folder) => !existsSync(join(folder, "cargo"))).join(delimiter);
}

if (process.argv[1] === import.meta.filename) {
  await script(async () => {
    const { passed, failed } = await testPackage();
    console.log(`${passed} passed, ${failed.length} failed`);
    if (failed.length > 0) process.exitCode = 1;
  });
}
