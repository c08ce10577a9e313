/** A value keeps its content and its type, or is rejected. */
import { runInNewContext } from "node:vm";
import { transformSync } from "esbuild";
import ts from "typescript";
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
  "unit = 'EUR'; #cents = 5; toCents() { return this.#cents }",
  "x = 1; #id; get id() { return this.#id ??= Math.random() }",
  "x = 1; #calls = 0; call() { return this.#calls += 1 }",
  "unit = 'EUR'; [slot] = 5",
  "unit = 'EUR'; #cents = 5; static cents(money) { return money?.#cents }",
  "unit = 'EUR'; constructor() { Object.defineProperty(this, 'cents', { get: () => 5 }) }",
  "unit = 'EUR'; constructor() { Object.defineProperty(this, 'cents', { value: 5 }) }",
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
  "x = 1; constructor() { Object.defineProperty(this, 'bound', { value: () => 1 }) }",
  "x = 1; #twice() { return 2 * this.x } get y() { return this.#twice() }",
])("copies class { %s }", (body) => {
  const value = instanceOf(body);
  expect(copyValue(value)).toEqual({ ...value });
  expect(copyValue(new Proxy(value, {}))).toEqual({ ...value });
});

test("copies a class whose private methods TypeScript has compiled", () => {
  const source = "class Id { x = 1; #twice() { return 2 } y() { return this.#twice() } }; new Id()";
  const { outputText } = ts.transpileModule(source, { compilerOptions: { target: 7 } });
  expect(copyValue(runInNewContext(outputText))).toEqual({ x: 1 });
});

test.each(["Map", "Set", "Date", "RegExp", "Error", "Array", "Uint8Array", "Float64Array"])(
  "rejects a subclass of %s with private fields, and copies one without",
  (base) => {
    const make = (body: string) => runInNewContext(`new (class extends ${base} { ${body} })()`);
    const value = [make("#zone = 'CET'; zone() { return this.#zone }")];
    expect(() => copyValue(value)).toThrow(/value\[0\] is .* with private state/);
    expect(withLegacyRules(() => copyValue(value))).toHaveLength(1);
    expect(copyValue(make("zone() { return 'CET' }")).constructor.name).toBe(base);
  },
);

test.each([
  [Object.assign(new Error("declined"), { code: 51 }), "code"],
  [new AggregateError([1], "all"), "errors"],
  [Object.assign(new Map(), { max: 5 }), "max"],
  [Object.assign(new (class extends Date {})(), { zone: "CET" }), "zone"],
  [Object.assign(new Date(0), { zone: "CET" }), "zone"],
  [Object.defineProperty(new (class extends Array {})(), "total", { value: 3 }), "total"],
  [Object.defineProperty(new Date(0), "zone", { value: "CET" }), "zone"],
  [Object.assign(new Date(0), { [Symbol("zone")]: "CET" }), "Symbol(zone)"],
  [Object.assign(new ArrayBuffer(4), { mime: "a" }), "mime"],
  [Object.assign(Object("ab"), { language: "en" }), "language"],
])("rejects %s with the property %s", (value, name) => {
  expect(() => copyValue({ value })).toThrow(`with the property ${name} (copy what you need`);
});

test.each(["Uint8Array", "Float32Array", "DataView"])(
  "rejects a subclass of %s with a property",
  (base) => {
    const source = `new (class extends ${base} { mime = "a" })(new ArrayBuffer(16), 4, 2)`;
    const value = runInNewContext(source);
    expect(() => copyValue([value])).toThrow("with properties of its own");
    delete value.mime;
    expect(copyValue(value).byteLength).toBe(value.byteLength);
  },
);

test.each([0, 16, 128, 129, 100_000])("rejects a view of %i elements with a property", (length) => {
  for (const name of ["mime", Symbol("mime")]) {
    const memory = new ArrayBuffer(length);
    for (const view of [Buffer.alloc(length), new Float64Array(length), new DataView(memory)]) {
      expect(copyValue(view)).toEqual(view);
      const value = { file: Object.assign(view, { [name]: "image/png" }) };
      expect(() => copyValue(value)).toThrow(/value\.file is .* with properties of its own/);
    }
  }
});

test("rejects an array with data under a symbol", () => {
  const value = { rows: Object.assign([1, 2], { [Symbol("total")]: 7 }) };
  const expected = "value.rows is an array with the property Symbol(total)";
  expect(() => copyValue(value)).toThrow(expected);
  expect(() => encodeValue(value)).toThrow(expected);
});

test("copies a class whose only private field is static", () => {
  const body = "x = 1; static #made = 0; static made() { return Id.#made }";
  expect(copyValue(instanceOf(body))).toEqual({ x: 1 });
});

test.each([
  ["PaymentError", "Error: declined\n    at pay"],
  ["two\nlines \ud800", ""],
  ["", undefined],
])("keeps the error name %j, in a form that earlier releases read", (name, stack) => {
  const error = Object.assign(new Error("declined", { cause: 1 }), { name, stack });
  const copy = copyValue(copyValue(error));
  expect([copy.name, copy.message, copy.stack, copy.cause]).toEqual([name, "declined", stack, 1]);
  const bytes = encodeValue(error);
  const old = withLegacyRules(() => decodeMessage(bytes)) as Error;
  expect([old.name, old.message, old.cause]).toEqual(["Error", "declined", 1]);
  expect(old.stack).toContain(stack ?? "");
  expect(copyValue(old).name).toBe("Error");
  expect(comparableText(copy)).toBe(comparableText(old));
});

test("does not repeat the word value in a path", () => {
  expect(() => copyValue({ value: { f: Symbol() } })).toThrow(": the value.f is a symbol");
  expect(checkStorable({ value: Symbol() })).toBe("the value is a symbol");
  expect(checkStorable({ values: Symbol() })).toBe("the value.values is a symbol");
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
