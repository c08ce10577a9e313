import assert from "node:assert/strict";
import { fc, test as property } from "@fast-check/vitest";
import { describe, expect, test } from "vitest";
import {
  copyValue,
  decodeValue,
  encodePooled,
  encodeValue,
  isPrimitive,
  Reader,
  readValue,
  Writer,
  writeValue,
} from "../../../../ts/base/codec/index.ts";
import { captureValue, copyCaptured, TOO_LARGE } from "../../../../ts/base/codec/value.ts";
import type { RaftKVError } from "../../../../ts/base/errors.ts";
import { anyValue, failure, HOLE, sparseArray } from "./support.ts";

/** Describes object identity within a value, numbering objects in visit order. */
function shape(value: unknown): number[] {
  const numbers = new Map<unknown, number>();
  const order: number[] = [];
  const visit = (part: unknown) => {
    if (typeof part !== "object" || part === null) return;
    const known = numbers.get(part);
    order.push(known ?? -1);
    if (known !== undefined) return;
    numbers.set(part, numbers.size);
    if (part instanceof Map) for (const [k, v] of part) [k, v].forEach(visit);
    else if (part instanceof Set) part.forEach(visit);
    else if (!ArrayBuffer.isView(part)) Object.values(part).forEach(visit);
  };
  visit(value);
  return order;
}

/** Asserts that every copy method matches `structuredClone` and shares no object. */
function expectCopies(value: unknown): void {
  const expected = structuredClone(value);
  const held = captureValue(value, Number.POSITIVE_INFINITY);
  const copies = [
    decodeValue(encodeValue(value)),
    copyValue(value),
    copyCaptured(held),
    copyCaptured(held),
  ];
  for (const copy of copies) assert.deepStrictEqual(copy, expected);
  expect(shape([value, ...copies])).toEqual(
    shape([value, ...copies.map(() => structuredClone(value))]),
  );
}

describe("the value codec", () => {
  property.prop([anyValue], { numRuns: 2_000 })("matches structuredClone", (value) => {
    expectCopies(value);
    const bytes = encodeValue(value);
    expect(encodeValue(decodeValue(bytes))).toEqual(bytes);
  });

  property.prop([fc.jsonValue()])("matches structuredClone for JSON values", expectCopies);

  const dated = fc.anything({ maxDepth: 3, maxKeys: 8, withDate: true, stringUnit: "binary" });
  property.prop([dated])("matches structuredClone for objects with dates", expectCopies);

  test("preserves a shared reference that is far away or deeply nested", () => {
    const [date, many] = [new Date(5), Array.from({ length: 40 }, () => ({}))];
    expectCopies([date, { date }]);
    expectCopies([...many, many[30]]);
    expectCopies(many.reduce<unknown>((inner, object) => [inner, object], many[0]));
  });

  property.prop([
    fc.string({
      unit: fc.constantFrom(..."a\x7f\x80é\u07ff\u0800€\ud7ff\ue000\uffff😀"),
      maxLength: 50,
      size: "max",
    }),
  ])("encodes non-Latin-1 strings as UTF-8", (rest) => {
    const utf8 = Buffer.from(`€${rest}`);
    expect(encodeValue(`€${rest}`).slice(-utf8.length)).toEqual(new Uint8Array(utf8));
    expect(decodeValue(encodeValue([`€${rest}`, "€".repeat(43)]))).toEqual([
      `€${rest}`,
      "€".repeat(43),
    ]);
  });

  property.prop([fc.jsonValue()])("does not capture a value above the byte limit", (value) => {
    const bytes = encodeValue([value]).length;
    expect(captureValue([value], bytes - 1)).toBe(TOO_LARGE);
    expect(captureValue([value], bytes)).not.toBe(TOO_LARGE);
  });

  test("applies the capture limit to large bigints", () => {
    expect([captureValue(2n ** 800n, 100), copyCaptured(captureValue(5n, 100))]).toEqual([
      TOO_LARGE,
      5n,
    ]);
  });

  test("keeps pooled encodings intact across nested and failed encodings", () => {
    const values = Array.from({ length: 400 }, (_, at) => ({ text: "x".repeat(at ** 2 % 30_011) }));
    const encoded = values.map((value) => {
      expect(() => encodePooled([value, Symbol()])).toThrow("is a symbol");
      return encodePooled({
        get text() {
          encodePooled(["within"]);
          return value.text;
        },
      });
    });
    expect(encoded.map((bytes) => decodeValue(bytes))).toEqual(values);
  });

  const shared = { z: 1 };
  test.each<[string, unknown]>([
    ["undefined", undefined],
    ["minus zero", -0],
    ["NaN", Number.NaN],
    ["integers of every length", [0, 63, 64, -1, 127, 128, -129, 32768, 2 ** 31 - 1, 2 ** 31]],
    ["bigints", [0n, -1n, 255n, 2n ** 64n - 1n, 2n ** 64n, -(2n ** 500n)]],
    [
      "texts",
      ["", "é", "日本", "\ud800x", "\0", "x".repeat(127), "x".repeat(5000), "日".repeat(60)],
    ],
    ["wide texts of any length", Array.from({ length: 140 }, (_, i) => `${"a".repeat(i)}€`)],
    ["texts of any length", Array.from({ length: 140 }, (_, i) => "é".repeat(i))],
    ["a hole", sparseArray(1, HOLE, 3)],
    ["named properties of an array", Object.assign([1, 2], { a: 1 })],
    ["a hole and a named property", Object.assign(sparseArray(1, HOLE, 3), { a: 1 })],
    ["a match", "abc".match(/b/)],
    ["only holes", new Array(5)],
    ["a very long array of holes", new Array(2 ** 32 - 1)],
    ["a far element", Object.assign([], { 4000000: "far" })],
    ["undefined elements", [undefined, undefined]],
    ["no prototype", Object.assign(Object.create(null), { a: 1 })],
    ["an own __proto__", JSON.parse('{"__proto__":{"x":1},"b":2}')],
    ["number-like and odd names", { 1: "a", "-1": "b", "": "c", 日: "d", ["x".repeat(99)]: "e" }],
    [
      "an instance",
      new (class Point {
        x = 1;
        y = { z: 2 };
      })(),
    ],
    [
      "a tagged instance",
      new (class A {
        x = 1;
        get [Symbol.toStringTag]() {
          return "A";
        }
      })(),
    ],
    ["errors", [new RangeError("r"), new TypeError("t"), new (class X extends Error {})("x")]],
    ["a renamed error", Object.assign(new Error("e"), { name: "SyntaxError" })],
    ["a cause", new Error("e", { cause: { why: [1] } })],
    ["patterns", [/a\/b/giu, /(?:)/, /[日]/]],
    ["boxed primitives", [Object(1n), Object("s"), Object(-0), Object(false)]],
    ["views", [new Float64Array([1, -0]), new DataView(new ArrayBuffer(3)), new BigInt64Array(2)]],
    ["part of a buffer", new Uint16Array(new ArrayBuffer(8), 2, 2).fill(7)],
    ["an array buffer", new Uint8Array([1, 2]).buffer],
    [
      "collections",
      new Map<unknown, unknown>([
        [{ a: 1 }, new Set([1, {}])],
        [2, new Map()],
      ]),
    ],
    ["one object twice, deep within", { a: [{ shared }], b: { c: [shared] } }],
    ["one object many times", Array(20).fill(shared)],
    [
      "more objects than the linear search covers",
      Array.from({ length: 100 }, (_, i) => ({ i, shared })),
    ],
  ])("round-trips %s", (_, value) => {
    // `structuredClone` copies a view's whole buffer, but the visible bytes are the same.
    expectCopies(value);
  });

  test("keeps a cycle through every kind of object", () => {
    const value: Record<string, unknown> = { list: [], map: new Map(), set: new Set() };
    value.self = value;
    (value.list as unknown[]).push(value);
    (value.map as Map<unknown, unknown>).set(value, value.map);
    (value.set as Set<unknown>).add(value);
    const error = new Error("e", { cause: value });
    value.error = error;
    const copy = copyValue(value);
    expect(copy).not.toBe(value);
    expect(copy.self).toBe(copy);
    expect((copy.list as unknown[])[0]).toBe(copy);
    expect((copy.map as Map<unknown, unknown>).get(copy)).toBe(copy.map);
    expect((copy.set as Set<unknown>).has(copy)).toBe(true);
    expect((copy.error as Error).cause).toBe(copy);
  });

  test("encodes an object once, however many paths lead to it", () => {
    let value: unknown = "end";
    for (let i = 0; i < 200; i++) value = [value, value];
    expect(encodeValue(value).length).toBeLessThan(2_000);
  });

  test("copies only a Buffer's own bytes and shares no memory", () => {
    const buffer = Buffer.from("abc");
    const copy = copyValue<Uint8Array>(buffer);
    expect(encodeValue(buffer).length).toBe(6);
    buffer.fill(0);
    expect(Buffer.from(copy).toString()).toBe("abc");
    expect(Object.getPrototypeOf(copy)).toBe(Buffer.prototype);
  });

  test.each<[string, () => object, Record<string, unknown>]>([
    ["a number", () => Object(250), { valueOf: () => null }],
    ["a text", () => Object("a"), { valueOf: () => ({}) }],
    ["a boolean", () => Object(true), { valueOf: () => false }],
    ["a bigint", () => Object(1n), { valueOf: () => undefined }],
    ["a pattern", () => /a/g, { source: "(", flags: "?" }],
    ["a flag", () => /{/, { unicode: true }],
    ["bytes", () => Uint8Array.of(1, 2), { length: 1 }],
    ["a typed array", () => Int16Array.of(1, 2), { byteLength: 3, byteOffset: 1 }],
    ["a view", () => new DataView(Uint8Array.of(1).buffer), { buffer: new ArrayBuffer(1) }],
  ])("ignores overridden properties of %s", (_, make, overrides) => {
    const value = make();
    const parts = Object.getOwnPropertyDescriptors(overrides);
    Object.setPrototypeOf(value, Object.create(Object.getPrototypeOf(value), parts));
    assert.deepStrictEqual(copyValue(value), make());
  });

  test("copies a DOMException as an Error with its message and stack", () => {
    class Late extends DOMException {}
    for (const error of [new DOMException("slow", "TimeoutError"), new Late("slow")]) {
      const copy = copyValue(error);
      expect(copy).toBeInstanceOf(Error);
      expect([copy.message, copy.stack]).toEqual(["slow", error.stack]);
    }
  });

  test("preserves an invalid date", () => {
    expect(Number.isNaN((copyValue(new Date(Number.NaN)) as Date).getTime())).toBe(true);
  });

  test("runs each getter once", () => {
    let runs = 0;
    const value = {
      get a() {
        return ++runs;
      },
      b: [
        {
          get c() {
            return ++runs;
          },
        },
      ],
    };
    expect(decodeValue(encodeValue(value))).toEqual({ a: 1, b: [{ c: 2 }] });
    expect(runs).toBe(2);
  });

  test("is reentrant from a getter", () => {
    const inner = { x: [1] };
    const value = {
      a: inner,
      get b() {
        return decodeValue(encodeValue({ y: inner }));
      },
      c: inner,
    };
    const copy = decodeValue(encodeValue(value)) as Record<string, unknown>;
    expect(copy).toEqual({ a: inner, b: { y: inner }, c: inner });
    expect(copy.a).toBe(copy.c);
  });

  test("does not pollute Object.prototype", () => {
    const copy = decodeValue(encodeValue(JSON.parse('{"__proto__":{"polluted":1}}'))) as object;
    expect(Object.getPrototypeOf(copy)).toBe(Object.prototype);
    expect(Reflect.get({}, "polluted")).toBeUndefined();
  });

  test("reads consecutive values from one buffer", () => {
    const w = new Writer(64);
    const values = [{ a: [1] }, "x".repeat(1000), null, [{}, {}]];
    for (const value of values) writeValue(w, value);
    const r = new Reader(w.bytes);
    expect(values.map(() => readValue(r))).toEqual(values);
    expect(r.at).toBe(w.length);
  });
});

describe("value encoding", () => {
  // These bytes are in logs and snapshots, so later versions must be able to read them.
  const cyclic: Record<string, unknown> = {};
  cyclic.me = cyclic;
  test.each<[string, unknown, string]>([
    ["an object", { set: "1" }, "50837365748131" + "51"],
    ["undefined and null", [undefined, null], "4e024041"],
    ["minus zero", -0, "470000000000000080"],
    ["a date", new Date(1), "52000000000000f03f"],
    ["a map", new Map([[1, 2]]), "53010102"],
    ["a set", new Set(["a"]), "54018161"],
    ["bytes", new Uint8Array([5]), "4d0105"],
    ["an array buffer", new Uint8Array([5]).buffer, "550105"],
    ["a view", new Int16Array([-2]), "560302feff"],
    ["a pattern", /a/g, "5881618167"],
    ["a boxed number", Object(1), "5901"],
    ["a loose array", sparseArray(HOLE, 1), "4f02813101" + "51"],
    ["a cycle", cyclic, "5b50826d655a0051"],
  ])("is stable for %s", (_, value, expected) => {
    expect(Buffer.from(encodeValue(value)).toString("hex")).toBe(expected);
    assert.deepStrictEqual(decodeValue(Buffer.from(expected, "hex")), structuredClone(value));
  });
});

describe("damaged bytes", () => {
  test.each([
    ["nothing", ""],
    ["no tag", "7f"],
    ["an end", "51"],
    ["an object cut off", "508161"],
    ["an object with a name of another kind", "50010151"],
    ["an array of four thousand million", "4effffffff0f01"],
    ["a map of many", "53ffffff7f01"],
    ["bytes of many", "4dffffff7f01"],
    ["a reference without a mark", "4e015a00"],
    ["a reference to what comes later", "5b4e015a05"],
    ["a mark twice", "5b5b5000"],
    ["a view of an odd length", "56030301"],
    ["a view of no kind", "56ff0101"],
    ["an error of no kind", "57ff404051"],
    ["a pattern that is no text", "5801" + "80"],
    ["a boxed object", "595051"],
    ["a boxed undefined", "5940"],
    ["an array with two lengths", "4f01866c656e6774680551"],
    ["an array longer than it is", "4f0081350151"],
    ["nested without end", "4e01".repeat(100_000)],
    ["boxed without end", "59".repeat(100_000)],
  ])("(%s) are DATA_CORRUPTED", (_, bytes) => {
    expect(failure(() => decodeValue(Buffer.from(bytes, "hex"))).code).toBe("DATA_CORRUPTED");
  });

  test("that claim many holes cost no memory", () => {
    for (const length of ["ffffffff0f", "80808010"]) {
      const before = process.memoryUsage().rss;
      const value = decodeValue(Buffer.from(`4f${length}51`, "hex")) as unknown[];
      value[0] = 1;
      expect(process.memoryUsage().rss - before).toBeLessThan(64 * 1024 * 1024);
    }
  });

  property.prop([fc.uint8Array({ maxLength: 100 })], { numRuns: 5_000 })(
    "of any kind give a value or an error",
    (bytes) => {
      outcome(bytes);
    },
  );

  property.prop([anyValue, fc.nat(), fc.nat({ max: 255 })], { numRuns: 2_000 })(
    "that differ in one byte, or end early, give a value or an error",
    (value, at, byte) => {
      const bytes = encodeValue(value);
      const index = at % bytes.length;
      outcome(bytes.slice(0, index));
      bytes[index] = byte;
      outcome(bytes);
    },
  );

  function outcome(bytes: Uint8Array): void {
    try {
      decodeValue(bytes);
    } catch (error) {
      expect((error as RaftKVError).code).toBe("DATA_CORRUPTED");
    }
  }
});

test("isPrimitive accepts only immutable, storable values", () => {
  for (const value of [undefined, null, 1, "a", 1n, true]) expect(isPrimitive(value)).toBe(true);
  for (const value of [{}, [], () => 1, Symbol("x")]) expect(isPrimitive(value)).toBe(false);
});
