/** `node scripts/release/tag.mjs TAG`: fails unless the git tag matches the package's version. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT, ScriptError, script } from "../steps.mjs";

/**
 * Throws unless `tag` is the release tag of `version`.
 * @param {string | undefined} tag
 * @param {string} version
 */
export function checkTag(tag, version) {
  if (tag === `v${version}`) return;
  throw new ScriptError(`version ${version} must be released from the tag v${version}, not ${tag}`);
}

if (import.meta.main) {
  await script(async () => {
    const { version } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8"));
    checkTag(process.argv[2], version);
  });
}
