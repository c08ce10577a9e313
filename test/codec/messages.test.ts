/** Messages between hosts have the bytes that any value has: earlier releases read them as such. */
import { fc, test as property } from "@fast-check/vitest";
import { expect, test } from "vitest";
import { Rows } from "../../ts/codec/encoder.ts";
import { decodeMessage, encodeValue } from "../../ts/codec/value.ts";
import { failure } from "./support.ts";

const cell = fc.oneof(fc.jsonValue(), fc.uint8Array(), fc.bigInt(), fc.constant(undefined));

property.prop([fc.array(fc.array(cell))])("rows are written and read as arrays", (rows) => {
  // Objects behind them are known by their numbers.
  const twice = {};
  const bytes = encodeValue([new Rows(rows), twice, twice]);
  expect(bytes).toEqual(encodeValue([rows, twice, twice]));
  const within = Buffer.concat([Buffer.alloc(3), bytes]).subarray(3);
  expect(encodeValue(decodeMessage(within))).toEqual(bytes);
});

test("bytes in a message are no copies, and never reach beyond it", () => {
  const bytes = encodeValue(new Uint8Array(100));
  expect((decodeMessage(bytes) as Uint8Array).buffer).toBe(bytes.buffer);
  expect(failure(() => decodeMessage(bytes.subarray(0, 99))).code).toBe("DATA_CORRUPTED");
});
