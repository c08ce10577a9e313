/** Stores a directory tree in one small file. */
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { brotliCompressSync, brotliDecompressSync, constants, gunzipSync } from "node:zlib";

/**
 * Omits `lock` and `reserve`, which a node recreates.
 * @param {string} directory
 */
export function packDirectory(directory) {
  const names = readdirSync(directory, { recursive: true, encoding: "utf8" }).filter(
    (name) =>
      !["lock", "reserve"].includes(basename(name)) && statSync(join(directory, name)).isFile(),
  );
  const files = names.sort().map((name) => [name, readFileSync(join(directory, name), "base64")]);
  const params = { [constants.BROTLI_PARAM_QUALITY]: 9, [constants.BROTLI_PARAM_LGWIN]: 24 };
  return brotliCompressSync(JSON.stringify(Object.fromEntries(files)), { params });
}

/**
 * Unpacks one of the samples in this folder.
 * @param {string} sample
 * @param {string} directory
 */
export function unpackSample(sample, directory) {
  const packed = readFileSync(join(import.meta.dirname, sample));
  const text = sample.endsWith(".gz") ? gunzipSync(packed) : brotliDecompressSync(packed);
  for (const [name, content] of Object.entries(JSON.parse(text.toString()))) {
    mkdirSync(dirname(join(directory, name)), { recursive: true });
    writeFileSync(join(directory, name), Buffer.from(content, "base64"));
  }
  return directory;
}
