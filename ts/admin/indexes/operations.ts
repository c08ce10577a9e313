/** The index operations of the CLI and the HTTP API. */
import { RaftKVError } from "../../base/errors.ts";
import { checkIndex, checkNoBrackets } from "../../base/indexes/definition.ts";
import { indexesOf } from "../../cluster/directory/indexes.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { invalidInput, requireString } from "../input.ts";
import { fromJson, toJson } from "../json.ts";
import { withKeyspace } from "../lookup.ts";
import type { AdminPorts, IndexState } from "../ports.ts";
import { byName } from "../status/overview.ts";
import type { Json } from "../types.ts";
import type { CheckedIndexView, IndexDetails, IndexPageView } from "./types.ts";

/** An operation's unchecked arguments. */
type Arguments = { readonly [name: string]: Json };

/** The indexes of one keyspace, or of all. */
export async function indexViews(ports: AdminPorts, args: Arguments): Promise<CheckedIndexView[]> {
  ports.checkInitialized();
  const keyspaces =
    args.keyspace === undefined
      ? [...ports.directory().keyspaces.values()].filter((it) => indexesOf(it).indexes.length > 0)
      : [await keyspaceOf(ports, args)];
  const views = keyspaces.sort(byName).map(async ({ name: keyspace }) => {
    return (await ports.indexes.all(keyspace)).map((index) => viewOf(keyspace, index));
  });
  return (await Promise.all(views)).flat();
}

/** One index, with some of the keys that it omits. */
export async function indexDetails(ports: AdminPorts, args: Arguments): Promise<IndexDetails> {
  const [keyspace, name] = await namesOf(ports, args);
  const index = await ports.indexes.status(keyspace, name);
  return { ...viewOf(keyspace, index), invalidKeys: index.invalidKeys.map((key) => toJson(key)) };
}

/** Names the fields one by one, so that no key reaches a reader with monitoring access. */
function viewOf(keyspace: string, index: IndexState): CheckedIndexView {
  const { name, fields, unique, progress, isReady, invalid } = index;
  return { keyspace, name, fields, unique, progress, isReady, invalid };
}

/** One page of an index. */
export async function listEntries(ports: AdminPorts, args: Arguments): Promise<IndexPageView> {
  const page = await ports.indexes.list(...(await namesOf(ports, args)), optionsOf(args));
  const entries = page.entries.map(({ key, value }) => ({
    key: toJson(key),
    ...(args.query !== undefined && { value: toJson(value) }),
  }));
  return { entries, cursor: page.cursor };
}

/** The number of an index's entries. */
export async function countEntries(ports: AdminPorts, args: Arguments): Promise<{ count: number }> {
  return { count: await ports.indexes.count(...(await namesOf(ports, args)), optionsOf(args)) };
}

/** Adds an index unless the keyspace has it, and waits for its build. @throws `INDEX_CONFLICT` */
export async function addIndex(ports: AdminPorts, args: Arguments): Promise<IndexDetails> {
  const index = checkIndex(args.index, { fields: args.fields, unique: args.unique });
  checkNoBrackets(index);
  const { name, settings } = await keyspaceOf(ports, args);
  const kind = settings.builtIn?.kind ?? settings.holds;
  // A part's values are its own business, and an index could refuse its writes.
  if (kind !== undefined && kind !== "store") {
    throw invalidInput(
      `the keyspace ${name} belongs to a built-in part: name a store, or one with your own module`,
    );
  }
  try {
    await ports.indexes.add(name, index);
    return await indexDetails(ports, args);
  } catch (error) {
    if (!(error instanceof RaftKVError && "duplicates" in error && error.duplicates)) throw error;
    // The index exists, and refuses new duplicates. The operator needs the keys of the old ones.
    const duplicates = (error.duplicates as unknown[][]).map((keys) =>
      keys.map((key) => toJson(key)),
    );
    return { ...(await indexDetails(ports, args)), duplicates };
  }
}

/** Removes an index. */
export async function dropIndex(ports: AdminPorts, args: Arguments): Promise<{ dropped: true }> {
  await ports.indexes.drop(...(await namesOf(ports, args)));
  return { dropped: true };
}

function keyspaceOf(ports: AdminPorts, { keyspace }: Arguments): Promise<KeyspaceEntry> {
  return withKeyspace(ports, requireString("keyspace", keyspace), (found) => found);
}

async function namesOf(ports: AdminPorts, args: Arguments): Promise<[string, string]> {
  return [(await keyspaceOf(ports, args)).name, requireString("index", args.index)];
}

function optionsOf({ keyspace: _keyspace, index: _index, ...options }: Arguments): object {
  return Object.fromEntries(Object.entries(options).map(([name, it]) => [name, fromJson(it)]));
}
