/** Values containing a RegExp that only a newer Node.js supports. */
import { expect, it, onTestFinished, vi } from "vitest";
import { decodeValue, encodeValue } from "../../../../ts/base/codec/index.ts";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";

/** `[/a/z]`: no Node.js has that flag. */
const WRITTEN = encodeValue([/a/g]).with(-1, "z".charCodeAt(0));

it("an unsupported RegExp is re-encoded unchanged", () => {
  const [pattern] = decodeValue(WRITTEN) as [RegExp];
  expect([pattern instanceof RegExp, String(pattern)]).toEqual([true, "/a/z"]);
  expect(encodeValue([pattern])).toEqual(WRITTEN);
});

it.each<[string, (pattern: RegExp) => unknown]>([
  ["test", (pattern) => pattern.test("a")],
  ["match", (pattern) => "a".match(pattern)],
  ["replace", (pattern) => "a".replace(pattern, "b")],
  ["search", (pattern) => "a".search(pattern)],
  ["split", (pattern) => "a".split(pattern)],
  ["new RegExp", (pattern) => new RegExp(pattern)],
  ["structuredClone", (pattern) => structuredClone(pattern)],
])("an unsupported RegExp throws when used with %s", (_name, use) => {
  const [pattern] = decodeValue(WRITTEN) as [RegExp];
  expect(() => use(pattern)).toThrow();
});

it("an unsupported RegExp fails only the commands that match with it", async () => {
  type Rule = { pattern: RegExp; uses: number };
  const rules: ValuePerKey<Rule, string, string | null, unknown, null, Rule> = {
    command: ({ pattern, uses } = { pattern: /novel/, uses: 0 }, _size, _key, text) => {
      return [text === null || pattern.test(text), 1, { pattern, uses: uses + 1 }, 1];
    },
    query: (rule) => [rule, 1],
  };
  const { kv } = await openNode();
  const keyspace = await kv.openKeyspace("rules", rules, null, { maxShards: 1 });
  await keyspace.command("rule", null);

  const older = new Proxy(RegExp, {
    construct: (Real, [source, flags]) => new Real(source === "novel" ? "(" : source, flags),
  });
  vi.stubGlobal("RegExp", older);
  onTestFinished(() => void vi.unstubAllGlobals());
  await keyspace.command("rule", null);
  await expect(keyspace.command("rule", "novel")).rejects.toMatchObject({
    code: "COMMAND_FAILED",
    message: expect.stringContaining("does not know the RegExp /novel/"),
  });

  vi.unstubAllGlobals();
  expect(await keyspace.query("rule", null)).toEqual({ pattern: /novel/, uses: 2 });
});
