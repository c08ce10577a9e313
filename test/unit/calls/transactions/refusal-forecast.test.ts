/** What a node expects of the next batch on a hot key. */
import { expect, test } from "vitest";
import { PlannedKey } from "../../../../ts/calls/transactions/plan.ts";
import { RefusalForecast } from "../../../../ts/calls/transactions/refusal-forecast.ts";

const keyAt = (hash: number) => new PlannedKey({ name: "shop", number: 1, rank: 0 }, hash, hash, 8);
const [item, other] = [keyAt(1), keyAt(2)];

test("groups that refused on a key are expected until four batches in a row had no refusal", () => {
  const forecast = new RefusalForecast();
  forecast.record([item], 10, new Set([7]));
  forecast.record([item], 10, new Set([8]));
  expect(forecast.groupsFor([other])).toEqual(new Set());
  for (let quiet = 0; quiet < 4; quiet++) {
    expect(forecast.groupsFor([other, item])).toEqual(new Set([7, 8]));
    forecast.record([item], 10, new Set());
  }
  expect(forecast.groupsFor([item])).toEqual(new Set());
});

test("only a large batch on a key without that much history is a burst", () => {
  const forecast = new RefusalForecast();
  expect([forecast.isBurst([item], 100), forecast.isBurst([item], 500)]).toEqual([false, true]);
  forecast.record([item], 500, new Set());
  expect([forecast.isBurst([item], 500), forecast.isBurst([other], 500)]).toEqual([false, true]);
});

test("the least recently used keys are forgotten", () => {
  const forecast = new RefusalForecast();
  for (let hash = 0; hash < 2_000; hash++) forecast.record([keyAt(hash), item], 2, new Set([hash]));
  expect(forecast.groupsFor([other]).size).toBe(0);
  expect(forecast.groupsFor([item]).size).toBe(2_000);
});
