/** The module of the store behind the keyv and unstorage adapters. */
import type { ValuePerKey } from "../node/core-api.ts";
import { unknownRequest } from "./unknown-request.ts";

export type Change = { readonly value: unknown; readonly lifetime: number | undefined } | "remove";

/** `"left"` returns the remaining TTL in milliseconds, or `Infinity`. */
export type Query = "value" | "left";

export const valuesModule: ValuePerKey<unknown, string, Change, boolean, Query, unknown> = {
  kind: "values of a store",
  builtInVersion: 1,
  readsLocally: true,
  command(before, _size, _key, change, context) {
    if (change === "remove") return [before !== undefined, 1, undefined, 0];
    if (typeof change !== "object" || !("value" in change)) {
      throw unknownRequest("command", '"remove" or {"value":1}');
    }
    const { value, lifetime } = change;
    context.endsAt = lifetime === undefined ? undefined : context.now + lifetime;
    return [true, 1, value, 1];
  },
  query(value, _size, _key, query, context) {
    if (query === "value") return [value, 1];
    if (query === "left") return [(context.endsAt ?? Infinity) - context.now, 1];
    throw unknownRequest("query", '"value" or "left"');
  },
};
