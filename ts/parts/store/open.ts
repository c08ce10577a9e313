/** Opens a store, on an existing node or on one of its own. */

import { copyOptions } from "../../base/copy-options.ts";
import { checkArguments, invalidOption, isPlainObject } from "../../base/validation.ts";
import type {
  FieldOf,
  IndexDeclarations,
  IndexField,
  NodeOptions,
  Policy,
  RaftKVFunctions,
  RaftKVNode,
} from "../../node/core-api.ts";
import { createNode, RaftKV } from "../nodes.ts";
import { type LocalReadsOptions, openPart } from "../part.ts";
import { StoreLifecycle } from "./lifecycle.ts";
import { StoreListing } from "./listing.ts";
import { storeModule } from "./module.ts";
import { Store } from "./store.ts";

const OWN_OPTIONS = ["name", "localReads", "ordered", "indexes"];

/** Options of {@link openStore}: either `kv`, or the options of a new node. */
// biome-ignore lint/suspicious/noExplicitAny: Plain `StoreOptions` must suit a store of any type.
export interface StoreOptions<Field extends IndexField = any> extends NodeOptions {
  /** The name of the keyspace that holds the data. Default: `"store"`. */
  readonly name?: string | undefined;
  /** When shards split and merge. Default: `SplitMergePolicy.automatic`. */
  readonly policy?: Policy | undefined;
  /**
   * Whether followers answer reads from their own replica. They stay linearizable, but a follower
   * that fails delays writes once, by about 300 ms. Pass the same on every member. Default: true.
   */
  readonly localReads?: boolean | undefined;
  /**
   * When the index for `list` and `entries` is built. By default, the first listing builds it. With
   * `true`, opening does. With `false`, this store never does, and listing fails with `NOT_ORDERED`
   * unless the index exists. An index is permanent.
   */
  readonly ordered?: boolean | undefined;
  /**
   * Indexes on fields of the values, such as `{ email: ["email"] }`, for `Store.index`. Opening builds
   * those that the store lacks. They stay until `dropIndex` removes them.
   */
  readonly indexes?: IndexDeclarations<Field> | undefined;
  /** The new node's failure domain. Replicas are spread across zones. Default: `"default"`. */
  readonly zone?: string | undefined;
  /** `RaftKV`, `node.kv` or `store.kv`, to use an active node. Closing the store leaves that node open. */
  readonly kv?: RaftKVFunctions;
}

/**
 * Opens a key-value store. Unless `kv` is given, the store starts a node and closes it with
 * `close`. Without `listen` and `admin`, that node lets the process exit when no call is in flight.
 *
 * @param options - The node's options or an existing node, and the store's name.
 * @returns The store, once it can serve.
 * @throws `INVALID_OPTION`, and the errors of `RaftFleet.activate` and `RaftKV.openKeyspace`.
 * @example
 * ```ts
 * const store = await openStore({ dataDir: "./data" });
 * await store.set(["users", 1], { name: "Ada" }, { ttl: 60_000 });
 * await store.get(["users", 1]); // { name: "Ada" }
 * ```
 */
export async function openStore<Value = unknown>(
  options: StoreOptions<FieldOf<NoInfer<Value>>> = {},
): Promise<Store<Value>> {
  checkArguments(arguments, "openStore(options)");
  if (!isPlainObject(options as unknown)) {
    throw invalidOption(
      "The argument of openStore",
      options,
      'an object such as { dataDir: "./data" }',
    );
  }
  const { name = "store", policy, localReads, ordered, indexes, ...others } = options;
  const own = {
    localReads,
    ordered,
    indexes: copyOptions(indexes),
    ...(policy !== undefined && { policy: copyOptions(policy) }),
  };
  // As for other parts, `kv: undefined` selects the default node. It never starts a second one.
  if ("kv" in others) return openOn(name, { ...others, ...own });
  const { zone = "default", ...nodeOptions } = others;
  const node = createNode(nodeOptions);
  try {
    await node.fleet.activate(zone);
    await node.kv.init();
    return await openOn(name, { kv: node.kv, ...own }, node);
  } catch (error) {
    await node.close();
    throw error;
  }
}

async function openOn<Value>(
  name: string,
  options: LocalReadsOptions & Pick<StoreOptions, "ordered" | "indexes">,
  ownNode?: RaftKVNode,
): Promise<Store<Value>> {
  const keyspace = await openPart(name, storeModule, options, OWN_OPTIONS);
  const ordered = { ...options, ordered: true, indexes: undefined };
  const buildIndex = () => openPart(name, storeModule, ordered, OWN_OPTIONS);
  const lifecycle = new StoreLifecycle(ownNode);
  const listing = new StoreListing(
    keyspace,
    lifecycle,
    options.ordered === false ? undefined : buildIndex,
  );
  return new Store(options.kv ?? RaftKV, keyspace, lifecycle, listing);
}
