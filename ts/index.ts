/** raft-kv: a distributed, fault-tolerant key-value store that lives inside a Node.js service. */
export * from "./node/core-api.ts";
export { configure, createNode, RaftFleet, RaftKV } from "./parts/nodes.ts";
export type {
  StoreAtomicOperation,
  StoreCommitResult,
  StoreIncrementOptions,
} from "./parts/store/atomic.ts";
export type { StoreListOptions } from "./parts/store/listing.ts";
export { openStore, type StoreOptions } from "./parts/store/open.ts";
export type { StoreTtlOptions } from "./parts/store/steps.ts";
export type {
  Store,
  StoreListedKey,
  StoreSnapshot,
  StoreTupleListOptions,
  StoreWriteOptions,
} from "./parts/store/store.ts";
export type { StoreIndex, StoreIndexListOptions } from "./parts/store/store-index.ts";
export type { StoreDeferredWrites, StoreTransaction } from "./parts/store/transaction.ts";
export type { StoreWatch } from "./parts/store/watch.ts";
