/** Compares the request heap with a plain Set. */
import { fc, test } from "@fast-check/vitest";
import { expect } from "vitest";
import { RequestHeap } from "../../../../ts/shard/commands/ordering.ts";

const step = fc.tuple(
  fc.constantFrom("add", "add", "delete", "take"),
  fc.integer({ min: -20, max: 40 }),
);

test.prop([fc.array(step, { maxLength: 400, size: "max" })])(
  "the request heap tracks its minimum through insertions and deletions",
  (steps) => {
    const [kept, model] = [new RequestHeap<string>(), new Set<number>()];
    for (const [what, given] of steps) {
      const number = what === "take" ? kept.lowest : given;
      if (what === "add") {
        kept.add(number, `${number}`);
        model.add(number);
      } else {
        kept.delete(number);
        model.delete(number);
      }
      const [lowest, isEmpty] = [Math.min(...model), model.size === 0];
      expect([kept.lowest, kept.first, kept.isEmpty]).toEqual([
        lowest,
        isEmpty ? undefined : `${lowest}`,
        isEmpty,
      ]);
    }
  },
);
