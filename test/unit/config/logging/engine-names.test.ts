/** Replacing ids with names in engine messages. */
import { expect, test } from "vitest";
import {
  resolveNamesInFields,
  resolveNamesInText,
} from "../../../../ts/config/logging/engine-names.ts";

const NAMES = { group: (id: number) => `shard_${id}`, node: (id: number) => `node-${id + 1}` };

test("replaces ids in log fields", () => {
  const fields = { group: 3, leader: 0, voters: "{5, 6}", term: 7 };
  expect(resolveNamesInFields(fields, NAMES)).toEqual({
    ...{ group: "shard_3", leader: "none", voters: ["node-6", "node-7"], term: 7 },
  });
});

test("replaces ids in error messages", () => {
  const text = "timed out: node 2305648264001186 cannot lead group 3 yet";
  const expected = "timed out: node-2305648264001187 cannot lead group shard_3 yet";
  expect(resolveNamesInText(text, NAMES)).toBe(expected);
  expect(resolveNamesInText("no node answers for a group of 3", NAMES)).toContain("a group of 3");
});
