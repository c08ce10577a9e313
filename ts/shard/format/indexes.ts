/** Encodes the definitions of declared indexes for a shard's log. */
import { type Writer, writeVarint } from "../../base/codec/writer.ts";
import type { IndexSet } from "../../base/indexes/definition.ts";
import { writeSizedValue } from "./fields.ts";

/** Property names are encoded as in values, so that replicas can compare their bytes. */
export function writeIndexSet(w: Writer, { version, indexes }: IndexSet): void {
  writeVarint(w, version);
  for (const { number, unique, fields } of indexes) {
    writeVarint(w, number);
    writeVarint(w, unique ? 1 : 0);
    writeVarint(w, fields.length);
    for (const path of fields.map((field) => field.split("."))) {
      writeVarint(w, path.length);
      for (const name of path) writeSizedValue(w, name);
    }
  }
}
