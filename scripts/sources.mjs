/** Source fingerprints, used to skip up-to-date build steps and to detect stale generated files. */
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, relative, sep } from "node:path";
import { ROOT } from "./steps.mjs";

/** The generated declarations of the addon; committed, so that types check without a build. */
export const BINDING_TYPES = join(ROOT, "native/binding.d.cts");

/**
 * Every file under a folder, sorted, without build output.
 * @param {string} folder
 * @returns {string[]}
 */
export function filesUnder(folder) {
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((path) => !relative(folder, path).split(sep).includes("target"))
    .sort();
}

/**
 * A hash over the names and contents of files.
 * @param {readonly string[]} files
 * @param {readonly string[]} [extra] other things that the result depends on
 */
export function fingerprint(files, extra = []) {
  const hash = createHash("sha256");
  for (const file of files) {
    hash
      .update(`${relative(ROOT, file)}\n`)
      .update(readFileSync(file))
      .update("\n");
  }
  for (const text of extra) hash.update(`${text}\n`);
  return hash.digest("hex");
}

/**
 * Runs a step that depends only on the TypeScript sources, unless it has already succeeded with the
 * same sources and tools.
 * @param {string} name
 * @param {() => Promise<unknown>} work
 */
export async function onceFor(name, work) {
  const settings = readdirSync(ROOT).filter((file) => /\.json$/.test(file));
  const files = [...settings.map((file) => join(ROOT, file)), BINDING_TYPES];
  const folders = ["ts", "scripts"].flatMap((folder) => filesUnder(join(ROOT, folder)));
  const sources = fingerprint([...files.filter(existsSync), ...folders], [process.version]);
  const stamp = stampOf(name);
  if (existsSync(stamp) && readFileSync(stamp, "utf8") === sources) {
    console.log("up to date");
    return;
  }
  invalidate(name);
  await work();
  mkdirSync(dirname(stamp), { recursive: true });
  writeFileSync(stamp, sources);
}

/**
 * Invalidates a step's stamp, so that `onceFor` runs it again.
 * @param {string} name
 */
export function invalidate(name) {
  rmSync(stampOf(name), { force: true });
}

/** @param {string} name */
function stampOf(name) {
  return join(ROOT, "target/done", name);
}

/** Tests and documentation, which do not affect the addon. */
const NON_SOURCES = /[\\/]tests[\\/]|_tests\.rs$|\.md$/;

/** Hashes the addon's sources and target platform. */
export function engineFingerprint() {
  const cargo = ["Cargo.toml", "Cargo.lock"].map((name) => join(ROOT, name));
  const { name, version, napi } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8"));
  const names = JSON.stringify([name, version, napi.binaryName, napi.packageName]);
  const crates = filesUnder(join(ROOT, "crates")).filter(
    (path) => !NON_SOURCES.test(relative(ROOT, path)),
  );
  const sources = [...crates, ...cargo];
  return fingerprint(sources, [names, process.platform, process.arch]);
}

/** Hashes the sources of the addon's declarations, ignoring formatting. */
export function bindingFingerprint() {
  const texts = filesUnder(join(ROOT, "crates/addon/src")).map((file) =>
    readFileSync(file, "utf8").replace(/[\s,]+/g, ""),
  );
  return fingerprint([], texts).slice(0, 16);
}

/** The first line of the generated declarations. */
export function bindingHeader() {
  return `// Generated from crates/addon/src (${bindingFingerprint()}) by \`npm run build\`. Private.\n`;
}

/** Returns an error message if the generated declarations are stale, otherwise null. */
export function staleBinding() {
  if (!existsSync(BINDING_TYPES)) return "native/binding.d.cts is missing: run `npm run build`";
  if (readFileSync(BINDING_TYPES, "utf8").startsWith(bindingHeader())) return null;
  return "native/binding.d.cts is older than crates/addon/src: run `npm run build` and commit it";
}
