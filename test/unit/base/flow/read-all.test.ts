import { expect, test } from "vitest";
import { type ErrorCode, RaftKVError } from "../../../../ts/base/errors.ts";
import { readAll } from "../../../../ts/base/flow/read-all.ts";

const KEYS = Array.from({ length: 1_000 }, (_, key) => key);

/** Answers only the first `capacity` of the reads in flight. */
function serverOf(capacity: number, code: ErrorCode) {
  let inFlight = 0;
  const server = {
    reads: 0,
    read: async (key: number) => {
      server.reads++;
      const isLate = ++inFlight > capacity;
      await new Promise(setImmediate);
      inFlight--;
      if (isLate) throw new RaftKVError(code, `read ${key}`);
      return -key;
    },
  };
  return server;
}

test.each([
  ["TIMEOUT", 1],
  ["TIMEOUT", 20],
  ["OVERLOADED", 20],
] as const)("repeats reads that fail with %s behind %i others", async (code, capacity) => {
  const server = serverOf(capacity, code);
  expect(await readAll(KEYS, 256, server.read)).toEqual(KEYS.map((key) => -key));
  expect(server.reads).toBeLessThan(2 * KEYS.length);
});

test.each([
  ["TIMEOUT", 0],
  ["NO_LEADER", 20],
  ["ABORTED", 20],
] as const)("fails with %s after one batch with %i answers", async (code, capacity) => {
  const server = serverOf(capacity, code);
  await expect(readAll(KEYS, 256, server.read)).rejects.toMatchObject({ code });
  expect(server.reads).toBe(256);
});
