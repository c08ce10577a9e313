/** The rate limiting algorithms, on a simulated clock. */
import { expect, it } from "vitest";
import {
  type Counts,
  evaluateLimits,
  type Limit,
  limitModule,
} from "../../../ts/parts/rate-limit/module.ts";
import { packStatus, toStatus, unpackStatus } from "../../../ts/parts/rate-limit/status.ts";
import { assertValuePerKey } from "../../../ts/tools/testing/index.ts";

const START = Date.UTC(2030, 0, 1);

/** A key with its limits. */
class Key {
  now = START;
  private readonly counts: Counts = {};
  private readonly limits: readonly Limit[];

  constructor(...limits: readonly Limit[]) {
    this.limits = limits;
  }

  consume(points = 1) {
    const verdict = evaluateLimits(this.counts, { points, limits: this.limits }, this.now, true);
    return unpackStatus(packStatus(verdict));
  }

  peek(points = 1) {
    return toStatus(evaluateLimits(this.counts, { points, limits: this.limits }, this.now, false));
  }
}

it("starts a fixed window with the first point", () => {
  const key = new Key({ points: 3, per: 1_000 });
  expect(key.peek()).toEqual({
    ...{ allowed: true, remaining: 3, retryAfter: 0 },
    resetAt: new Date(START),
  });
  expect(key.consume(2)).toMatchObject({ allowed: true, remaining: 1 });
  key.now += 400;
  expect(key.consume(2)).toEqual({
    ...{ allowed: false, remaining: 1, retryAfter: 600 },
    resetAt: new Date(START + 1_000),
  });
  expect(key.consume()).toMatchObject({ allowed: true, remaining: 0 });
  key.now += 600;
  expect(key.consume(3)).toMatchObject({ allowed: true, remaining: 0 });
});

it("decays the previous window in a sliding window", () => {
  const key = new Key({ points: 10, per: 1_000, algorithm: "sliding window" });
  expect(key.consume(10)).toMatchObject({ resetAt: new Date(START + 2_000) });
  key.now += 1_000;
  expect(key.consume()).toMatchObject({ allowed: false, retryAfter: 100 });
  key.now += 500;
  expect(key.consume(5)).toMatchObject({ allowed: true, remaining: 0 });
  key.now += 100;
  expect(key.peek()).toMatchObject({ allowed: true, remaining: 1 });
});

it("refills a token bucket at a constant rate", () => {
  const key = new Key({ points: 3, per: 1_000, algorithm: "token bucket" });
  expect(key.consume(3)).toMatchObject({ remaining: 0, resetAt: new Date(START + 1_000) });
  expect(key.consume()).toMatchObject({ allowed: false, retryAfter: 334 });
  key.now += 334;
  expect(key.consume()).toMatchObject({ allowed: true, remaining: 0 });
  key.now += 10_000;
  expect(key.peek()).toMatchObject({ remaining: 3, resetAt: new Date(key.now) });
});

it("consumes nothing if any limit is exceeded", () => {
  const key = new Key({ points: 2, per: 100 }, { points: 3, per: 10_000 });
  key.consume(2);
  expect(key.consume()).toMatchObject({ allowed: false, retryAfter: 100 });
  key.now += 100;
  expect(key.peek()).toMatchObject({ allowed: true, remaining: 1 });
  expect(key.consume(2)).toMatchObject({ allowed: false, retryAfter: 9_900 });
  expect(key.consume()).toMatchObject({ allowed: true, remaining: 0 });
});

const ALGORITHMS = ["fixed window", "sliding window", "token bucket"] as const;

it.each(ALGORITHMS)("computes retryAfter of a %s to the millisecond", (algorithm) => {
  let state = 7;
  const random = (below: number) => {
    state = (state * 48_271) % 2_147_483_647;
    return state % below;
  };
  for (let round = 0; round < 300; round++) {
    const points = 1 + random(50);
    const per = 1 + random(5_000);
    const key = new Key({ points, per, algorithm });
    let taken = 0;
    for (let call = 0; call < 30; call++) {
      const wanted = 1 + random(points);
      const { allowed, retryAfter } = key.consume(wanted);
      if (allowed) taken += wanted;
      else {
        key.now += retryAfter - 1;
        expect(key.peek(wanted).allowed, `${points} in ${per}: too late`).toBe(false);
        key.now += 1;
        expect(key.peek(wanted).allowed, `${points} in ${per}: too early`).toBe(true);
      }
      key.now += random(per);
    }
    // In the long run, usage exceeds the rate only by the initial burst.
    expect(taken).toBeLessThanOrEqual(points * (2 + (key.now - START) / per));
  }
});

it("passes the module check", () => {
  const limits = ALGORITHMS.map((algorithm) => ({ points: 5, per: 1_000, algorithm }));
  assertValuePerKey(limitModule, {
    commands: (random) => ({ points: 1 + Math.floor(random() * 3), limits }),
    queries: [{ points: 1, limits }],
  });
});

it("never overstates the remaining points", () => {
  const DAY = 86_400_000;
  for (const algorithm of ["token bucket", "sliding window"] as const) {
    const key = new Key({ points: 1, per: DAY, algorithm });
    key.consume();
    const whenBack = key.peek().retryAfter;
    key.now += whenBack - 70_000;
    expect(key.peek()).toMatchObject({ allowed: false, remaining: 0 });
    key.now += 70_000;
    expect(key.peek()).toMatchObject({ allowed: true, remaining: 1 });
  }
});

it.each(ALGORITHMS)("counts a %s exactly at millions of points per second", (algorithm) => {
  for (const [points, per] of [
    [10_000_000, 1_000],
    [1_000_000_000, 1],
  ] as const) {
    const key = new Key({ points, per, algorithm });
    expect(key.peek().remaining).toBe(points);
    expect(key.consume(points)).toMatchObject({ allowed: true, remaining: 0 });
    expect(key.consume()).toMatchObject({ allowed: false, remaining: 0 });
  }
});

it("counts a point of the previous window until its last millisecond", () => {
  const [points, per] = [1_000_000_000, 366 * 86_400_000];
  const key = new Key({ points, per, algorithm: "sliding window" });
  key.consume();
  key.now += 2 * per - 1;
  expect(key.peek(points)).toMatchObject({ allowed: false, remaining: points - 1, retryAfter: 1 });
});

it.each([100, 10])(
  "reports exact times for a bucket that shrank after %i points were consumed",
  (taken) => {
    const counts: Counts = {};
    const evaluate = (points: number, now: number, takes = 0) => {
      const limits = [{ points, per: 60_000, algorithm: "token bucket" } as const];
      return evaluateLimits(counts, { points: takes || points, limits }, now, takes > 0);
    };
    evaluate(100, START, taken);
    const { retryAfter, resetAt } = evaluate(10, START);
    expect([retryAfter, resetAt]).toEqual([600 * taken, START + 600 * taken]);
    expect([evaluate(10, resetAt - 1).retryAfter, evaluate(10, resetAt).retryAfter]).toEqual([
      1, 0,
    ]);
  },
);

it("enforces the larger capacity when callers disagree on a bucket's size", () => {
  const counts: Counts = {};
  const taken = Array.from({ length: 1_000 }).filter((_, at) => {
    const points = at % 10 === 9 ? 10 : 100;
    const limits = [{ points, per: 60_000, algorithm: "token bucket" } as const];
    return evaluateLimits(counts, { points: 1, limits }, START, true).retryAfter === 0;
  });
  expect(taken).toHaveLength(100);
});
