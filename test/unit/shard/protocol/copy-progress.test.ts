/** Copy progress stays compact and never overstates how recently a key was copied. */
import * as fc from "fast-check";
import { expect, it } from "vitest";
import {
  advanceProgress,
  progressAfter,
  watermarkOf,
} from "../../../../ts/shard/protocol/copy-progress.ts";

it("the watermark is monotonic, and every hash has been copied up to it", async () => {
  const chunks = fc.array(fc.tuple(fc.integer({ min: 1, max: 40 }), fc.nat(50)), { minLength: 60 });
  await fc.assert(
    fc.property(chunks, (steps) => {
      const given = new Array<number>(100).fill(0);
      let [progress, changes] = [progressAfter(0), 0];
      for (const [width, more] of steps) {
        const [before, end] = [watermarkOf(progress), progress.cursor + width];
        changes += more;
        given.fill(changes, progress.cursor, end);
        progress = advanceProgress(progress, end < given.length ? end : 0, changes);
        expect(watermarkOf(progress)).toBeGreaterThanOrEqual(before);
        expect(watermarkOf(progress)).toBeLessThanOrEqual(Math.min(...given));
      }
    }),
  );
});

it("many chunks need few marks, which lag only slightly", () => {
  let progress = progressAfter(0);
  for (let chunk = 1; chunk <= 20_000; chunk++) progress = advanceProgress(progress, chunk, chunk);
  expect(progress.marks.length).toBeLessThan(200);
  expect(watermarkOf({ ...progress, cursor: 10_000 })).toBeGreaterThan(9_000);
});
