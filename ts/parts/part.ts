/** What all parts share: the keyspace that each keeps its data in, and how far a lease is trusted. */
import {
  type Keyspace,
  type Policy,
  RaftKV,
  RaftKVError,
  type RaftKVFunctions,
  type ValuePerKey,
} from "../index.ts";
import { checkOptions, invalid } from "./given.ts";

/** What every part may be told. */
export interface PartOptions {
  /** `kv` of the node that the part works through; without it that of `RaftKV`. */
  readonly kv?: RaftKVFunctions;
  /** When its shards are split and merged. By default there is one for each 100,000 keys. */
  readonly policy?: Policy;
}

/** Without word a signal is aborted after this part of its lease: the rest is for work to stop in. */
export const HELD = 0.75;

const POLICY: Policy = { maxShards: 64, maxKeysPerShard: 100_000 };

/** Taken now: a test that fakes timers for a while would leave a turn that never comes. */
const { setImmediate } = globalThis;

/** Resolves in the event loop's next turn. What a part answers by itself waits for it: a program may ask in a loop. */
export function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/**
 * Opens the keyspace of a part, which nothing else may use. `known` are the options of the part itself.
 *
 * @throws `INVALID_OPTION`, and as `openKeyspace`
 */
export async function openPart<Value, K, Command, Ret, Query, QueryRet>(
  name: string,
  module: ValuePerKey<Value, K, Command, Ret, Query, QueryRet>,
  options: PartOptions,
  known: readonly string[] = [],
): Promise<Keyspace<K, Command, Ret, Query, QueryRet>> {
  checkOptions(options, ["kv", "policy", ...known]);
  const { policy = POLICY } = options;
  return through(options, (kv) => kv.openKeyspace(name, module, null, policy));
}

/** Does something with the `kv` that a part is to work through. */
export async function through<T>(
  { kv }: PartOptions,
  work: (kv: RaftKVFunctions) => Promise<T>,
): Promise<T> {
  if (kv !== undefined && typeof kv?.openKeyspace !== "function") {
    throw invalid("The option kv", kv, "that of a node, as node.kv");
  }
  try {
    return await work(kv ?? RaftKV);
  } catch (error) {
    if (kv !== undefined || !(error instanceof RaftKVError) || error.code !== "NOT_ACTIVE")
      throw error;
    const message = `${error.message}, or pass the option kv of the node that you have made: { kv: node.kv }`;
    throw new RaftKVError("NOT_ACTIVE", message, { cause: error, outcome: "not applied" });
  }
}
