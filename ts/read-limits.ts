/** The limits of reads that are not answered at once; `limits.ts` gives them on. */

/** Reads of this node's callers that other nodes are asked for, at a time. */
export const REMOTE_READS_MAX = 100_000;
/** For how many milliseconds answers to reads wait for slower ones of their call. */
export const READS_HELD_UP_MS_MAX = 5;
/** Reads that one call takes to another node. */
export const READS_PER_CALL_MAX = 256;
/** Bytes of the reads that one call takes to another node; a single read may be longer. */
export const READ_BYTES_PER_CALL = 64 * 1024;
/** A read weighs the bytes of its answer, or so many for each millisecond that it runs, whichever is more, */
export const READ_WEIGHT_PER_MS: number = 40 * 1024;
/** but no less than this. */
export const READ_WEIGHT_MIN = 512;
/** What it is taken to weigh until its group has answered one. Heavier ones share no call with lighter ones. */
export const READ_WEIGHT_AT_FIRST: number = 4 * 1024;
/** With this weight a call takes no further read. */
export const READ_WEIGHT_PER_CALL: number = 1024 * 1024;
/** With this weight under way further reads wait, unless their group has less than its share of it. */
export const READS_WEIGHT_MAX: number = 8 * 1024 * 1024;
/** Where so many wait, no further one does that would not be in time: V8 would do little but look through them. */
export const READS_HELD_MANY = 10_000;
/** So many reads stop waiting in one turn of the event loop: each goes on to ask anew. */
export const READS_LAPSED_AT_ONCE = 1_000;
/** A query that runs for so many milliseconds is a slow one: to have it wait costs a fraction of that. */
export const SLOW_QUERY_MS = 0.05;
/** Queries of this node's callers that wait for their turn here. */
export const SLOW_QUERIES_MAX = 100_000;
