/**
 * The only entry point to the shards of 0.1.0, whose logs hold commands that every replica
 * executes. They convert to native shards before they serve.
 */
export { LegacyShard } from "./shard.ts";
