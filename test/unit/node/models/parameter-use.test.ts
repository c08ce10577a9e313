/** What a function's source says about its second parameter. */
import { runInThisContext } from "node:vm";
import { expect, test } from "vitest";
import { parameterUse } from "../../../../ts/node/models/parameter-use.ts";

test.each([
  ["() => 1", "missing"],
  ["v => f(v, 1)", "missing"],
  ["(v,) => v", "missing"],
  ["({ a, b: [c, d] = f(1, 2) }) => a", "missing"],
  ["({ charge(v) { return f(v, 1); } }).charge", "missing"],
  ["(function größe(v) {})", "missing"],
  ["(v, _, { now }) => now", "unused"],
  ["(v, $a, c) => v.a + c.$ab", "unused"],
  ["(v, a) => a", "used"],
  ["(v, a, c = a) => c", "used"],
  ["(v, a = 1) => a", "used"],
  ["(v = {}, a) => a", "used"],
  ["(v, { id }) => id", "used"],
  ["(...all) => all", "used"],
  ["(v, ...rest) => rest", "used"],
  ["(function (v) { return arguments[1]; })", "used"],
  ["(v, a) => eval('\\x61')", "used"],
  ["((v, a) => a).bind(null)", "used"],
  ["new Proxy((v, a) => a, {})", "used"],
  ["(v /* ) */, a) => a", "used"],
  ["(v = ')', a) => a", "used"],
  ["({ 'a()'(v, a) { return a; } })['a()']", "used"],
  ["({ [String()](v, a) { return a; } })['']", "used"],
])("%s: %s", (source, use) => {
  expect(parameterUse(runInThisContext(source), 1)).toBe(use);
});
