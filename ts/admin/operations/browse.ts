/** Pages of keys with previews of their values, for the dashboard's key browser. */
import { type Key, keyIdentity, writeKey } from "../../base/codec/key.ts";
import { hasPrefix, type KeyPrefix } from "../../base/codec/key-prefix.ts";
import type { PreviewOptions } from "../../base/codec/preview.ts";
import { Writer } from "../../base/codec/writer.ts";
import { RaftKVError } from "../../base/errors.ts";
import { HASH_END, KEYS_PAGE } from "../../base/limits.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import type { BrowsedKey, BrowsedPage } from "../browse-types.ts";
import { describeProgress } from "../indexes/types.ts";
import { invalidInput, parseJson } from "../input.ts";
import { fromJson, toJson } from "../json.ts";
import { withKeyspace } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";
import type { Json } from "../types.ts";

/** Keys on a page. Keys with the same hash stay together, so a page can have a few more. */
export const BROWSE_PAGE_KEYS = 50;
/** Keys that one request compares with a prefix, if the keyspace is not ordered. */
export const BROWSE_SCAN_KEYS_MAX = 20_000;
/** No further page of keys is requested after this time. */
const BROWSE_SCAN_MS_MAX = 3_000;
/** Values read concurrently. Each is decoded in full on its leader. */
const VALUES_AT_ONCE_MAX = 10;

/** The preview in a table row. */
export const IN_TABLE: PreviewOptions = { charactersMax: 200, isIndented: false };
const IN_DETAIL: PreviewOptions = { charactersMax: 65_536, isIndented: true };

/** The keys that a page covers, and the continuation. */
interface Selection extends Omit<BrowsedPage, "entries"> {
  readonly keys: readonly Key[];
}

/** Selects a page. `prefix` is the text that the operator typed. */
export interface BrowseOptions {
  readonly prefix?: string | undefined;
  /** Lists this declared index, and `prefix` gives its first terms. */
  readonly index?: string | undefined;
  readonly cursor?: string | undefined;
}

/** Reads one page. @throws `NO_SUCH_KEYSPACE`, `INVALID_ARGUMENT` */
export async function browse(
  ports: AdminPorts,
  name: string,
  { prefix = "", index, cursor }: BrowseOptions,
): Promise<BrowsedPage> {
  const keyspace = await withKeyspace(ports, name, (found) => found);
  const select = keyspace.settings.ordered ? list : scan;
  const { keys, ...page } = await (index === undefined
    ? select(ports, keyspace, parsePrefix(prefix), cursor)
    : listIndex(ports, name, index, parseTerms(prefix), cursor));
  const entries: BrowsedKey[] = [];
  for (let at = 0; at < keys.length; at += VALUES_AT_ONCE_MAX) {
    const batch = keys.slice(at, at + VALUES_AT_ONCE_MAX);
    const read = await Promise.all(batch.map((key) => readEntry(ports, name, key, IN_TABLE)));
    entries.push(...read.filter((entry) => entry !== null));
  }
  return { ...page, entries };
}

/** Reads one key with a longer preview. Returns `null` if it does not exist. */
export function inspectKey(ports: AdminPorts, name: string, key: Json): Promise<BrowsedKey | null> {
  return withKeyspace(ports, name, () => readEntry(ports, name, fromJson(key) as Key, IN_DETAIL));
}

async function readEntry(
  ports: AdminPorts,
  keyspace: string,
  key: Key,
  options: PreviewOptions,
): Promise<BrowsedKey | null> {
  const found = await ports.preview(keyspace, key, options);
  return found && { key: toJson(key), ...found };
}

/** Reads the keys from the ordered index. */
async function list(
  ports: AdminPorts,
  { name }: KeyspaceEntry,
  prefix: KeyPrefix | undefined,
  cursor: string | undefined,
): Promise<Selection> {
  const page = await ports.orderedKeys(name, { prefix, cursor, limit: BROWSE_PAGE_KEYS });
  const keys = page.keys as readonly Key[];
  return { keys, order: "key", scanned: keys.length, cursor: page.cursor };
}

/** Reads the keys from a declared index. */
async function listIndex(
  { indexes }: AdminPorts,
  keyspace: string,
  index: string,
  { terms, otherwise }: Terms,
  cursor: string | undefined,
): Promise<Selection> {
  const status = await indexes.status(keyspace, index);
  if (status.progress < 1) {
    const message = `the index ${index} is not ready (${describeProgress(status)}): search again later`;
    throw new RaftKVError("SHARD_BUSY", message, { keyspace, index, outcome: "not applied" });
  }
  const read = (options: object) => indexes.list(keyspace, index, options);
  const isOther = otherwise && (await read({ prefix: terms, limit: 1 })).entries.length === 0;
  const page = await read({ prefix: isOther ? otherwise : terms, cursor, limit: BROWSE_PAGE_KEYS });
  // With an `{ each }` field, a key may have several entries. A page has one row for it.
  const distinct = new Map(page.entries.map(({ key }) => [keyIdentity(key as Key), key as Key]));
  const keys = [...distinct.values()];
  return {
    keys,
    order: "index",
    scanned: keys.length,
    omitted: status.invalid,
    cursor: page.cursor,
  };
}

/** The first terms of an index, as typed. */
interface Terms {
  readonly terms: readonly unknown[] | undefined;
  /** A second reading of plain text, such as the number for `1.50`. It applies if no key has the text. */
  readonly otherwise?: readonly unknown[] | undefined;
}

/** A JSON string, or else a date or a bigint in the notation of previews. */
const PREVIEWED = /"(?:[^"\\]|\\.?)*(?:"|$)|Date\(([\w:.+ -]*)\)|(?<![\d-])(-?\d+)n/gs;

/** An array gives the terms of the first fields. Anything else is one term, as in the CLI. */
function parseTerms(input: string): Terms {
  const text = input.trim();
  if (text === "") return { terms: undefined };
  const isNumber = /\d$/.test(text) && String(Number(text)) === text;
  const isJson = isNumber || /^(?:["[“]|\{\s*"\$|(?:true|false|null)$)/.test(text);
  const forms =
    'write plain text, a number, a string such as "42", or an array such as ["acme", 42]';
  const explain = () => `the terms look like JSON but are invalid: ${forms}`;
  if (!isJson) return { terms: [text], otherwise: typedTerm(text) };
  const json = text.replace(PREVIEWED, (all, $date?: string, $bigint?: string) =>
    ($date ?? $bigint) === undefined ? all : JSON.stringify({ $date, $bigint }),
  );
  const terms = fromJson(parseJson(json, explain));
  return { terms: Array.isArray(terms) ? terms : [terms] };
}

/** The number, bigint or date that plain text may stand for. */
function typedTerm(text: string): [unknown] | undefined {
  if (/^-?\d{1,1000}n$/.test(text)) return [BigInt(text.slice(0, -1))];
  if (!Number.isNaN(Number(text))) return [Number(text)];
  const time = /^(?:Date\()?(\d{4}-\d\d-\d\d(?:T[\d:.]+(?:Z|[+-]\d\d:\d\d))?)\)?$/.exec(text)?.[1];
  const date = new Date(time ?? Number.NaN);
  return Number.isNaN(date.getTime()) ? undefined : [date];
}

/** Filters the keys in hash order. The cursor is the hash to continue from. */
async function scan(
  ports: AdminPorts,
  keyspace: KeyspaceEntry,
  prefix: KeyPrefix | undefined,
  cursor = "0",
): Promise<Selection> {
  let next = Number(cursor);
  if (!/^\d+$/.test(cursor) || next >= HASH_END) {
    throw invalidInput("the cursor is not valid for this keyspace: start from the first page");
  }
  const keys: Key[] = [];
  let scanned = 0;
  const until = performance.now() + BROWSE_SCAN_MS_MAX;
  const selection = (from: number): Selection => {
    return { keys, order: "hash", scanned, cursor: from < HASH_END ? String(from) : null };
  };
  do {
    const limit = prefix === undefined ? BROWSE_PAGE_KEYS + 1 : KEYS_PAGE;
    const page = await ports.keys(keyspace.name, next, limit);
    for (const key of page.keys as readonly Key[]) {
      if (prefix === undefined || hasPrefix(key, prefix)) {
        const last = keys[BROWSE_PAGE_KEYS - 1];
        if (last !== undefined) {
          const hash = hashOf(ports, keyspace, key);
          if (hash !== hashOf(ports, keyspace, last)) return selection(hash);
        }
        keys.push(key);
      }
      scanned++;
    }
    next = page.next;
  } while (next < HASH_END && scanned < BROWSE_SCAN_KEYS_MAX && performance.now() < until);
  return selection(next);
}

function hashOf(ports: AdminPorts, { name, number }: KeyspaceEntry, key: Key): number {
  const place = ports.hashOf(number, encodeKey(key));
  if (place !== null) return place.hash;
  throw new RaftKVError("NO_SUCH_KEYSPACE", `the keyspace ${name} was removed`, { keyspace: name });
}

/** Plain text is a string. JSON selects other key types, as in the CLI. */
export function parsePrefix(text: string): KeyPrefix | undefined {
  if (text === "") return undefined;
  if (!/^(?:["[]|\{\s*"\$)/.test(text)) return text;
  const forms =
    'write plain text, a string such as "[eu]", an array such as ["users"], or {"$bytes":"AQID"}';
  const json = parseJson(text, () => `the prefix looks like JSON but is invalid: ${forms}`);
  const prefix = fromJson(json);
  if (typeof prefix !== "string" && !Array.isArray(prefix) && !(prefix instanceof Uint8Array)) {
    throw invalidInput(`only strings, arrays and bytes have prefixes: ${forms}`);
  }
  // Rejects the elements that no key can have.
  encodeKey(prefix);
  return prefix;
}

function encodeKey(key: unknown): Uint8Array {
  const writer = new Writer(64);
  writeKey(writer, key);
  return writer.copy();
}
