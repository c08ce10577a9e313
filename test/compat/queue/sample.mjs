/** Packs the files that an earlier release has written into one sample. */
import { readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { brotliCompressSync, constants } from "node:zlib";

/**
 * @param {string} folder
 * @param {string} sample
 */
export function writeSample(folder, sample) {
  const names = readdirSync(folder, { recursive: true, encoding: "utf8" }).filter(
    (name) =>
      !["lock", "reserve"].includes(basename(name)) && statSync(join(folder, name)).isFile(),
  );
  const files = names.sort().map((name) => [name, readFileSync(join(folder, name), "base64")]);
  const params = { [constants.BROTLI_PARAM_QUALITY]: 9, [constants.BROTLI_PARAM_LGWIN]: 24 };
  const packed = brotliCompressSync(JSON.stringify(Object.fromEntries(files)), { params });
  writeFileSync(join(import.meta.dirname, sample), packed);
}
