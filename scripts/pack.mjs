/**
 * `npm run pack:local -- DIR`: creates tarballs of the main package and this platform's binary
 * package. With `--all`, as in a release, it packs every platform in package.json from the binaries
 * in native/, and fails if one is missing. `--no-build` packs whichever binaries are there.
 */
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { parseTriple } from "@napi-rs/cli";
import { build, PACKED_PROFILE } from "./build.mjs";
import { ROOT, run, ScriptError, script } from "./steps.mjs";

/** Fields of package.json that matter to users of the package. */
const PUBLIC_FIELDS = [
  ...["name", "version", "description", "license", "type", "engines", "bin"],
  ...["main", "module", "types", "exports", "files", "dependencies"],
  ...["peerDependencies", "peerDependenciesMeta"],
];
/** Maps Rust's libc names to npm's. */
const LIBC = new Map([
  ["gnu", "glibc"],
  ["musl", "musl"],
]);

/** @typedef {ReturnType<typeof parseTriple>} Target */

const manifest = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8"));
/** @type {readonly Target[]} */
export const TARGETS = manifest.napi.targets.map((/** @type {string} */ triple) =>
  parseTriple(triple),
);

/**
 * Returns the file name of a platform's binary in native/.
 * @param {Target} target
 */
export function binaryOf({ platformArchABI }) {
  return `${manifest.napi.binaryName}.${platformArchABI}.node`;
}

/**
 * Packs into `folder` and returns the tarball paths, the main package first.
 * @param {string} folder
 * @param {{ all?: boolean }} [options] `all`: require a binary for every platform
 * @returns {Promise<string[]>}
 */
export async function pack(folder, { all = false } = {}) {
  const built = TARGETS.filter((target) => existsSync(join(ROOT, "native", binaryOf(target))));
  const missing = TARGETS.filter((target) => !built.includes(target));
  if (built.length === 0 || (all && missing.length > 0)) {
    const names = missing.map(binaryOf).join(", ");
    throw new ScriptError(
      `native/ lacks ${names}: \`npm run build\` builds the binary for this platform`,
    );
  }
  const staging = mkdtempSync(join(tmpdir(), "raft-kv-pack-"));
  try {
    const sources = [stageFacade(staging, built), ...built.map((target) => stage(staging, target))];
    mkdirSync(folder, { recursive: true });
    const tarballs = [];
    for (const source of sources) {
      const args = ["pack", "--ignore-scripts", "--pack-destination", folder];
      const name = await run("npm", args, { cwd: source, quiet: true });
      tarballs.push(join(folder, name.trim()));
    }
    return tarballs;
  } finally {
    rmSync(staging, { recursive: true });
  }
}

/** @param {Target} target */
function packageOf({ platformArchABI }) {
  return `${manifest.name}-${platformArchABI}`;
}

/**
 * Stages the main package. Its optional dependencies let npm pick the matching binary.
 * @param {string} staging
 * @param {readonly Target[]} targets
 */
function stageFacade(staging, targets) {
  const folder = join(staging, "facade");
  for (const path of ["dist", "native/binding.cjs", "README.md"]) {
    cpSync(join(ROOT, path), join(folder, path), { recursive: true, errorOnExist: true });
  }
  const fields = PUBLIC_FIELDS.filter((name) => name in manifest);
  const facade = Object.fromEntries(fields.map((name) => [name, manifest[name]]));
  const binaries = targets.map((target) => [packageOf(target), manifest.version]);
  writeMetadata(folder, { ...facade, optionalDependencies: Object.fromEntries(binaries) });
  return folder;
}

/**
 * Stages a platform package, which contains the binary.
 * @param {string} staging
 * @param {Target} target
 */
function stage(staging, target) {
  const { platformArchABI, platform, arch, abi } = target;
  const folder = join(staging, platformArchABI);
  const file = binaryOf(target);
  mkdirSync(folder);
  cpSync(join(ROOT, "native", file), join(folder, file));
  const { version, license, engines } = manifest;
  const description = `The native engine of ${manifest.name} for ${platformArchABI}`;
  const libc = LIBC.get(abi ?? "");
  writeMetadata(folder, {
    name: packageOf(target),
    version,
    description,
    license,
    engines,
    os: [platform],
    cpu: [arch],
    ...(libc && { libc: [libc] }),
    main: file,
    files: [file],
  });
  return folder;
}

/**
 * Writes a staged package's manifest and licence.
 * @param {string} folder
 * @param {object} fields
 */
function writeMetadata(folder, fields) {
  const text = JSON.stringify({ ...fields, ...sourceFields() }, null, 2);
  writeFileSync(join(folder, "package.json"), `${text}\n`);
  cpSync(join(ROOT, "LICENSE"), join(folder, "LICENSE"));
}

/** Names the workflow's repository and commit. npm checks the repository against the provenance. */
function sourceFields() {
  const { GITHUB_SERVER_URL: server, GITHUB_REPOSITORY: name, GITHUB_SHA: gitHead } = process.env;
  if (!server || !name) return {};
  return { repository: { type: "git", url: `git+${server}/${name}.git` }, gitHead };
}

if (import.meta.main) {
  await script(async () => {
    const words = process.argv.slice(2);
    const all = words.includes("--all");
    const [folder] = words.filter((word) => !word.startsWith("-"));
    if (folder === undefined)
      throw new ScriptError("usage: npm run pack:local -- DIR [--all | --no-build]");
    if (!all && !words.includes("--no-build")) await build(PACKED_PROFILE);
    for (const path of await pack(resolve(folder), { all })) console.log(path);
  });
}
