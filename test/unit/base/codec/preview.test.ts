/** Previews of stored values. */
import { expect, test } from "vitest";
import { previewOf } from "../../../../ts/base/codec/preview.ts";
import { decodeValue, encodeValue } from "../../../../ts/base/codec/value.ts";

const LINE = { charactersMax: 200, isIndented: false };

function cyclic(): object {
  const value: { self?: object } = {};
  value.self = value;
  return value;
}

test.each<[unknown, string]>([
  [["5", 5, 5n, -0, Number.NaN, -Infinity], '["5", 5, 5n, -0, NaN, -Infinity]'],
  [[null, undefined, true, "a\n\ud800"], '[null, undefined, true, "a\\n\\ud800"]'],
  [Object.assign([], { 1: 1 }), "[<empty>, 1]"],
  [{ a: {}, "b c": [], $date: 1 }, '{ a: {}, "b c": [], $date: 1 }'],
  [JSON.parse('{"__proto__":1}'), "{ __proto__: 1 }"],
  [new Map([[[1], new Set(["a"])]]), 'Map(1) { [1] => Set(1) { "a" } }'],
  [[new Date(0), new Date(Number.NaN)], "[Date(1970-01-01T00:00:00.000Z), Date(invalid)]"],
  [/a\/b/gi, "/a\\/b/gi"],
  [new RangeError("far", { cause: 1 }), 'RangeError("far") { cause: 1 }'],
  [[Object(1), Object("a"), Object(2n)], '[Number(1), String("a"), BigInt(2n)]'],
  [new Uint8Array([9, 1, 255]).subarray(1), "Uint8Array(2) <01 ff>"],
  [new Uint8Array([1]).buffer, "ArrayBuffer(1) <01>"],
  [new DataView(new Uint8Array([9, 1]).buffer, 1), "DataView(1) <01>"],
  [new Float64Array([1.5, -0]), "Float64Array(2) [1.5, -0]"],
  [new BigInt64Array([-1n]), "BigInt64Array(1) [-1n]"],
  [cyclic(), "{ self: <circular> }"],
])("shows the type and content of a stored value: %#", (value, text) => {
  expect(previewOf(decodeValue(encodeValue(value)), LINE)).toEqual({ text, isTruncated: false });
});

test("indents nested values", () => {
  const { text } = previewOf({ a: [1, {}], b: new Set([2]) }, { ...LINE, isIndented: true });
  expect(text).toBe("{\n  a: [\n    1,\n    {}\n  ],\n  b: Set(1) {\n    2\n  }\n}");
});

test("truncates only above the limit, and never within a character", () => {
  const options = { ...LINE, charactersMax: 5 };
  expect(previewOf("abc", options)).toEqual({ text: '"abc"', isTruncated: false });
  expect(previewOf("abcd", options)).toEqual({ text: '"abcd', isTruncated: true });
  expect(previewOf("abc🧪", options)).toEqual({ text: '"abc', isTruncated: true });
});

test("stops at the limit in values that could not be expanded in full", () => {
  let shared: unknown = 1;
  for (let depth = 0; depth < 90; depth++) shared = [shared, shared];
  let deep: unknown = 1;
  for (let depth = 0; depth < 100_000; depth++) deep = [deep];
  for (const value of [shared, deep, new Array(2 ** 32 - 1), 1n << 50_000_000n]) {
    const { text, isTruncated } = previewOf(value, { ...LINE, charactersMax: 65_536 });
    expect(text.length).toBeLessThanOrEqual(65_536);
    expect(isTruncated).toBe(true);
  }
});

test("a negative limit yields no text", () => {
  const preview = previewOf("x".repeat(100), { ...LINE, charactersMax: -1 });
  expect(preview).toEqual({ text: "", isTruncated: true });
});
