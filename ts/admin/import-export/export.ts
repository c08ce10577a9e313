/** Reads a keyspace through a consistent snapshot, and formats it as JSON Lines. */

import type { BackupSource, Registration } from "../../backup/ports.ts";
import { scanEntries } from "../../backup/reading/scan.ts";
import { withSnapshot } from "../../backup/reading/snapshot.ts";
import { describeUnmatched } from "../../backup/restoring/unmatched-prefix.ts";
import type { Key } from "../../base/codec/key.ts";
import { hasPrefix, type KeyPrefix } from "../../base/codec/key-prefix.ts";
import { RaftKVError } from "../../base/errors.ts";
import { describeKey } from "../../shard/module/describe-key.ts";
import type { EntryImage } from "../../shard/protocol/entry-codec.ts";
import { scopeOf } from "../../shard/protocol/restore-scope.ts";
import { formatRecord } from "./record.ts";

/** Whole lines of an export. */
export interface ExportedLines {
  readonly text: string;
  readonly count: number;
  /** The fraction of the hash space that has been read. */
  readonly done: number;
}

/** Receives an export. */
export interface ExportSink {
  /** Resolves to `false` if it wants no more. */
  write(lines: ExportedLines): Promise<boolean>;
  /** Discards the lines so far, because their snapshot was lost. @throws if it cannot */
  restart(): Promise<void>;
}

/**
 * Writes a keyspace's keys, or those with a prefix, as they were at one moment.
 *
 * @returns A warning if no key has the prefix.
 */
export function exportKeyspace(
  source: BackupSource,
  keyspace: Registration,
  sink: ExportSink,
  { prefix, signal }: { prefix?: KeyPrefix | undefined; signal?: AbortSignal | undefined } = {},
): Promise<string | undefined> {
  let hasWritten = false;
  const keyspaces = [{ ...keyspace, scope: scopeOf(prefix) }];
  return withSnapshot(source, { keyspaces, signal }, async (snapshot) => {
    if (hasWritten) await sink.restart();
    hasWritten = false;
    let example: unknown;
    for await (const { entries, done } of scanEntries(snapshot, keyspace, signal)) {
      example ??= entries[0]?.key;
      const wanted = entries.filter(
        ({ key }) => prefix === undefined || hasPrefix(key as Key, prefix),
      );
      hasWritten ||= wanted.length > 0;
      if (!(await sink.write({ text: wanted.map(lineOf).join(""), count: wanted.length, done })))
        return undefined;
    }
    if (hasWritten || prefix === undefined) return undefined;
    return describeUnmatched(keyspace.name, prefix, example);
  });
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
