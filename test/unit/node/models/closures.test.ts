/** The hash of a function covers what it captures, and nothing else. */
import { expect, it, vi } from "vitest";
import { closureHashOf } from "../../../../ts/node/models/closures.ts";

/** Runs a program that returns a function, with `given` in its scope. */
function hashOf(program: string, given?: unknown): string | null {
  return closureHashOf(new Function("given", `"use strict"; ${program}`)(given));
}

it.each([
  "return (v) => v * given",
  "const scale = (v) => v * given; return (v) => scale(v)",
  "const odd = (n) => n ? even(n - 1) : given, even = (n) => odd(n); return (v) => even(v)",
  "const total = (v) => v * given; return { total(v) { return total(v) } }.total",
  "const rates = { de: [given] }; return (v) => rates[v]",
  "const rates = new Map([['de', given]]); return (v) => rates.get(v)",
  "const tax = { rate: given, of(v) { return v * this.rate } }; return (v) => tax.of(v)",
  "const lib = { get rate() { return given } }; return (v) => (0, lib.rate) * v",
  "const pattern = new RegExp(given); return (v) => pattern.test(v)",
  "const since = new Date(given); return (v) => v > since",
  "const extra = [given]; return (v) => [v, ...extra]",
  "class Money { static rate = given }; return (v) => v * Money.rate",
  "return (v, limit = given) => v.slice(0, limit)",
  "return (v) => ({ v, given })",
  "return (v) => (v ? given : 0)",
  "return (v) => 'http://' + given",
  // biome-ignore lint/suspicious/noTemplateCurlyInString: It is source text.
  "return (v) => `${v} ${given}`",
  "const t=e=>e*given;return e=>t(e.map(t=>t.x))",
  "const t=e=>e*given;return e=>[e.map(t=>t.x),t(e)]",
  "const t=e=>e*given;return e=>{let n=0;for(const t of e)n+=t;return t(n)}",
  "const t=e=>e*given;return e=>{if(e){const t=1;e+=t}return t(e)}",
])("follows a captured value: %s", (program) => {
  expect(hashOf(program, 1)).toEqual(expect.any(String));
  expect(hashOf(program, 1)).toBe(hashOf(program, 1));
  expect(hashOf(program, 2)).not.toBe(hashOf(program, 1));
});

it("follows a variable of the environment, and the spaces in a string", () => {
  const read = () => hashOf("return (v) => v * process.env.CLOSURE_RATE");
  const unset = read();
  vi.stubEnv("CLOSURE_RATE", "2");
  expect(new Set([null, unset, read()]).size).toBe(3);
  vi.unstubAllEnvs();
  expect(hashOf("return (v) => v.join(' ')")).not.toBe(hashOf("return (v) => v.join('')"));
});

it.each([
  "(given) => given.total",
  "given => given.total",
  "function ({ given }) { return given }",
  "(v) => v.given + v?.given + v['given']",
  "(v) => ({ given: Math.round(v), at: new Date(v) })",
  "(v) => v.reduce((sum, given) => sum + given, 0)",
  "(v) => { const [given] = v; return structuredClone(given) }",
  "(v) => { for (const given of v) { if (given) return given } }",
  "(v) => v * config.rate",
])("ignores a variable that is not used: %s", (run) => {
  const program = `const config = { rate: 2, port: given }; () => given; return ${run}`;
  expect(hashOf(program, 1)).toEqual(expect.any(String));
  expect(hashOf(program, 2)).toBe(hashOf(program, 1));
});

it.each([
  "return (v) => v < Date.now()",
  "const today = () => new Date(); return (v) => v < today()",
  "const { now } = Date; return (v) => v < now()",
  "return (v) => v < performance.now()",
  "const tax = new (class { #rate = 2; of(v) { return v * this.#rate } })(); return (v) => tax.of(v)",
  "const bound = Math.max.bind(null, 2); return (v) => bound(v)",
  "const any = new Proxy({}, {}); return (v) => any[v]",
  "const table = Array(30_000).fill(0); return (v) => table[v]",
  "return (v) => v * late; const late = 2",
  "return (v) => eval('given')",
])("gives up: %s", (program) => {
  expect(hashOf(program)).toBeNull();
});
