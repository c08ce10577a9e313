/** Lines that are written in one go have the bytes that their parts have one by one. */
import fc from "fast-check";
import { expect, it } from "vitest";
import { keyIdentity } from "../../ts/codec/key.ts";
import { encodeValue, isPrimitive } from "../../ts/codec/value.ts";
import { Writer, writeByte, writeVarint } from "../../ts/codec/writer.ts";
import { writeShortLine } from "../../ts/leader/short-line.ts";
import { EncodedResult, Refusal, type Result } from "../../ts/machine/machine.ts";
import { writeAmount, writeLong } from "../../ts/shard/numbers.ts";
import { writeOutcome, writeSized, writeSizedValue } from "../../ts/shard/parts.ts";

const text = fc.oneof(
  { weight: 6, arbitrary: fc.string({ maxLength: 130 }) },
  fc.string({ maxLength: 10, unit: "binary" }),
);
const value = fc.oneof(
  text,
  fc.integer({ min: -2, max: 70 }),
  fc.integer(),
  fc.constantFrom(undefined, null, true, false, -0, 0.5, { a: [1] }, "long".repeat(200)),
);
const result = fc.oneof(
  value.map(
    (it): Result => (isPrimitive(it) ? (it as Result) : new EncodedResult(encodeValue(it))),
  ),
  fc.constant(new Refusal("COMMAND_FAILED", "it threw")),
);
const long = fc.oneof(fc.nat(300), fc.maxSafeNat());
const amount = fc.oneof({ weight: 6, arbitrary: fc.nat(260) }, fc.constant(0.5));

it("has the bytes of a line that is written part by part", () => {
  let short = 0;
  const line = fc.record({
    ...{ key: text, version: long, request: long, position: fc.nat(300) },
    ...{ load: amount, size: amount, value, result, isSet: fc.boolean(), isEncoded: fc.boolean() },
    endsAfter: long,
  });
  fc.assert(
    fc.property(line, (it) => {
      const written = new Writer(64);
      writeByte(written, 7);
      const key = { ...it, identity: keyIdentity(it.key) };
      const sender = {
        ...{ node: 1, incarnation: 1, settled: 0, lastBatch: 0, withdrawn: null },
        ...it,
      };
      const encoded = it.isEncoded ? encodeValue(it.value) : null;
      if (!writeShortLine(written, 3, it.isSet, key, { ...it, sender }, encoded)) {
        expect(written.length).toBe(1);
        return;
      }
      short++;
      const content = new Writer(64);
      writeSized(content, encodeValue(it.key));
      writeLong(content, it.version);
      writeAmount(content, it.load);
      if (it.isSet) {
        writeAmount(content, it.size);
        writeLong(content, it.endsAfter);
        writeSizedValue(content, it.value);
      }
      writeVarint(content, it.position);
      writeLong(content, it.request);
      writeOutcome(content, it.result);
      const expected = new Writer(64);
      writeByte(expected, 7);
      writeByte(expected, 3);
      writeSized(expected, content.copy());
      expect(written.copy()).toEqual(expected.copy());
    }),
    { numRuns: 3000 },
  );
  expect(short).toBeGreaterThan(1000);
});
