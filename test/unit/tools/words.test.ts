/** Whatever is printed as a key reads back as that key, and ambiguous words are refused. */

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { fromJson, toJson } from "../../../ts/admin/json.ts";
import { copyKey } from "../../../ts/base/codec/key.ts";
import { describeKey } from "../../../ts/shard/module/describe-key.ts";
import { readArguments } from "../../../ts/tools/cli/arguments.ts";
import { get, set } from "../../../ts/tools/cli/commands/data.ts";
import { keyAsWord, readCount, readKey, readValue } from "../../../ts/tools/cli/words.ts";

const PIECES = [..."-019e.\"'[]{}:,$ \n\ufeff\ufffd\ud800…é", "true", "null", "1e999", "..."];
const text = fc.array(fc.constantFrom(...PIECES), { maxLength: 5 }).map((all) => all.join(""));
const scalar = fc.oneof(
  { arbitrary: text, weight: 8 },
  fc.json({ maxDepth: 1 }),
  fc.double({ noNaN: true }),
  fc.bigInt(),
  fc.boolean(),
  fc.uint8Array(),
);
const anyKey = fc.oneof(scalar, scalar, fc.array(scalar, { maxLength: 12 })).map(copyKey);

test("a listed key reads back as itself", async () => {
  const property = fc.property(anyKey, (key) => {
    const [, word] = readArguments(get, ["store", keyAsWord(toJson(key))]).positionals;
    expect(fromJson(readKey(word!))).toEqual(key);
  });
  await fc.assert(property, { numRuns: 3_000 });
  const words = ["user:1", "007", "42", 42, "-x", ""].map(keyAsWord);
  expect(words).toEqual(["user:1", "007", '"42"', "42", '"-x"', '""']);
});

test.each([
  ["a\u200bb", '"a\\u200bb"'],
  ["a\u00a0b", '"a\\u00a0b"'],
  ["a\u{e0041}", '"a\\udb40\\udc41"'],
  ["a b", "a b"],
])("the key %j is printed as %s", (key, word) => {
  expect(keyAsWord(key)).toBe(word);
  expect(readKey(word)).toBe(key);
});

test("the refusal of an empty value says how to write the empty string", () => {
  expect(() => readArguments(set, ["store", "k", ""])).toThrow(`'""'`);
});

test("a key in a message reads back as itself, or is refused if it was cut short", async () => {
  const property = fc.property(anyKey, (key) => {
    const word = describeKey(key);
    if (word.endsWith("...")) expect(() => readKey(word)).toThrow("looks like JSON");
    else expect(fromJson(readKey(word))).toEqual(key);
  });
  await fc.assert(property, { numRuns: 3_000 });
});

test.each(["1234e56", "1.10", "60.000", "1E3", "-0"])("the word %s is ambiguous", (word) => {
  for (const read of [readKey, readValue]) expect(() => read(word)).toThrow(`'"${word}"'`);
});

test("a number that keeps its spelling is a number, and so is any inside JSON", () => {
  const words = ["-1", "9.9", "1e+21", "42\r", "[1.10]"];
  expect(words.map(readValue)).toEqual([-1, 9.9, 1e21, 42, [1.1]]);
});

test.each(["60.000", "60,000", "6e4", "0x10", "60s", "0", ""])("--ttl %s is refused", (word) => {
  expect(() => readCount("ttl", word)).toThrow("in digits alone");
});

test.each(["-Xmx512m", "--force", "-----BEGIN PRIVATE KEY-----\nMIGH"])(
  "the refusal of %j says how to pass it",
  (value) => {
    expect(() => readArguments(set, ["store", "k", value])).toThrow(/^[^\n]*after --$/);
    expect(readArguments(set, ["store", "k", "--", value]).positionals[2]).toBe(value);
  },
);
