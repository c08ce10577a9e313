/** The record format of export and import, and reading it from a stream. */
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { JsonLinesSource } from "../../../../ts/admin/import-export/json-lines.ts";
import {
  type DataRecord,
  formatRecord,
  parseRecord,
} from "../../../../ts/admin/import-export/record.ts";
import { encodeValue } from "../../../../ts/base/codec/index.ts";
import { copyValue } from "../../../../ts/base/codec/value.ts";
import { VIEWS } from "../../../../ts/base/codec/views.ts";
import { VALUE_NESTING_MAX } from "../../../../ts/base/limits.ts";
import { anyValue, HOLE, sparseArray } from "../../base/codec/support.ts";

const NOW = Date.UTC(2030, 0, 1);
const PLAIN = { ends: 0, alarms: null, size: 1 };

/** The storage encoding distinguishes everything that the store does, including shared parts. */
function expectRoundTrip(original: unknown): void {
  const value = copyValue(original);
  const line = formatRecord({ key: 1, value, ...PLAIN });
  const read = parseRecord(Buffer.from(line).toString(), NOW);
  expect(Buffer.from(encodeValue(read.value)).equals(encodeValue(value)), line).toBe(true);
}

function nested(levels: number): unknown {
  return levels === 0 ? 1 : new Map([[1, nested(levels - 1)]]);
}

describe("a value survives unchanged", () => {
  const shared = { name: "shared" };
  const circular: Record<string, unknown> = {};
  circular.self = [circular];

  test.each<[string, unknown]>([
    ["special numbers", [Number.NaN, -0, -1 / 0, 2 ** 63, 1e21, 1.7e308, 5e-324, 1 / 3]],
    ["bigints", [0n, -(10n ** 1000n) + 1n, 10n ** 1000n, -(7n ** 5000n)]],
    ["strings", ["", "\ud800", "\n\r\0\u009b\u2028\ufeff", '":12345678901234567891', "\\"]],
    ["undefined parts", { a: undefined, b: [undefined] }],
    ["Buffers beside Uint8Arrays", [Buffer.from("a"), Uint8Array.of(1), Buffer.alloc(0)]],
    [
      "other binary data",
      [new ArrayBuffer(3), ...VIEWS.map((it) => new it.make(new ArrayBuffer(8)))],
    ],
    ["dates", [new Date(5), new Date(Number.NaN), new Date(-8.64e15)]],
    ["errors and patterns", [new RangeError("bad", { cause: new Set([1]) }), /a+/giu]],
    ["boxed primitives", [Object(1), Object("a"), Object(false), Object(2n)]],
    ["loose arrays", [sparseArray(1, HOLE), new Array(2 ** 31), Object.assign([1], { a: 2 })]],
    ["objects that look like tags", [{ $date: 1 }, { $encoded: "AQ==" }, { $shown: "", b: 1 }]],
    ["odd property names", JSON.parse('{"__proto__":{"a":1},"toJSON":2,"":3}')],
    ["a shared part", [shared, new Error("it", { cause: shared })]],
    ["a cycle", circular],
    ["the deepest nesting", nested(VALUE_NESTING_MAX)],
  ])("%s", (_, value) => expectRoundTrip(value));

  test("generated values", () => fc.assert(fc.property(anyValue, (it) => expectRoundTrip([it]))));
});

test("ordinary JSON is written as it is, and other fields only when they are set", () => {
  const record = { key: ["users", 1], value: { name: "Ada", tags: [null] }, ...PLAIN };
  expect(formatRecord(record)).toBe('{"key":["users",1],"value":{"name":"Ada","tags":[null]}}');
  const full: DataRecord = {
    ...{ key: [1n, Uint8Array.of(1)], value: Buffer.of(2), ends: NOW + 1, size: 0 },
    alarms: [{ name: "remind", at: NOW, failures: 0 }],
  };
  const line =
    '{"key":[{"$bigint":"1"},{"$bytes":"AQ=="}],"value":{"$buffer":"Ag=="},' +
    '"expiresAt":"2030-01-01T00:00:00.001Z","alarms":{"remind":"2030-01-01T00:00:00.000Z"},"size":0}';
  expect(formatRecord(full)).toBe(line);
  expect(parseRecord(line, 0)).toStrictEqual(full);
});

test.each([
  ['"ttl":1500', NOW + 1500],
  ['"ttl":null,"expiresAt":null', 0],
  [`"expiresAt":${NOW}`, NOW],
  ['"expiresAt":"2030-01-01 02:00+02:00"', NOW],
])("%s sets the expiry time", (fields, ends) => {
  expect(parseRecord(`{"key":1,"value":null,${fields}}`, NOW).ends).toBe(ends);
});

test.each([
  ['{"key":1,"value":', "invalid JSON"],
  ['[{"key":1,"value":1}]', "jq -c"],
  ["[", "jq -c"],
  ['{"key":1,"value":1}\r{"key":2,"value":2}', "CR alone"],
  ['{"key":1,"value":NaN}', '{"$number":"NaN"}'],
  ["null", "must be an object"],
  ['{"key":1}', "the field value is missing"],
  ['{"value":1}', "the field key is missing"],
  ['{"key":1,"value":1,"expireAt":1}', "Did you mean expiresAt?"],
  ['{"key":1,"value":{"$undefined":true}}', "the value is undefined"],
  ['{"key":1,"value":{"$shown":"a class"}}', "cannot be read"],
  ['{"key":1,"value":{"$buffer":"?"}}', "base64"],
  ['{"key":1,"value":{"$encoded":"AQE="}}', "exactly one value"],
  ['{"key":"a\\"","value":[1, 9007199254740993]}', '{"$bigint":"9007199254740993"}'],
  ['{"key":1,"value":-1e999}', "too large"],
  ['{"key":1,"value":1,"ttl":0}', "positive number"],
  [`{"key":1,"value":1,"ttl":${NOW}}`, "looks like a timestamp"],
  ['{"key":1,"value":1,"ttl":"60"}', "positive number"],
  [`{"key":1,"value":1,"ttl":1,"expiresAt":${NOW}}`, "not both"],
  [`{"key":1,"value":1,"expiresAt":${NOW / 1000}}`, "milliseconds since 1970"],
  ['{"key":1,"value":1,"expiresAt":"2030-01-01T00:00:00"}', "time zone"],
  ['{"key":1,"value":1,"expiresAt":"2030-02-30T00:00:00Z"}', "expiresAt must be a time"],
  ['{"key":1,"value":1,"alarms":{"soon":5}}', 'the alarm "soon"'],
  ['{"key":1,"value":1,"size":-1}', "size must be"],
])("%s is rejected", (line, message) => {
  expect(() => parseRecord(line, NOW)).toThrow(message);
});

/** Reads the values of a stream that arrives in parts of `step` bytes. */
async function valuesOf(bytes: Buffer, step: number): Promise<unknown[]> {
  async function* parts() {
    for (let at = 0; at < bytes.length; at += step) yield bytes.subarray(at, at + step);
  }
  const values: unknown[] = [];
  const source = new JsonLinesSource(parts(), "input");
  for await (const _ of source.readInto(({ value }) => values.push(value)));
  return values;
}

describe.each([1, 7, 1000])("in parts of %i bytes", (step) => {
  const text = '\ufeff{"key":1,"value":"é😀"}\r\n\r\n \t\n\ufeff{"key":2,"value":"\u2028"}';

  test.each([
    ["UTF-8", Buffer.from(text)],
    ["UTF-16LE", Buffer.from(text, "utf16le")],
    ["UTF-16BE", Buffer.from(text, "utf16le").swap16()],
  ])("%s may have CRLF, BOMs, blank lines and no final line break", async (_, bytes) => {
    expect(await valuesOf(bytes, step)).toEqual(["é😀", "\u2028"]);
  });

  test.each([
    ["x", "input, line 5: invalid JSON"],
    ['{"key":3,"value":"\xe9"}', "input, line 5: the text is not UTF-8"],
    ['{"key":3,"value":{"$encoded":"UA=="}}', "input, line 5: $encoded is damaged"],
  ])("%s is reported with its line number", async (line, message) => {
    const bytes = Buffer.concat([Buffer.from(`${text}\n`), Buffer.from(line, "latin1")]);
    await expect(valuesOf(bytes, step)).rejects.toThrow(message);
  });
});

test("UTF-16 without a byte order mark is refused with the encodings that are read", async () => {
  const bytes = Buffer.from('{"key":1,"value":1}\n', "utf16le");
  await expect(valuesOf(bytes, 1000)).rejects.toThrow("UTF-8, or as UTF-16 with a byte order mark");
});

test("an empty stream has no records", async () => {
  expect(await valuesOf(Buffer.alloc(0), 1)).toEqual([]);
});

test.each([
  ["[", "jq -c"],
  ['{"records":[', 'unknown field "records"'],
  ['{"key":1,"value":1}\r', "CR alone"],
])("a long line that begins with %s is refused before it is read", async (start, message) => {
  let parts = 0;
  async function* input() {
    yield Buffer.from(start);
    while (++parts < 100) yield Buffer.from('{"key":1,"value":1},'.repeat(3_000));
  }
  const reading = async () => {
    for await (const _ of new JsonLinesSource(input(), "input").readInto(() => undefined));
  };
  await expect(reading()).rejects.toThrow(message);
  expect(parts).toBeLessThan(10);
});
