/** A value keeps its content and its type, or is rejected. */
import { runInNewContext } from "node:vm";
import { transformSync } from "esbuild";
import { expect, test } from "vitest";
import {
  checkStorable,
  comparableText,
  copyValue,
  encodeValue,
  keyIdentity,
} from "../../../../ts/base/codec/index.ts";
import { withLegacyRules } from "../../../../ts/base/codec/legacy-rules.ts";
import { decodeMessage } from "../../../../ts/base/codec/value.ts";
import { failure } from "./support.ts";

/** Compiles a class as an application's build would, and instantiates it. */
function instanceOf(body: string, target = "esnext"): object {
  const source = `const slot = Symbol(); class Id { ${body} }; new Id()`;
  return runInNewContext(transformSync(source, { target }).code);
}

test.each([
  "#text = 'a'; read() { return this.#text }",
  "[slot] = 'a'",
  "constructor() { Object.defineProperty(this, 'text', { value: 'a' }) }",
  "toJSON() { return 'a' }",
  "unit = 'EUR'; #cents = 5; get cents() { return this.#cents }",
  "unit = 'EUR'; #cents = 5; toJSON() { return [this.unit, this.#cents] }",
])("rejects class { %s } with its path and a remedy", (body) => {
  for (const target of ["esnext", "es2020"]) {
    const value = { ids: [instanceOf(body, target)] };
    const expected = /value\.ids\[0\] is an Id with private state \(convert it/;
    expect(failure(() => copyValue(value)).message).toMatch(expected);
    expect(checkStorable(value)).toMatch(expected);
    expect(withLegacyRules(() => copyValue(value))).toEqual(structuredClone(value));
  }
});

test.each([
  "",
  "color() { return '#fff' } get isEmpty() { return true } toJSON() { return { ...this } }",
  "x = 1; #area; get area() { return this.#area ??= this.x ** 2 }",
  "x = 1; #calls = 0; call() { this.#calls++ }",
  "x = 1; #twice() { return 2 * this.x } get y() { return this.#twice() }",
])("copies class { %s }", (body) => {
  const value = instanceOf(body);
  expect(copyValue(value)).toEqual({ ...value });
  expect(copyValue(new Proxy(value, {}))).toEqual({ ...value });
});

test.each([new Date(5), /a/, Object.assign(new Error("e"), { code: 1 }), Object("a"), new Map()])(
  "rejects a Proxy around %s",
  (target) => {
    expect(() => copyValue({ at: new Proxy(target, {}) })).toThrow("value.at is a Proxy");
  },
);

test.each([0, 1, 127, 128, 16_384])(
  "keeps a Buffer and a Uint8Array of %i bytes apart",
  (length) => {
    const [buffer, array] = [Buffer.alloc(length), new Uint8Array(length)];
    expect(copyValue([buffer, array])).toStrictEqual([buffer, array]);
    expect(decodeMessage(encodeValue([buffer, array]))).toStrictEqual([buffer, array]);
    expect(copyValue(buffer).buffer.byteLength).toBe(length);
    expect(keyIdentity(buffer)).toBe(keyIdentity(array));
    expect(comparableText(buffer)).toBe(comparableText(array));
  },
);

test("encodes a Buffer with a tag that earlier releases know", () => {
  expect(encodeValue(Buffer.of(7))).toEqual(Uint8Array.of(0x4d, 0x81, 0, 7));
});
