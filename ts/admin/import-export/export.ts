/** Reads a keyspace through the backup interface, and formats it as JSON Lines. */

import { RaftKVError } from "../../base/errors.ts";
import { describeKey } from "../../shard/module/describe-key.ts";
import type { EntryImage } from "../../shard/protocol/entry-codec.ts";
import type { BackupSource, Registration } from "../backup-file/ports.ts";
import { scanEntries } from "../backup-file/scan.ts";
import { formatRecord } from "./record.ts";

/** Whole lines of an export. */
export interface ExportedLines {
  readonly text: string;
  readonly count: number;
  /** The fraction of the hash space that has been read. */
  readonly done: number;
}

/** Yields every key of a keyspace once, shard by shard. */
export async function* exportLines(
  source: BackupSource,
  keyspace: Registration,
  signal?: AbortSignal,
): AsyncGenerator<ExportedLines, void, undefined> {
  for await (const { entries, done } of scanEntries(source, keyspace, signal))
    yield { text: entries.map(lineOf).join(""), count: entries.length, done };
}

function lineOf(entry: EntryImage): string {
  try {
    return `${formatRecord(entry)}\n`;
  } catch (cause) {
    const isTooLong = cause instanceof RangeError || Object(cause).code === "ERR_STRING_TOO_LONG";
    if (!isTooLong) throw cause;
    const message = `the value of ${describeKey(entry.key)} is too large for a line of JSON: use raft-kv backup`;
    throw new RaftKVError("DATA_CLONE", message, { cause });
  }
}
