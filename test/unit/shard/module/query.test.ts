/** Calls of a module's `query` callback. */
import { expect, it } from "vitest";
import type { ValuePerKey } from "../../../../ts/shard/module/module.ts";
import { QUERY_CONTEXT, runQuery } from "../../../../ts/shard/module/query.ts";

function ask(query: (value: unknown) => unknown, value: unknown = "v", counter = { load: 0 }) {
  const module = { command: () => [null, 0, null, 0], query } as unknown as ValuePerKey;
  return runQuery("ks", module, counter, { key: "k", value, size: 1 }, "get", null, QUERY_CONTEXT);
}

it("a query counts its load, and its result shares no object with the value", () => {
  const [value, counter] = [{ inner: [1] }, { load: 3 }];
  const answered = ask((it) => [it, 1], value, counter) as typeof value;
  expect([answered, counter.load]).toEqual([{ inner: [1] }, 4]);
  answered.inner.push(3);
  expect(value).toEqual({ inner: [1] });
});

it.each([
  [
    "throws",
    () => {
      throw new Error("told");
    },
    "told",
  ],
  ["returns a promise", () => Promise.reject(1), "not a promise"],
  ["returns a promise as ret", () => [Promise.reject(1), 1], "promise"],
  ["returns a short tuple", () => [1], "not an array of 1"],
  ["returns a bad load", () => [1, -1], "load must be"],
  ["returns a function", () => [() => 1, 1], "function"],
])("a query is refused when the callback %s", (_name, query, problem) => {
  const { code, message } = ask(query) as { code: string; message: string };
  expect(code).toBe("QUERY_FAILED");
  expect(message).toContain('query of keyspace "ks" on key "k": ');
  expect(message.toLowerCase()).toContain(problem);
});
