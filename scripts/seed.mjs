/**
 * The seed of the randomized tests. It is fixed, so that an unchanged commit draws the same inputs
 * every day. `npm run test:long` runs the tests with a new one each time.
 */
export const SEED = Number(process.env.RAFT_KV_TEST_SEED ?? 1);
