/** What values count for among the keys in use: their bytes, encoded, and more for each object that was made of these. */
import { objectsDecoded } from "../codec/decoder.ts";
import { objectsEncoded } from "../codec/encoder.ts";

/** A pair of small numbers has four bytes, and takes some sixteen times as many as an array. */
const OBJECT_BYTES = 32;

/** What all objects count for that were decoded so far; it is looked at before and after some are. */
export function decodedWeight(): number {
  return OBJECT_BYTES * objectsDecoded();
}

/** The same for those that were encoded. */
export function encodedWeight(): number {
  return OBJECT_BYTES * objectsEncoded();
}
