/** Encodes and decodes keys and values. */

export {
  isShortTextKey,
  type Key,
  type KeyIdentity,
  keyIdentity,
  readKey,
  writeKey,
} from "./key.ts";
export { Reader } from "./reader.ts";
export { checkStorable, HAS_METHODS } from "./storable.ts";
export {
  comparableText,
  copyValue,
  decodeValue,
  encodePooled,
  encodeValue,
  isEncoding,
  isPrimitive,
  readValue,
  writeComparableValue,
  writeValue,
  writeValueLenient,
} from "./value.ts";
export { Writer } from "./writer.ts";
