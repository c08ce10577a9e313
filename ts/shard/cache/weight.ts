/** A value's cache weight is its encoded size plus an overhead for each object in it. */
import { objectsDecoded } from "../../base/codec/decoder.ts";
import { objectsEncoded } from "../../base/codec/encoder.ts";

/** A pair of small numbers encodes to four bytes, but takes about 16 times that as an array. */
const OBJECT_BYTES = 32;

/** The cumulative overhead of decoded objects. Subtract two readings to weigh a value. */
export function decodedWeight(): number {
  return OBJECT_BYTES * objectsDecoded();
}

/** The cumulative overhead of encoded objects. */
export function encodedWeight(): number {
  return OBJECT_BYTES * objectsEncoded();
}
