/** The jobs of the sample queue that `write-queue.mjs` stores with an earlier release. */

/** Waiting jobs, enough to fill several pages. Every tenth has a custom id. */
export const WAITING = 1_500;
/** The waiting jobs that were removed while they were in a page. */
export const REMOVED = [700, 701];
export const TEXT = "x".repeat(8_000);
/** Two shards, so that pages and head are apart. */
export const POLICY = { maxShards: 2, maxKeysPerShard: 4 };

/** @param {number} at */
export function waitingJob(at) {
  return { data: { at, text: TEXT }, ...(at % 10 === 0 && { id: `waiting ${at}` }) };
}

/** The data of a job in the blocked queue. Every second one refers to its date twice. */
export function reminder(/** @type {number} */ at) {
  const due = new Date(at);
  return { due, again: at % 2 === 0 ? due : null, text: TEXT.repeat(4) };
}
