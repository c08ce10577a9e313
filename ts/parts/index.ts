/** `raft-kv/parts`: ready-made building blocks, implemented on keyspaces and transactions. */
export * from "./cache/cache.ts";
export { type ChannelListener, Channels, type ChannelsOptions, openChannels } from "./channels.ts";
export { Counters, openCounters } from "./counters.ts";
export { Leaderboards, openLeaderboards, type Place } from "./leaderboard/leaderboards.ts";
export * from "./lock/locks.ts";
export { type LocalReadsOptions, openPart, type PartOptions } from "./part.ts";
export * from "./presence/presence.ts";
export * from "./queue/queue.ts";
export * from "./rate-limit/limiter.ts";
export {
  openSessions,
  type SessionChanges,
  type SessionOptions,
  Sessions,
  type SessionsOptions,
} from "./sessions.ts";
export * from "./streams/streams.ts";
