/** The limits of those who follow changes of keys, or wait for them. */

// Watches

/** Bytes of changes, or of keys, that are read together for those who follow a keyspace. */
export const FEED_BATCH_BYTES = 128 * 1024;
/** What they grow to while a shard changes faster than that is read. */
export const FEED_BATCH_BYTES_MAX = 4 * 1024 * 1024;
/** Milliseconds that a read may take for the next one to be larger. */
export const FEED_GROWTH_MS_MAX = 250;
/** Bytes of the changes that a node has read last, and keeps for watches whose readers were busy. */
export const FEED_RECENT_BYTES_MAX = 8 * 1024 * 1024;
/** Bytes of a shard's new changes that are read before the event loop has a turn, roughly. */
export const FEED_TURN_BYTES: number = 8 * FEED_BATCH_BYTES;
/** Reads of a shard's older changes that a node has under way for all watches that are behind. */
export const FEED_LATE_READS_MAX = 8;
/** Bytes of the values before and after a change from which its key is not read unless it is watched. */
export const FEED_HEAVY_BYTES_MIN = 16 * 1024;
/** Such keys of a shard that a node knows. */
export const FEED_HEAVY_KEYS_MAX = 1024;
/** Milliseconds after which a shard is read again without word of an entry. */
export const FEED_WAIT_MS = 1_000;
/** How long a watch waits for a shard that cannot be read, in milliseconds. */
export const FEED_SETTLE_MS = 10_000;
/** Milliseconds between two reads at word of entries, at least. */
export const FEED_WORD_MS_MIN = 10;
/** Milliseconds before another node is asked again that had no changes, and promised no word. */
export const FEED_REMOTE_LOOK_MS = 20;

// Waits

/** Milliseconds after which `waitFor` asks again without word of a change, by default. */
export const WAIT_INTERVAL_MS = 1_000;
/** And at most: so long a leader remembers who waits. */
export const WAIT_INTERVAL_MS_MAX = 10_000;
/** Waits of a process beyond which the default grows with their number: they would do nothing but ask. */
export const WAITS_AT_INTERVAL_MAX = 5_000;
/** Changes in a row that do not end a wait, after which its key counts as busy. */
export const WAIT_BUSY_CHANGES = 16;
/** Milliseconds between two queries of a wait on a busy key, at least. */
export const WAIT_BUSY_MS = 5;
/** Keys of a shard of whose changes waiting nodes get word. */
export const WAITED_KEYS_MAX = 100_000;
