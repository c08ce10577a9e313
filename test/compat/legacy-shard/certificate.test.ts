/** All replicas of a legacy sender give the same certificate. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import type { ValuePerKey } from "../../../ts/shard/module/module.ts";
import { shardCommand } from "../../../ts/shard/protocol/requests.ts";
import { digestOf, END, Group } from "./harness.ts";

const KEYS = 500;
const REGISTER: ValuePerKey<number, string, number | "unset", null> = {
  // The floating-point sum of these sizes depends on their order.
  command: (_previous, _size, _key, arg) =>
    arg === "unset" ? [null, 1, undefined, 0] : [null, 1, arg, 10 ** (arg % 10) / 7],
  query: (value) => [value, 1],
};

function filled(): Group {
  const group = new Group(1, REGISTER as ValuePerKey, { start: 0, end: END });
  for (let key = 0; key < KEYS; key++) group.run(`key-${key}`, key);
  return group;
}

test("a range's certificate is the same on a replica that was restored from snapshots", async () => {
  const change = fc.record({
    key: fc.nat(KEYS + 50).map((number) => `key-${number}`),
    argument: fc.oneof(fc.nat(9), fc.constant("unset" as const)),
  });
  const step = fc.oneof(change, fc.constant("snapshot" as const));
  const range = { start: END / 4, end: END };
  await fc.assert(
    fc.property(fc.array(step, { size: "max", maxLength: 60 }), (steps) => {
      let restored = filled();
      const untouched = filled();
      for (const group of [restored, untouched]) group.tell(shardCommand.begin(1, range, 2));
      for (const now of steps) {
        if (now === "snapshot") restored = restored.clone();
        else for (const group of [restored, untouched]) group.run(now.key, now.argument);
      }
      const certificate = untouched.tell(shardCommand.handOver(1));
      expect(certificate).toMatchObject({ type: "handedOver" });
      expect(restored.tell(shardCommand.handOver(1))).toEqual(certificate);
      expect(digestOf(restored.machine)).toBe(digestOf(untouched.machine));
    }),
    { numRuns: 25 },
  );
});
