/** Detects binaries that load on a build machine but not on every supported system. */
import { ScriptError } from "../steps.mjs";

/** The oldest supported glibc, which the official Node.js binaries also require. */
export const GLIBC_BASELINE = "2.28";

/**
 * Throws if a binary needs a newer glibc than the baseline, or the Visual C++ Redistributable.
 * ELF and PE files store both kinds of dependency as NUL-terminated strings.
 * @param {string} name
 * @param {Buffer} binary
 */
export function checkPortable(name, binary) {
  const text = binary.toString("latin1");
  const { compare } = new Intl.Collator("en", { numeric: true });
  const versions = text.match(/(?<=GLIBC_)[\d.]+(?=\0)/g) ?? [];
  const newest = versions.sort(compare).at(-1);
  if (newest !== undefined && compare(newest, GLIBC_BASELINE) > 0) {
    throw new ScriptError(`${name} needs glibc ${newest}, but must run on ${GLIBC_BASELINE}`);
  }
  const [runtime] = /(?:vcruntime|msvcp)\d\w*\.dll(?=\0)/i.exec(text) ?? [];
  if (runtime !== undefined) {
    throw new ScriptError(`${name} needs ${runtime}, which is not part of Windows`);
  }
}
