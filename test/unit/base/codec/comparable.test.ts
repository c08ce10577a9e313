/** The encoding used to compare replicas: equal values have equal bytes on every node. */
import { fc, test as property } from "@fast-check/vitest";
import { expect, test } from "vitest";
import {
  decodeValue,
  encodeValue,
  Reader,
  readValue,
  Writer,
  writeComparableValue,
  writeValueLenient,
} from "../../../../ts/base/codec/index.ts";

function comparable(value: unknown): Uint8Array {
  const writer = new Writer();
  writeComparableValue(writer, value);
  return writer.copy();
}

property.prop([fc.anything({ withMap: true, withSet: true, withDate: true, withBigInt: true })])(
  "a value compares equal to its copy restored from a snapshot",
  (value) => {
    const writer = new Writer();
    writeValueLenient(writer, value, () => undefined);
    const restored = readValue(new Reader(writer.copy()));
    expect(comparable(restored)).toEqual(comparable(value));
  },
);

test("errors are compared without their stacks, which name a node's files", () => {
  const here = new TypeError("wrong", { cause: new Error("why") });
  const there = new TypeError("wrong", { cause: new Error("why") });
  there.stack = "TypeError: wrong\n    at /elsewhere/service.mjs:1:1";
  expect(comparable(here)).toEqual(comparable(there));
  expect(comparable(here)).not.toEqual(comparable(new TypeError("other", { cause: here.cause })));
  // A stored error keeps its stack, even after a comparison.
  expect((decodeValue(encodeValue(there)) as Error).stack).toBe(there.stack);
});

test("unstorable parts compare as undefined, as in a snapshot", () => {
  const shared = { x: 1 };
  const value = { a: shared, b: shared, run: () => 1 };
  expect(comparable(value)).toEqual(comparable({ a: shared, b: shared, run: undefined }));
  expect(comparable(value)).not.toEqual(comparable({ a: shared, b: { x: 1 }, run: undefined }));
});
