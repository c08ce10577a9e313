/** raft-kv: a distributed, fault-tolerant key-value store that lives inside a Node.js service. */
import { addBuiltInModules } from "./node/keyspaces/built-in-modules.ts";
import { PART_MODULES } from "./parts/modules.ts";

addBuiltInModules(PART_MODULES);

export * from "./core-api.ts";
export type {
  StoreAtomicOperation,
  StoreCommitResult,
  StoreIncrementOptions,
} from "./parts/store/atomic.ts";
export { openStore, type StoreOptions } from "./parts/store/open.ts";
export type { StoreTtlOptions } from "./parts/store/steps.ts";
export type { Store, StoreTupleListOptions, StoreWriteOptions } from "./parts/store/store.ts";
export type { StoreTransaction } from "./parts/store/transaction.ts";
export type { StoreWatch } from "./parts/store/watch.ts";
