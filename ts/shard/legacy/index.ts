/**
 * The only entry point to the legacy format, in which the log holds commands and every replica
 * executes them. Such shards come from older data directories and mixed-version clusters. They
 * migrate to native shards once all nodes support those.
 */
export { LegacyShard } from "./shard.ts";
