/** Unstorable values in the strict encoder, the lenient encoder and `checkStorable`. */
import assert from "node:assert/strict";
import { BlockList, SocketAddress } from "node:net";
import { runInNewContext, runInThisContext } from "node:vm";
import { test as property } from "@fast-check/vitest";
import { describe, expect, onTestFinished, test } from "vitest";
import {
  checkStorable,
  copyValue,
  decodeValue,
  encodeValue,
  HAS_METHODS,
  Reader,
  readValue,
  Writer,
  writeValue,
  writeValueLenient,
} from "../../../../ts/base/codec/index.ts";
import { STORABLE_PARTS_CHECKED } from "../../../../ts/base/codec/storable.ts";
import { VALUE_NESTING_MAX } from "../../../../ts/base/limits.ts";
import { anyValue, failure, HOLE, sparseArray } from "./support.ts";

function lenient(value: unknown): { value: unknown; dropped: [string, string][] } {
  const dropped: [string, string][] = [];
  const w = new Writer();
  writeValueLenient(w, value, (path, kind) => dropped.push([path, kind]));
  return { value: readValue(new Reader(w.copy())), dropped };
}

/** Builds an object over an ArrayBuffer, then detaches the buffer. */
function detached(make: (memory: ArrayBuffer) => object): object {
  const memory = new ArrayBuffer(8);
  const made = make(memory);
  structuredClone(memory, { transfer: [memory] });
  return made;
}

/** Builds an object over an ArrayBuffer, then shrinks the buffer. */
function outOfBounds(make: (memory: ArrayBuffer) => object): object {
  const memory = Reflect.construct(ArrayBuffer, [8, { maxByteLength: 8 }]);
  const made = make(memory);
  memory.resize(4);
  return made;
}

class Upload extends File {}
class Link extends URL {}
class Task extends Promise<void> {}
class NamedLink extends Link {
  readonly [Symbol.toStringTag] = "NamedLink";
}

const unclonable: [string, unknown, string, RegExp][] = [
  ["a function", () => 1, "the value", /function/],
  ["a named function", { f: function named() {} }, "the value.f", /function named/],
  ["a symbol", { a: [0, { b: Symbol("x") }] }, "the value.a[1].b", /symbol/],
  ["an odd name", { "a b": Symbol("x") }, 'the value["a b"]', /symbol/],
  ["a promise", [Promise.resolve()], "the value[0]", /Promise/],
  ["a WeakMap", { w: new WeakMap() }, "the value.w", /WeakMap/],
  ["a WeakRef", { w: new WeakRef({}) }, "the value.w", /WeakRef/],
  ["a generator", [(function* () {})()], "the value[0]", /Generator/],
  ["an iterator", [[][Symbol.iterator]()], "the value[0]", /Iterator/],
  ["a formatter", [new Intl.NumberFormat()], "the value[0]", /NumberFormat/],
  ["a Temporal value", [Temporal.Now.instant()], "the value[0]", /Temporal\.Instant/],
  ["a Blob", [new Blob([])], "the value[0]", /Blob/],
  ["a URL", [new URL("http://a")], "the value[0]", /URL/],
  ["a SocketAddress", [new SocketAddress({})], "the value[0]", /SocketAddress/],
  ["a BlockList", [new BlockList()], "the value[0]", /BlockList/],
  ["a subclass of File", [new Upload(["data"], "a")], "the value[0]", /File/],
  ["a subclass of Blob", [new (class extends Blob {})([])], "the value[0]", /Blob/],
  ["a subclass of URL", [new Link("http://a")], "the value[0]", /URL/],
  ["one with a tag of its own", [new NamedLink("http://a")], "the value[0]", /NamedLink/],
  ["a subclass of Promise", [new Task(() => {})], "the value[0]", /Promise/],
  ["detached memory", [detached((it) => it)], "the value[0]", /detached ArrayBuffer/],
  ["detached bytes", [detached((it) => new Uint8Array(it))], "the value[0]", /detached/],
  ["a detached view", [detached((it) => new DataView(it))], "the value[0]", /detached/],
  [
    "bytes out of bounds",
    [outOfBounds((it) => new Uint8Array(it, 2, 4))],
    "the value[0]",
    /bounds/,
  ],
  ["a view out of bounds", [outOfBounds((it) => new DataView(it, 2, 4))], "the value[0]", /bounds/],
  ["an AbortSignal", [new AbortController().signal], "the value[0]", /AbortSignal/],
  ["shared memory", [new SharedArrayBuffer(1)], "the value[0]", /SharedArrayBuffer/],
  ["a view of shared memory", [new Uint8Array(new SharedArrayBuffer(1))], "the value[0]", /Uint8/],
  ["a boxed symbol", [Object(Symbol("x"))], "the value[0]", /Symbol/],
  ["in a map", new Map([["k", () => 1]]), "the value<value 0>", /function/],
  ["as a key of a map", new Map([[() => 1, 1]]), "the value<key 0>", /function/],
  ["in a set", new Set([1, Symbol("x")]), "the value<member 1>", /symbol/],
  ["after a hole", sparseArray(HOLE, { x: Symbol("x") }), "the value[", /symbol/],
];

describe("the strict writer", () => {
  test.each(unclonable)(
    "names the unclonable part and writes nothing: %s",
    (_, value, path, kind) => {
      const w = new Writer();
      writeValue(w, "before");
      const { length } = w;
      const error = failure(() => writeValue(w, value));
      expect(error.code).toBe("DATA_CLONE");
      expect(error.message).toContain(path);
      expect(error.message).toMatch(kind);
      expect(w.length).toBe(length);
    },
  );

  test("accepts empty buffers and instances of application classes", () => {
    class Money {
      cents = 1;
    }
    Object.defineProperty(Money.prototype, Symbol.toStringTag, { value: "Money" });
    class Euro extends Money {}
    class Till extends EventTarget {
      cents = 1;
    }
    const empty = [new Uint8Array(0), new ArrayBuffer(0), new DataView(new ArrayBuffer(0))];
    expect(decodeValue(encodeValue(empty))).toEqual(empty);
    for (const own of [new Money(), new Euro(), new Till()]) {
      expect(decodeValue(encodeValue(own))).toStrictEqual({ cents: 1 });
    }
    Reflect.set(globalThis, "Money", Money);
    onTestFinished(() => void Reflect.deleteProperty(globalThis, "Money"));
    expect(decodeValue(encodeValue(new Euro()))).toStrictEqual({ cents: 1 });
  });

  test.each([
    ["JSON.rawJSON('1')", /given is a result of JSON.rawJSON/],
    ["(function () { return arguments; })(1, 2)", /given is an arguments object/],
    ["new Intl.Segmenter().segment('ab')", /given is .* with private state/],
  ])("rejects %s, which looks like a plain object", (source, message) => {
    for (const given of [runInThisContext(source), runInNewContext(source)]) {
      for (const write of [encodeValue, copyValue])
        expect(failure(() => write({ given })).message).toMatch(message);
      // Command logs replay as they did in earlier releases.
      expect(lenient({ given }).dropped).toEqual([]);
    }
  });

  test("accepts a dictionary that resembles raw JSON", () => {
    const dictionary = Object.freeze(Object.assign(Object.create(null), { rawJSON: "1" }));
    expect(decodeValue(encodeValue(dictionary))).toEqual({ rawJSON: "1" });
  });

  test("encodes the next value correctly after a failure", () => {
    const seen = { a: 1 };
    failure(() => encodeValue([seen, seen, () => 1]));
    expect(Buffer.from(encodeValue([seen])).toString("hex")).toBe("4e01508161" + "0151");
  });

  test("reports a getter's exception as the cause", () => {
    const cause = new Error("no");
    const error = failure(() =>
      encodeValue({
        a: {
          get b() {
            throw cause;
          },
        },
      }),
    );
    expect(error.code).toBe("DATA_CLONE");
    expect(error.message).toContain("the value.a.b");
    expect(error.cause).toBe(cause);
  });

  test("rejects a value that is nested too deeply", () => {
    let deep: unknown = 1;
    for (let i = 0; i < VALUE_NESTING_MAX; i++) deep = [deep];
    expect(decodeValue(encodeValue(deep))).toEqual(deep);
    expect(failure(() => encodeValue([deep])).message).toMatch(/nested/);
    const endless: Record<string, unknown> = {};
    let end = endless;
    for (let i = 0; i < 100_000; i++) {
      const next = {};
      end.next = next;
      end = next;
    }
    expect(failure(() => encodeValue(endless)).code).toBe("DATA_CLONE");
  });

  test("rejects a revoked Proxy", () => {
    const { proxy, revoke } = Proxy.revocable({}, {});
    revoke();
    expect(failure(() => encodeValue({ proxy })).code).toBe("DATA_CLONE");
    expect(failure(() => encodeValue(proxy)).code).toBe("DATA_CLONE");
  });
});

describe("the lenient writer", () => {
  test("omits and reports each unclonable part, and keeps the rest", () => {
    const shared = { s: 1 };
    const value = {
      a: shared,
      f: () => 1,
      m: new Map<unknown, unknown>([["k", Symbol("x")]]),
      l: [1, new WeakMap(), shared],
      get g() {
        throw new Error("no");
      },
      e: new Error("e", { cause: () => 1 }),
      z: "last",
    };
    const result = lenient(value);
    const copy = result.value as Record<string, unknown>;
    expect(copy).toMatchObject({ a: { s: 1 }, f: undefined, g: undefined, z: "last" });
    expect(copy.m).toEqual(new Map([["k", undefined]]));
    expect(copy.l).toEqual([1, undefined, { s: 1 }]);
    expect((copy.l as unknown[])[2]).toBe(copy.a);
    expect((copy.e as Error).cause).toBeUndefined();
    expect(result.dropped.map(([path]) => path)).toEqual([
      ".f",
      ".m<value 0>",
      ".l[1]",
      ".g",
      ".e.cause",
    ]);
  });

  test.each(unclonable)("omits the unclonable part: %s", (_, value) => {
    expect(lenient(value).dropped.length).toBe(1);
  });

  test("omits a revoked Proxy", () => {
    const { proxy, revoke } = Proxy.revocable({}, {});
    revoke();
    expect(lenient({ proxy }).dropped.length).toBe(1);
    expect(lenient(proxy)).toMatchObject({ value: undefined });
  });

  property.prop([anyValue])("writes clonable values unchanged", (value) => {
    const result = lenient(value);
    expect(result.dropped).toEqual([]);
    assert.deepStrictEqual(result.value, structuredClone(value));
  });
});

describe("checkStorable", () => {
  test.each(unclonable)("finds %s", (_, value, path, kind) => {
    expect(checkStorable(value)).toContain(path);
    expect(checkStorable(value)).toMatch(kind);
  });

  test.each([[undefined], [1], ["a"], [{ a: [1, { b: new Map([[1, new Set([2])]]) }] }]])(
    "finds nothing wrong with %j",
    (value) => {
      expect(checkStorable(value)).toBeNull();
    },
  );

  const deep = () => {
    let value: unknown = null;
    for (let level = 0; level < 1000; level++) value = { value };
    return value;
  };
  const late = () => [...new Array(100).fill(0), { job: () => 1 }];

  test.each([
    ["excessive nesting", deep, "nested"],
    ["a function late in an array", late, "the value[100].job is the function"],
  ])("finds %s in a new value", (_, make, fault) => {
    expect(checkStorable(make())).toContain(fault);
  });

  test("finds class instances whose methods a copy would lose", () => {
    class Point {
      x = 1;
    }
    class Circle extends Point {
      get area() {
        return this.x;
      }
    }
    class Wheel extends Circle {}
    const foreign = runInNewContext("({ a: [{}] })");
    for (const value of [new Point(), foreign, Object.create(null)]) {
      expect(checkStorable({ value })).toBeNull();
    }
    for (const value of [new Circle(), new Wheel()]) {
      expect(checkStorable({ value })).toBe(HAS_METHODS);
      expect(checkStorable([value, () => 1])).toContain("the value[1] is");
    }
  });

  test("inspects a bounded number of parts of an existing value", () => {
    let looks = 0;
    const part = () => ({
      get a() {
        looks++;
        return 1;
      },
    });
    const items = Array.from({ length: 10_000 }, part);
    expect(checkStorable(items, items)).toBeNull();
    expect(looks).toBeLessThanOrEqual(STORABLE_PARTS_CHECKED);
    expect(checkStorable(new Array(2 ** 32 - 1))).toBeNull();
    const cyclic: unknown[] = [];
    cyclic.push(cyclic, cyclic);
    expect(checkStorable(cyclic)).toBeNull();
  });
});
