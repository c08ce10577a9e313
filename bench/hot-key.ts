/** Hot-key operations: all clients update the same value. */
import type { Keyspace, ValuePerKey } from "raft-kv";
import type { Store } from "./contenders/raft-kv.ts";
import type { Operation } from "./loop.ts";

type Change = { fill: number } | { entry: number; text: string; throws: boolean };
type Maps = Keyspace<string, Change, number, null, number>;

const TEXT_BYTES = 64;
/** The entries of a Map of 100 KiB, and how many of them are updated. */
const ENTRIES: number = (100 * 1024) / TEXT_BYTES;
const HOT_ENTRIES = 16;

const maps: ValuePerKey<Map<number, string>, string, Change, number, null, number> = {
  command: (previous, _size, _key, change) => {
    const map = previous ?? new Map<number, string>();
    if ("fill" in change) {
      for (let at = 0; at < change.fill; at++) map.set(at, String(at).padStart(TEXT_BYTES, "0"));
    } else if (change.throws) throw new Error("refused");
    else map.set(change.entry, change.text);
    return [map.size, 1, map, 0];
  },
  query: (value) => [value.size, 1],
};

/** Changes one entry of a key's Map. */
function changeEntry(keyspace: Maps, key: string, turn: number, throws = false): Promise<number> {
  const text = String(turn).padStart(TEXT_BYTES, "0");
  return keyspace.command(key, { entry: turn % HOT_ENTRIES, text, throws });
}

/** Like `changeEntry`, but every second command throws. */
function halfThrowing(keyspace: Maps, key: string): Operation {
  return (turn) =>
    changeEntry(keyspace, key, turn, turn % 2 === 1).catch((error: unknown) => {
      if (turn % 2 === 0) throw error;
    });
}

/** The hot-key operations on a store, by label. */
export async function hotKeyOperations({
  node,
  keyspace,
}: Store): Promise<Record<string, Operation>> {
  const large = await node.kv.openKeyspace("maps", maps, null, { maxShards: 1 });
  await large.command("large", { fill: ENTRIES });
  return {
    "add to one counter": () => keyspace.command("counter", "increment"),
    "change an entry of a Map of 100 KiB": (turn) => changeEntry(large, "large", turn),
    "the same, where half of them throw": halfThrowing(large, "large"),
  };
}
