/** The limits of splits and merges; `limits.ts` gives them on. */

// Ranges that move

/** Bytes of one chunk of a range that moves to another shard. */
export const TRANSFER_CHUNK_BYTES = 64 * 1024;
/** Bytes of the first chunk; each further one is twice as large, up to the limit. */
export const TRANSFER_FIRST_CHUNK_BYTES = 1024;
/** A transfer that has lasted for so many milliseconds does without such small ones. */
export const TRANSFER_SHORT_MS = 50;
/** Bytes that a transfer has on their way for each millisecond that its fastest chunk took, */
export const TRANSFER_BYTES_PER_MS: number = 32 * 1024;
/** or keys for each change that callers make meanwhile, */
export const TRANSFER_KEYS_PER_CHANGE = 4;
/** in chunks of about so many keys at most, */
export const TRANSFER_CHUNK_KEYS_MAX = 4_096;
/** as far as those of all transfers arrive within so many, */
export const TRANSFER_ARRIVAL_MS = 300;
/** at the best rate of the last so many. */
export const TRANSFER_RATE_MS = 10_000;
/** Whatever these say, a chunk has so many times what callers write from one to the next, */
export const TRANSFER_AHEAD_TIMES = 2;
/** as far as those of all transfers arrive within so many milliseconds. */
export const TRANSFER_BUSY_ARRIVAL_MS = 1_000;
/** Entries of one chunk of a range that moves to another shard. */
export const TRANSFER_CHUNK_ENTRIES = 512;
/** Chunks of a range that its new shard takes in side by side, and their bytes with which no further one is sent. */
export const TRANSFER_INSTALLS_AT_ONCE = 8;
export const TRANSFER_INSTALLS_BYTES: number = 8 * 1024 * 1024;
/** Commands that a shard holds while it waits for a range to arrive. */
export const PARKED_COMMANDS_MAX = 10_000;
/** Bytes of the commands that a shard holds while it waits for a range to arrive. */
export const PARKED_BYTES_MAX = 4 * 1024 * 1024;

// Workflows

/** Split candidates, and merge candidates, that one look at the directory takes in. */
export const CANDIDATES_OF_A_KIND = 5;
/** Ranges that move side by side in the cluster. */
export const TRANSFERS_AT_ONCE = 8;
/** Milliseconds for which all others of them have run before the last one is left to other keyspaces. */
export const LAST_TRANSFER_AFTER_MS = 5_000;
/**
 * Milliseconds until a shard that could not move into one whose state the engine keeps is tried again: what
 * was against it may last.
 */
export const CONVERT_PAUSE_MS: number = 10 * 60_000;
/** Changed entries that are few enough to be brought across while keys wait. */
export const CHANGES_LEFT_FEW = 64;
/** For so many milliseconds behind a copy its receiver is taken to be there. */
export const RECEIVER_HEARD_MS = 500;
/** Times that what changed during a copy is brought across before the hand-over. */
export const CATCH_UP_PASSES = 8;
/** Failed attempts after which a split or merge in which no key has moved is given up. */
export const COPY_ATTEMPTS = 10;
/** Milliseconds between two looks for splits and merges that are due. */
export const PLAN_PAUSE_MS = 50;
/** The same while all that are due wait for their code, or for the last place. */
export const PLAN_AGAIN_MS = 500;
/** Milliseconds before a failed step is tried again, the first time; it doubles each time. */
export const STEP_RETRY_MS_MIN = 10;
/** Milliseconds before a failed step is tried again, at most. */
export const STEP_RETRY_MS_MAX = 1_000;
/** Milliseconds that a shard may take for a step of a transfer before it is tried again. */
export const SHARD_STEP_MS = 5_000;
/** Milliseconds before a failed step in which keys wait is tried again, at most. */
export const HAND_OVER_RETRY_MS_MAX = 50;
/** Intervals after which every shard is reported, changed or not. */
export const FULL_REPORT_INTERVALS = 10;
/** Milliseconds between two reports of a node. */
export const REPORT_PAUSE_MS = 100;
/** Shards in one report. */
export const SHARDS_PER_REPORT = 500;
