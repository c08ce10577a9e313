/** The module used with native shards. */
import type { ValuePerKey } from "../../ts/shard/module/module.ts";
import type { Ids } from "./calls.ts";

/** The ids of a key's commands, in the order in which they took effect. */
export type IdMap = Map<number, string>;

/** Id suffix of commands that throw. */
export const FAILING = "!";
/** Ids are padded to this length so that values soon become chunked. */
const ID_BYTES = 80;

/** Commands mutate a growing value in place, and some throw afterwards. */
export function mutatingModule(): ValuePerKey<IdMap, string, string, number, "get", Ids> {
  return {
    command: (value = new Map(), _size, _key, id) => {
      value.set(value.size, id.padEnd(ID_BYTES));
      if (id.endsWith(FAILING)) throw new Error("this command fails");
      return [value.size, 1, value, 1];
    },
    query: (value) => [idsOf(value), 1],
  };
}

export function idsOf(value: IdMap = new Map()): Ids {
  return Array.from(value.values(), (id) => id.trimEnd());
}
