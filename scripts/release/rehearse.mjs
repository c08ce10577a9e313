/**
 * `npm run release:rehearse [-- DIR]`: publishes to a temporary registry on loopback, installs
 * raft-kv from it without Rust, and runs the README's examples. It uses the tarballs in DIR, or else
 * builds and packs this checkout. Part of `npm run test:long`.
 */
import assert from "node:assert/strict";
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join, resolve } from "node:path";
import { transformSync } from "esbuild";
import { build } from "../build.mjs";
import { pack } from "../pack.mjs";
import { attempt, ROOT, run, script, step } from "../steps.mjs";
import { pathWithoutRust } from "../toolchain.mjs";
import { startRegistry } from "./registry.mjs";
import { platformFlags, readRelease } from "./tarballs.mjs";

/**
 * @typedef {object} Rehearsal
 * @property {string} scratch a temporary directory
 * @property {string} folder the directory of the tarballs
 * @property {import("./tarballs.mjs").Release} release
 * @property {import("./registry.mjs").Registry} registry
 */

/**
 * An environment without Rust, and without the caller's npm settings, cache and credentials.
 * @param {Rehearsal} rehearsal
 * @returns {NodeJS.ProcessEnv}
 */
function isolatedEnvironment({ scratch, registry }) {
  const excluded = /^(npm_|napi_rs_|actions_id_token_|force_color$)|proxy$/i;
  return {
    ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !excluded.test(name))),
    PATH: pathWithoutRust(),
    npm_config_registry: registry.url,
    npm_config_userconfig: join(scratch, "user.npmrc"),
    npm_config_globalconfig: join(scratch, "global.npmrc"),
    npm_config_cache: join(scratch, "cache"),
    npm_config_audit: "false",
    npm_config_update_notifier: "false",
  };
}

/**
 * Runs the workflow's publish script, and lists the packages that it published.
 * @param {Rehearsal} rehearsal
 * @param {string} [token]
 */
async function publish(rehearsal, token = rehearsal.registry.ownerToken) {
  const { folder, release, registry } = rehearsal;
  const flags = ["--tag", `v${release.main.version}`, "--registry", registry.url];
  const args = ["scripts/release/publish.mjs", folder, ...flags];
  const scope = registry.url.replace(/^http:/, "");
  const env = { ...isolatedEnvironment(rehearsal), [`npm_config_${scope}:_authToken`]: token };
  const { output, errors, code } = await attempt(process.execPath, args, { env, quiet: true });
  return { code, published: output.match(/(?<=^published ).*/gm) ?? [], log: output + errors };
}

/** @param {Rehearsal} rehearsal */
async function checkRerun(rehearsal) {
  const { main, platforms } = rehearsal.release;
  const partial = await publish(rehearsal, rehearsal.registry.limitedToken);
  const names = platforms.map(({ name }) => name);
  assert.deepEqual([partial.code, partial.published], [1, names], partial.log);
  const rerun = await publish(rehearsal);
  assert.deepEqual([rerun.code, rerun.published], [0, [main.name]], rerun.log);
}

/**
 * Tries to publish the release again, with a modified main package from the commit `gitHead`.
 * @param {Rehearsal} rehearsal
 * @param {string} gitHead
 */
async function publishRebuild(rehearsal, gitHead) {
  const { path, ...manifest } = rehearsal.release.main;
  const cwd = mkdtempSync(join(rehearsal.scratch, "rebuild-"));
  cpSync(rehearsal.folder, cwd, { recursive: true });
  await run("tar", ["-xzf", basename(path)], { cwd });
  writeFileSync(join(cwd, "package/package.json"), JSON.stringify({ ...manifest, gitHead }));
  await run("tar", ["-czf", basename(path), "package"], { cwd });
  return publish({ ...rehearsal, folder: cwd });
}

/** @param {Rehearsal} rehearsal */
async function checkRebuild(rehearsal) {
  const other = await publishRebuild(rehearsal, "0".repeat(40));
  assert.equal(other.code, 1, other.log);
  assert.match(other.log, /already published from other sources/);
  const { gitHead } = rehearsal.release.main;
  // Only tarballs that were packed in the workflow record their commit.
  if (gitHead === undefined) return;
  const same = await publishRebuild(rehearsal, gitHead);
  assert.deepEqual([same.code, same.published], [0, []], same.log);
}

/**
 * Installs raft-kv from the registry into a new project, and returns the project's directory.
 * @param {Rehearsal} rehearsal
 * @param {readonly string[]} [flags]
 */
async function install(rehearsal, flags = []) {
  const cwd = mkdtempSync(join(rehearsal.scratch, "project-"));
  writeFileSync(join(cwd, "package.json"), '{ "private": true }');
  const env = isolatedEnvironment(rehearsal);
  await run("npm", ["install", "raft-kv", ...flags], { cwd, env, quiet: true });
  return cwd;
}

/** @param {Rehearsal} rehearsal */
async function checkPlatforms(rehearsal) {
  const licence = readFileSync(join(ROOT, "LICENSE"), "utf8");
  for (const platform of rehearsal.release.platforms) {
    const modules = join(await install(rehearsal, platformFlags(platform)), "node_modules");
    const installed = readdirSync(modules).filter((name) => !name.startsWith("."));
    assert.deepEqual(installed.sort(), ["raft-kv", platform.name]);
    for (const name of installed) {
      assert.equal(readFileSync(join(modules, name, "LICENSE"), "utf8"), licence);
    }
    console.log(installed.join(", "));
  }
}

/** @param {Rehearsal} rehearsal */
async function checkReadme(rehearsal) {
  const cwd = await install(rehearsal);
  const readme = readFileSync(join(cwd, "node_modules/raft-kv/README.md"), "utf8");
  for (const [, example = ""] of readme.matchAll(/```ts\r?\n(.*?)```/gs)) {
    const expected = example.match(/(?<=^console\.log\(.*\); \/\/ ).*/gm);
    const { code } = transformSync(example, { loader: "ts", target: "node26" });
    // The example leaves its node running.
    const exit = 'process.stdout.write("", () => process.exit());';
    writeFileSync(join(cwd, "first.mjs"), code + exit);
    const env = isolatedEnvironment(rehearsal);
    const output = await run(process.execPath, ["first.mjs"], { cwd, env, quiet: true });
    process.stdout.write(output);
    assert.deepEqual(output.trim().split("\n"), expected);
  }
}

await script(async () => {
  const [given] = process.argv.slice(2);
  const scratch = mkdtempSync(join(tmpdir(), "raft-kv-rehearsal-"));
  const folder = resolve(given ?? join(scratch, "tarballs"));
  let registry;
  try {
    if (given === undefined) {
      await build();
      await step("pack", () => pack(folder));
    }
    const release = await readRelease(folder);
    registry = await step("start a registry", () => startRegistry(join(scratch, "registry")));
    const rehearsal = { scratch, folder, release, registry };
    await step("a rerun completes a partial release", () => checkRerun(rehearsal));
    await step("a rerun from another commit is rejected", () => checkRebuild(rehearsal));
    await step("each platform installs its binary and licence", () => checkPlatforms(rehearsal));
    await step("the README examples run without Rust", () => checkReadme(rehearsal));
  } finally {
    registry?.close();
    rmSync(scratch, { recursive: true });
  }
});
