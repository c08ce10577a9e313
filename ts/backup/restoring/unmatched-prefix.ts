/** Explains why a prefix of an export or a restore selects no key. */

import { Reader } from "../../base/codec/index.ts";
import type { KeyPrefix } from "../../base/codec/key-prefix.ts";
import { describeKey } from "../../shard/module/describe-key.ts";
import { readEntry } from "../../shard/protocol/entry-codec.ts";
import type { OpenedBackup } from "../open.ts";
import type { BackupKeyspace } from "../types.ts";

/** `example` is any key of `owner`, unless it has none. */
export function describeUnmatched(owner: string, prefix: KeyPrefix, example: unknown): string {
  return `no key of ${owner} has the prefix ${describeKey(prefix)}. ${likelyCause(prefix, example)}`;
}

/** Reads at most one chunk that has entries. */
export async function firstSavedKey(
  backup: OpenedBackup,
  keyspaces: readonly BackupKeyspace[],
): Promise<unknown> {
  for (const keyspace of keyspaces)
    for await (const { count, entries } of backup.chunks(keyspace))
      if (count > 0) return readEntry(new Reader(entries)).key;
  return undefined;
}

function likelyCause(prefix: KeyPrefix, example: unknown): string {
  if (example === undefined) return "There are no keys at all: check the keyspace";
  const key = describeKey(example);
  if (Array.isArray(example) && typeof prefix === "string") {
    return prefix.startsWith("[")
      ? `For array keys such as ${key}, pass the array itself, not its JSON text`
      : `For array keys such as ${key}, write an array: ${describeKey([prefix])}`;
  }
  if (typeof example === "string" && typeof prefix !== "string")
    return `For string keys such as ${key}, write a string`;
  if (Array.isArray(example) && Array.isArray(prefix) && prefix.length >= example.length)
    return `It must have fewer elements than the keys, such as ${key}`;
  return `Compare its spelling and types with the keys, such as ${key}`;
}
