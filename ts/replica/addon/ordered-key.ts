/** Ordered keys: the form of a key that sorts in key order. */
import { writeKey } from "../../base/codec/key.ts";
import { Writer } from "../../base/codec/writer.ts";
import { loadBinding } from "./binding.ts";

/** A key's ordered bytes as a Latin-1 string, so that `<` compares two keys. @throws `INVALID_KEY` */
export function orderedKey(key: unknown): string {
  const writer = new Writer(64);
  writeKey(writer, key);
  return (loadBinding().orderedKey(writer.copy()) as Buffer).toString("latin1");
}
