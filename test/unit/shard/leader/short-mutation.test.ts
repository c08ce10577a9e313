/** The fast path for encoding small mutations. */
import * as fc from "fast-check";
import { expect, it } from "vitest";
import { type Key, keyIdentity } from "../../../../ts/base/codec/key.ts";
import { encodeValue, isPrimitive } from "../../../../ts/base/codec/value.ts";
import { Writer, writeByte, writeVarint } from "../../../../ts/base/codec/writer.ts";
import { EncodedResult, Refusal, type Result } from "../../../../ts/replica/machine/machine.ts";
import { writeShortMutation } from "../../../../ts/shard/format/entry.ts";
import {
  writeAmount,
  writeLong,
  writeOutcome,
  writeSized,
  writeSizedValue,
} from "../../../../ts/shard/format/fields.ts";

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
/** Numbers around each varint length boundary. */
const edge = fc
  .tuple(fc.integer({ min: 1, max: 7 }), fc.integer({ min: -1, max: 1 }))
  .map(([bytes, beside]) => 2 ** (7 * bytes) + beside);
const long = fc.oneof(fc.nat(300), fc.nat(2 ** 29), fc.maxSafeNat(), edge);
const amount = fc.oneof({ weight: 6, arbitrary: fc.nat(260) }, fc.constant(0.5));

it("the fast encoder produces the same bytes as field-by-field encoding", async () => {
  let short = 0;
  const mutation = fc.record({
    ...{ key: text, version: long, request: long, position: fc.nat(300) },
    ...{ load: amount, size: amount, value, result, isEncoded: fc.boolean() },
    what: fc.constantFrom("value" as const, "end" as const, "nothing" as const),
    endsAfter: long,
  });
  await fc.assert(
    fc.property(mutation, (it) => {
      const written = new Writer(64);
      writeByte(written, 7);
      const key = { ...it, identity: keyIdentity(it.key) };
      const sender = {
        ...{ node: 1, incarnation: 1, acknowledged: 0, lastBatch: 0, withdrawn: null },
        ...it,
      };
      const encoded = it.isEncoded ? encodeValue(it.value) : null;
      if (!writeShortMutation(written, 3, it.what, key, { ...it, sender }, encoded)) {
        expect(written.length).toBe(1);
        return;
      }
      short++;
      const content = new Writer(64);
      writeSized(content, encodeValue(it.key));
      writeLong(content, it.version);
      writeAmount(content, it.load);
      if (it.what !== "nothing") {
        writeAmount(content, it.size);
        writeLong(content, it.endsAfter);
      }
      if (it.what === "value") writeSizedValue(content, it.value);
      // An empty patch, which keeps all chunks.
      if (it.what === "end") for (const byte of [0, 0]) writeByte(content, byte);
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

it("the fast encoder declines non-string keys and strings that start with NUL", () => {
  const sender = {
    node: 1,
    incarnation: 1,
    acknowledged: 0,
    lastBatch: 0,
    position: 0,
    withdrawn: null,
  };
  const isShort = (key: Key) => {
    const mutation = {
      identity: keyIdentity(key),
      version: 1,
      load: 1,
      value: 1,
      size: 1,
      endsAfter: 0,
    };
    return writeShortMutation(
      new Writer(),
      3,
      "value",
      mutation,
      { sender, request: 1, result: 1 },
      null,
    );
  };
  expect([["a"], Uint8Array.of(1), 7, "\0", "\0a"].filter(isShort)).toEqual([]);
  expect(["", "a", "a\0"].every(isShort)).toBe(true);
});
