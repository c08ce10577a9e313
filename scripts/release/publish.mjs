/**
 * `node scripts/release/publish.mjs DIR --tag TAG --registry URL [--provenance]`: publishes the
 * tarballs in DIR. It skips packages that an earlier attempt published, so it can be rerun after a
 * failure. npm authenticates as a trusted publisher in the workflow, and otherwise as the user of
 * `npm login`, whom it asks for the second factor.
 */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { attempt, run, ScriptError, script } from "../steps.mjs";
import { checkTag } from "./tag.mjs";
import { readRelease } from "./tarballs.mjs";

/**
 * Whether the registry already has this package. Throws if it has the same version from other
 * sources, since the JavaScript and the binaries of different commits may be incompatible.
 * @param {import("./tarballs.mjs").Tarball} tarball
 * @param {string} registry
 */
async function isPublished({ name, version, gitHead, path }, registry) {
  const id = `${name}@${version}`;
  const args = ["view", id, "--json", "--registry", registry];
  const { output, errors, code } = await attempt("npm", args, { quiet: true });
  if (code !== 0) {
    if (/"code": *"E404"/.test(output)) return false;
    throw new ScriptError(`cannot tell whether ${id} is published:\n${output}${errors}`);
  }
  const [published] = [JSON.parse(output)].flat();
  // Builds are not reproducible, so a rebuild of the same commit has a different checksum.
  if (gitHead !== undefined && published.gitHead === gitHead) return true;
  const checksum = createHash("sha512").update(readFileSync(path)).digest("base64");
  if (published.dist.integrity === `sha512-${checksum}`) return true;
  throw new ScriptError(`${id} was already published from other sources: release a new version`);
}

await script(async () => {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      tag: { type: "string" },
      registry: { type: "string" },
      provenance: { type: "boolean", default: false },
    },
  });
  const { tag, registry, provenance } = values;
  const [folder] = positionals;
  // The registry has no default, so that a local run cannot publish by accident.
  if (!folder || !tag || !registry || !/^https?:\/\//.test(registry) || !URL.canParse(registry)) {
    throw new ScriptError("usage: publish.mjs DIR --tag TAG --registry URL [--provenance]");
  }
  const { main, platforms } = await readRelease(folder);
  checkTag(tag, main.version);
  // The main package is last, so it never depends on an unpublished binary.
  const tarballs = [...platforms, main];
  if (provenance && tarballs.some(({ repository }) => repository === undefined)) {
    throw new ScriptError("provenance needs a repository URL: pack the tarballs in the workflow");
  }
  const pending = [];
  for (const tarball of tarballs) {
    if (await isPublished(tarball, registry)) console.log(`skipped ${tarball.name}`);
    else pending.push(tarball);
  }
  const distTag = main.version.includes("-") ? "next" : "latest";
  const flags = ["--registry", registry, "--access", "public", "--tag", distTag];
  if (provenance) flags.push("--provenance");
  for (const { name, path } of pending) {
    await run("npm", ["publish", path, ...flags], { interactive: true });
    console.log(`published ${name}`);
  }
});
