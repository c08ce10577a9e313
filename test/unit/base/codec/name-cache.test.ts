/** The property-name cache never changes the encoded bytes. */
import * as fc from "fast-check";
import { expect, it } from "vitest";
import { writeName } from "../../../../ts/base/codec/name-cache.ts";
import { writeText } from "../../../../ts/base/codec/text.ts";
import { Writer, writeByte } from "../../../../ts/base/codec/writer.ts";

/** A small alphabet causes collisions: many names share their length and outer characters. */
const name = fc.string({ unit: fc.constantFrom("a", "\0", "\xff", "\u0100"), maxLength: 5 });
const long = fc.tuple(name, fc.nat(40)).map(([text, length]) => text.padEnd(length, "x"));

/** Repeats a name often enough for it to be cached. */
const often = (text: string) => new Array<string>(20).fill(text);

it("repeated and colliding names are encoded as ordinary strings", async () => {
  await fc.assert(
    fc.property(fc.array(fc.oneof(name, long), { maxLength: 40, size: "max" }), (names) => {
      const [written, expected] = [new Writer(64), new Writer(64)];
      for (const each of names.flatMap((each) => often(each)).concat(names)) {
        writeName(written, each);
        writeText(expected, each);
      }
      expect(Buffer.compare(written.copy(), expected.copy())).toBe(0);
    }),
    { numRuns: 200 },
  );
});

it("a cached name leaks no bytes from the writer that first encoded it", () => {
  const [first, second] = [new Writer(64), new Writer(64)];
  first.bytes.fill(0xee);
  for (const each of often("once")) {
    first.reset();
    writeName(first, each);
  }
  writeByte(second, 1);
  writeName(second, "once");
  expect(second.bytes.includes(0xee)).toBe(false);
});
