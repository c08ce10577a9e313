/** Detects binaries that load on a build machine but not on every supported system. */
import { ScriptError } from "../steps.mjs";

/** The oldest supported glibc, which the official Node.js binaries also require. */
export const GLIBC_BASELINE = "2.28";

/** The runtime libraries of Visual C++ and MinGW. */
const WINDOWS_RUNTIME = /(?:(?:vcruntime|msvcp)\d|lib(?:gcc|stdc|winpthread))[\w+-]*\.dll(?=\0)/i;

/**
 * Throws if a binary imports something that a supported system lacks.
 * ELF and PE files store their imports as NUL-terminated strings.
 * @param {string} name
 * @param {Buffer} binary
 */
export function checkPortable(name, binary) {
  const text = binary.toString("latin1");
  const { compare } = new Intl.Collator("en", { numeric: true });
  const versions = text.match(/(?<=GLIBC_)[\d.]+(?=\0)/g) ?? [];
  const newest = versions.sort(compare).at(-1);
  if (newest !== undefined && name.includes("-musl")) {
    throw new ScriptError(`${name} needs glibc, but must run on musl`);
  }
  if (newest !== undefined && compare(newest, GLIBC_BASELINE) > 0) {
    throw new ScriptError(`${name} needs glibc ${newest}, but must run on ${GLIBC_BASELINE}`);
  }
  const [runtime] = WINDOWS_RUNTIME.exec(text) ?? [];
  if (runtime !== undefined) {
    throw new ScriptError(`${name} needs ${runtime}, which is not part of Windows`);
  }
}
