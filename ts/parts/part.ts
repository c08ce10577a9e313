/** Options and helpers common to all parts. */

import { checkArguments, checkOptions, invalidOption } from "../base/validation.ts";
import {
  type Keyspace,
  type Policy,
  RaftKVError,
  type RaftKVFunctions,
  type RaftOptions,
  type ValuePerKey,
} from "../node/core-api.ts";
import { RaftKV } from "./nodes.ts";

/** Options that every part accepts. */
export interface PartOptions {
  /** The `kv` of the node or client to use. Default: `RaftKV`, the process's default node. */
  readonly kv?: RaftKVFunctions;
  /** When shards split and merge. Default: `SplitMergePolicy.automatic`. */
  readonly policy?: Policy;
}

/** Options of the parts whose reads any replica can answer: stores, caches and sessions. */
export interface LocalReadsOptions extends PartOptions {
  /**
   * Whether followers answer reads from their own replica. They stay linearizable, but a follower
   * that fails delays writes once, by about 300 ms. Pass the same on every member. Default: true.
   */
  readonly localReads?: boolean | undefined;
}

/** Captured at load time, so that fake timers in a test cannot swallow the callback. */
const { setImmediate } = globalThis;

/**
 * Resolves in the next event-loop turn. Calls that finish without I/O await it, so that a caller's
 * retry loop cannot starve the event loop.
 */
export function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/**
 * Opens the keyspace of a custom part.
 *
 * @param name - The name of a keyspace that nothing else uses.
 * @param module - The part's module.
 * @param options - The node to use and the sharding policy.
 * @param known - The names of additional options that the part accepts. If they include
 *   `localReads`, `ordered` or `indexes`, that option is passed to `openKeyspace`.
 * @returns The keyspace.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 */
export async function openPart<Value, K, Command, Ret, Query, QueryRet>(
  name: string,
  module: ValuePerKey<Value, K, Command, Ret, Query, QueryRet>,
  options: LocalReadsOptions & Pick<RaftOptions, "ordered" | "indexes">,
  known: readonly string[] = [],
): Promise<Keyspace<K, Command, Ret, Query, QueryRet>> {
  checkArguments(arguments, "openPart(name, module, options, known)");
  checkOptions(options, ["kv", "policy", ...known]);
  const { policy, localReads, ordered, indexes } = options;
  return withKv(options, (kv) =>
    kv.openKeyspace(name, module, null, policy, { localReads, ordered, indexes }),
  );
}

/** Runs `work` with the `kv` that the options select. */
export async function withKv<T>(
  { kv }: PartOptions,
  work: (kv: RaftKVFunctions) => Promise<T>,
): Promise<T> {
  if (kv !== undefined && typeof kv?.openKeyspace !== "function") {
    throw invalidOption(
      "The option kv",
      kv,
      "the kv property of a node (node.kv) or a store (store.kv)",
    );
  }
  try {
    return await work(kv ?? RaftKV);
  } catch (error) {
    if (kv !== undefined || !(error instanceof RaftKVError) || error.code !== "NOT_ACTIVE")
      throw error;
    const message = `${error.message}, or pass the node that you created: { kv: node.kv }, or { kv: store.kv } after openStore`;
    throw new RaftKVError("NOT_ACTIVE", message, { cause: error, outcome: "not applied" });
  }
}
