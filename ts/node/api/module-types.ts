/** The types of a module's keyspace and hook. */

import type { LeaderHook, ValuePerKey } from "../../shard/module/module.ts";
import type { CalledAs } from "../models/define-value.ts";
import type { Keyspace } from "./keyspace.ts";

/**
 * The type of the handle that `openKeyspace` returns for a module.
 *
 * @example
 * ```ts
 * const sell = (sales: KeyspaceOf<typeof Counter>) => sales.at("today").add(1);
 * ```
 */
export type KeyspaceOf<Module> =
  Module extends ValuePerKey<
    infer Value,
    infer K,
    infer Command,
    infer Ret,
    infer Query,
    infer QueryRet
  >
    ? (Module extends CalledAs<infer Calls> ? Calls : unknown) &
        Keyspace<K, Command, Ret, Query, QueryRet, Value>
    : never;

/** The type of a hook for a module. */
export type HookOf<Module> =
  Module extends ValuePerKey<
    infer Value,
    infer K,
    infer Command,
    infer Ret,
    infer Query,
    infer QueryRet
  >
    ? LeaderHook<Value, K, Command, Ret, Query, QueryRet>
    : never;
