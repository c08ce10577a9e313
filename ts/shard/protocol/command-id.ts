/** A command's idempotency key, as backups and restores carry it. */
import { Reader, readLength, take } from "../../base/codec/reader.ts";
import { Writer, writeBytes, writeVarint } from "../../base/codec/writer.ts";

/**
 * The command's encoded key, the hash of that key and the ID, and the stored reply. A restore
 * forgets the ID if the reply is empty.
 */
export type CommandId = readonly [key: Uint8Array, name: Uint8Array, reply: Uint8Array];

/** Concatenates all fields, each after its length. The value codec would allocate a buffer for each. */
export function packIds(ids: readonly CommandId[]): Uint8Array {
  const writer = new Writer();
  for (const id of ids)
    for (const field of id) {
      writeVarint(writer, field.length);
      writeBytes(writer, field);
    }
  return writer.copy();
}

/** Reads the result of `packIds`, without copying it. @throws `DATA_CORRUPTED` */
export function unpackIds(packed: Uint8Array): CommandId[] {
  // Views of a Buffer are slower to create.
  const bytes = new Uint8Array(packed.buffer, packed.byteOffset, packed.length);
  const reader = new Reader(bytes);
  const field = () => bytes.subarray(take(reader, readLength(reader, 1)), reader.at);
  const ids: CommandId[] = [];
  while (reader.at < bytes.length) ids.push([field(), field(), field()]);
  return ids;
}
