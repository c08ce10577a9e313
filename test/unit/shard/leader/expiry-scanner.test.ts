/** The expiry scanner deletes expired keys one batch at a time. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import type { ExpiryLimits } from "../../../../ts/replica/addon/engine-types.ts";
import {
  EXPIRY_BATCH_BYTES_MAX,
  EXPIRY_BATCH_KEYS_MAX,
  ExpiryScanner,
} from "../../../../ts/shard/leader/expiry/expiry.ts";

const NOW = 1_700_000_000_000;

beforeEach(() => {
  vi.useFakeTimers({ now: NOW });
});
afterEach(() => {
  vi.useRealTimers();
});

/** Encodes a scan result: expired keys, the next expiry time, and `alarms` bytes of due alarms. */
function found(keys: number, next = 0, alarms = 0): Buffer {
  const bytes = Buffer.alloc(16 + keys + alarms);
  bytes.writeUInt32LE(keys, 0);
  bytes.writeDoubleLE(next, 4);
  bytes.writeUInt32LE(keys, 12);
  return bytes;
}

function createScanner(...slices: Buffer[]) {
  const asked: number[] = [];
  const written: number[] = [];
  const portions: ExpiryLimits[] = [];
  const log = { bytes: 0 };
  const clock = { behind: 0 };
  let [taken, rung]: (() => void)[] = [() => undefined, () => undefined];
  const it = new ExpiryScanner({
    engine: {
      timeOfDay: () => Date.now() - clock.behind,
      collectDue: async (_group, now, _isTold, portion) => {
        portions.push(portion);
        asked.push(now - NOW);
        return slices.shift() ?? found(0);
      },
    },
    group: 1,
    now: () => Date.now(),
    logged: () => log.bytes,
    hasExpiryHook: () => false,
    isHeld: () => false,
    isHookBehind: () => false,
    write: (sections, whenTaken) => {
      written.push(sections.length);
      taken = whenTaken;
    },
    fireAlarms: (keys, whenTaken) => {
      written.push(-keys.length);
      rung = whenTaken;
    },
    failed: (error) => {
      throw error;
    },
  });
  const take = async () => {
    taken?.();
    await vi.advanceTimersByTimeAsync(0);
  };
  return { it, asked, written, portions, log, clock, take, haveRung: () => rung?.() };
}

it("the scanner requests twice as much as callers added in the last round, up to a limit", async () => {
  const { it: all, portions, log, take } = createScanner(found(9), found(9), found(9));
  const add = (keys: number) => {
    for (let left = keys; left > 0; left--) all.expect(NOW + 60_000);
    log.bytes += keys * 1_000;
  };
  all.start();
  add(9_000);
  await vi.advanceTimersByTimeAsync(1_000);
  for (const keys of [3_000, 99_000, 0]) {
    add(keys);
    await take();
  }
  expect(portions).toEqual([
    [0, 0],
    [6_000, 6_000_000],
    [EXPIRY_BATCH_KEYS_MAX, EXPIRY_BATCH_BYTES_MAX],
    [0, 0],
  ]);
});

it("the scanner continues once both expirations and alarms are applied", async () => {
  const { it: all, asked, written, take, haveRung } = createScanner(found(9, 0, 5));
  all.start();
  await vi.advanceTimersByTimeAsync(1_000);
  expect(written).toEqual([9, -5]);
  await take();
  expect(asked.length).toBe(1);
  haveRung();
  await vi.advanceTimersByTimeAsync(0);
  expect(asked.length).toBe(2);
});

it("the scanner polls after each applied batch, then at the next expiry time", async () => {
  const end = NOW + 5_000;
  const { it: all, asked, written, take } = createScanner(found(9), found(7), found(0, end));
  all.start();
  await vi.advanceTimersByTimeAsync(3_000);
  expect([asked.length, written]).toEqual([1, [9]]);
  await take();
  await vi.advanceTimersByTimeAsync(1_000);
  expect(written).toEqual([9, 7]);
  await take();
  expect(asked.length).toBe(3);
  await vi.advanceTimersByTimeAsync(990);
  expect(asked.length).toBe(3);
  await vi.advanceTimersByTimeAsync(1_000);
  expect(asked.length).toBe(4);
  expect(asked.at(-1)).toBeGreaterThanOrEqual(5_000);
});

it("the scanner restarts after a possibly lost proposal, and stays stopped after stop()", async () => {
  const { it: all, asked, written, take } = createScanner(found(9), found(9), found(9));
  all.start();
  await vi.advanceTimersByTimeAsync(1_000);
  all.startAgain();
  await take();
  await vi.advanceTimersByTimeAsync(1_000);
  expect([asked.length, written]).toEqual([2, [9, 9]]);
  all.stop();
  await take();
  all.expect(NOW);
  await vi.advanceTimersByTimeAsync(5_000);
  expect(asked.length).toBe(2);
});

it("alarms are scheduled by the shard's time if the leader's clock lags", async () => {
  const { it: all, asked, clock } = createScanner();
  clock.behind = 60_000;
  all.start();
  await vi.advanceTimersByTimeAsync(1_000);
  all.expect(NOW + 1_200, true);
  await vi.advanceTimersByTimeAsync(1_000);
  expect(asked.slice(1)).toEqual([1_200]);
});

it("a new alarm fires on time while the scanner waits for a distant expiry", async () => {
  const { it: all, asked } = createScanner(found(0, NOW + 60_000));
  all.start();
  await vi.advanceTimersByTimeAsync(150);
  all.expect(NOW + 300, true);
  await vi.advanceTimersByTimeAsync(100);
  // An overdue alarm does not postpone the scan.
  all.expect(NOW, true);
  await vi.advanceTimersByTimeAsync(1_000);
  expect(asked.slice(1)).toEqual([300]);
});
