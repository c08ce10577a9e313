/** A name has the bytes of its text, whatever was written before it. */
import fc from "fast-check";
import { expect, it } from "vitest";
import { writeName } from "../../ts/codec/names.ts";
import { writeText } from "../../ts/codec/text.ts";
import { Writer, writeByte } from "../../ts/codec/writer.ts";

/** Of so few characters many have the same length and the same ends. */
const name = fc.string({ unit: fc.constantFrom("a", "\0", "\xff", "\u0100"), maxLength: 5 });
const long = fc.tuple(name, fc.nat(40)).map(([text, length]) => text.padEnd(length, "x"));

/** So that it is kept. */
const often = (text: string) => new Array<string>(20).fill(text);

it("writes names that come again, or take one another's place, as texts", () => {
  fc.assert(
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

it("brings nothing along of the writer that had a name first", () => {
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
