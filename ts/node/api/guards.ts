/** The parameters of the methods of `Keyspace` and `RaftKV`, for `guardArguments`. */
import { failsToIterate, throws } from "../../calls/argument-guards.ts";

const ONE_OBJECT = "Pass the selector and the options as one object.";
const ONE_OPENING = "Pass the hook, the policy and the options as one object.";
const UNORDERED = "Keys are in hash order: filter them, or leave the loop early.";

/** The guards of `Keyspace`. */
export const KEYSPACE_GUARDS = {
  command: "key, argument, options",
  query: "key, argument, options",
  queryMany: {
    takes: "keys, argument, options",
    remedy: "Pass the keys as one array.",
    isStrict: true,
  },
  waitFor: "key, argument, condition, options",
  keys: { takes: "", remedy: UNORDERED, fails: failsToIterate },
  list: { takes: "options", remedy: ONE_OBJECT },
  entries: { takes: "options", remedy: ONE_OBJECT, fails: failsToIterate },
  index: {
    takes: "name",
    remedy: "Pass the terms to its list or get, and declare its fields when you open the keyspace.",
    isStrict: true,
    fails: throws,
  },
  count: { takes: "options", remedy: ONE_OBJECT },
  watch: { takes: "options", fails: throws },
  shards: "",
  commandOnAllKeys: "argument, options",
  delayClose: { takes: "options", fails: throws },
  beforeClose: "call",
};

/** The guards of `RaftKVFunctions`. */
export const RAFT_KV_GUARDS = {
  init: "",
  registerKeyspace: { takes: "name, module, options, policy, raftOptions", remedy: ONE_OPENING },
  openKeyspace: { takes: "name, module, options, policy, raftOptions", remedy: ONE_OPENING },
  bindKeyspace: {
    takes: "name, module, options, raftOptions",
    remedy: "Pass the hook and the options as one object.",
  },
  openSchedules: "name, options",
  deregisterKeyspace: {
    takes: "name",
    remedy: "It removes one keyspace with all of its data.",
    isHandler: true,
  },
  listKeyspaces: "",
  getKeyspacePolicy: "name",
  setKeyspacePolicy: "name, policy",
  setKeyspaceOptions: "name, options",
  createIndex: {
    takes: "keyspace, name, declaration",
    remedy:
      'Pass the fields and options as one object, such as { fields: ["email"], unique: true }.',
    isStrict: true,
  },
  dropIndex: { takes: "keyspace, name", remedy: "Call it once for each index.", isStrict: true },
  listIndexes: {
    takes: "keyspace",
    remedy: "To describe one index, call its status().",
    isStrict: true,
  },
  command: "keyspace, key, argument, options",
  query: "keyspace, key, argument, options",
  atomic: {
    takes: "",
    remedy: "Pass options to its commit(), or a callback to transaction().",
    fails: throws,
  },
  transaction: "callback, options",
  snapshot: "keyspaces, callback, options",
  reduceKeyspaceShardNames: "keyspace, initial, reducer",
  listKeysInShard: { takes: "shard", remedy: "Filter the results in your own code." },
  commandOnAllKeysInShard: "shard, argument, options",
  keys: { takes: "keyspace", remedy: UNORDERED, fails: throws },
  list: "keyspace, options",
  shards: "keyspace",
};
