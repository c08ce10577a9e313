/** RPC messages use the ordinary value encoding, which earlier releases expect. */
import { fc, test as property } from "@fast-check/vitest";
import { expect, test } from "vitest";
import { Rows } from "../../../../ts/base/codec/encoder.ts";
import { decodeMessage, encodeValue } from "../../../../ts/base/codec/value.ts";
import { failure } from "./support.ts";

const cell = fc.oneof(fc.jsonValue(), fc.uint8Array(), fc.bigInt(), fc.constant(undefined));

property.prop([fc.array(fc.array(cell))])("rows are written and read as arrays", (rows) => {
  // Objects after the rows must keep their back-reference numbers.
  const twice = {};
  const bytes = encodeValue([new Rows(rows), twice, twice]);
  expect(bytes).toEqual(encodeValue([rows, twice, twice]));
  const within = Buffer.concat([Buffer.alloc(3), bytes]).subarray(3);
  expect(encodeValue(decodeMessage(within))).toEqual(bytes);
});

test("byte arrays in a message are zero-copy and bounds-checked", () => {
  const bytes = encodeValue(new Uint8Array(100));
  expect((decodeMessage(bytes) as Uint8Array).buffer).toBe(bytes.buffer);
  expect(failure(() => decodeMessage(bytes.subarray(0, 99))).code).toBe("DATA_CORRUPTED");
});
