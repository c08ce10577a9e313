/** Modules built with `defineValue`, which have one named function per command and query. */
import { expect, expectTypeOf, it } from "vitest";
import { DEFAULT_CALL } from "../../../../ts/calls/call.ts";
import { defineValue, type Keyspace, RaftKVError, type ValuePerKey } from "../../../../ts/index.ts";
import type { LocalKeyspaces } from "../../../../ts/node/keyspaces/local-keyspaces.ts";
import { checkValuePerKey } from "../../../../ts/tools/testing/index.ts";
import { expectCode, failure } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";

failOnUnhandledErrors();
const policy = { maxShards: 1 };

const counters = defineValue({
  commands: {
    reset: () => ["gone", 1, undefined, 0],
    add: (count: number = 0, _size, _key: string, by: number) => [count + by, 1, count + by, 1],
    raise: (count = 0, _size, _key, by: number = 1) => [`+${by}`, 1, count + by, 1],
    stamp: (count = 0, _size, _key, _arg, { now }) => [new Date(now), 1, count, 1],
  },
  queries: {
    total: (count) => [count, 1],
    isOver: (count, _size, _key, limit: number) => [count > limit, 1],
  },
});

it("each call returns its function's result with the inferred type", async () => {
  const { kv } = await openNode();
  const hookArguments: unknown[] = [];
  const hook = {
    onCommandCommitted: (_before: unknown, _size: number, _key: string, arg: unknown) =>
      void hookArguments.push(arg),
  };
  const keyspace = await kv.openKeyspace("k", counters, hook, policy);
  const sum = await keyspace.command("a", { add: 5 });
  expectTypeOf(sum).toEqualTypeOf<number>();
  expect(sum).toBe(5);
  const raised = await keyspace.command("a", "raise", { timeout: 5_000 });
  expectTypeOf(raised).toEqualTypeOf<string>();
  expect([raised, await keyspace.command("a", { raise: 2 })]).toEqual(["+1", "+2"]);
  const stamp = await keyspace.command("a", "stamp");
  expectTypeOf(stamp).toEqualTypeOf<Date>();
  expect(stamp).toBeInstanceOf(Date);
  const total = await keyspace.query("a", "total");
  expectTypeOf(total).toEqualTypeOf<number | undefined>();
  expect(total).toBe(8);
  const isOver = await keyspace.query("a", { isOver: 7 });
  expectTypeOf(isOver).toEqualTypeOf<boolean | undefined>();
  expect(isOver).toBe(true);
  await keyspace.commandOnAllKeys({ add: 1 });
  expect(await kv.query("k", "a", "total")).toBe(9);
  expect(await keyspace.command("a", "reset")).toBe("gone");
  expect(await keyspace.query("a", "total")).toBeUndefined();
  const sent = [{ add: 5 }, "raise", { raise: 2 }, "stamp", { add: 1 }, "reset"];
  expect(hookArguments).toEqual(sent);
});

it("an argument that names no function fails with INVALID_ARGUMENT", async () => {
  const { kv } = await openNode();
  const keyspace = await kv.openKeyspace("k", counters, null, policy);
  await keyspace.command("a", { add: 1 });
  // @ts-expect-error: a misspelt name
  const misspelt = await failure(() => keyspace.command("a", { ad: 5 }));
  expect(misspelt).toMatchObject({ code: "INVALID_ARGUMENT", outcome: "not applied" });
  expect(misspelt.message).toBe('There is no command named "ad". Did you mean "add"?');
  // @ts-expect-error: a command without its argument's name
  const bare = await failure(() => keyspace.command("a", 5));
  expect(bare.message).toBe("A command is { name: argument }, or the name alone, and not 5.");
  const wrong = ["constructor", "__proto__", "toString", "", "total", null, undefined, {}, ["add"]];
  const further = [{ add: 1, reset: 1 }, { constructor: 1 }, JSON.parse('{ "__proto__": 1 }')];
  for (const arg of [...wrong, ...further]) {
    await expectCode(() => kv.command("k", "a", arg), "INVALID_ARGUMENT");
    await expectCode(() => kv.commandOnAllKeysInShard("k_0", arg), "INVALID_ARGUMENT");
    await expectCode(() => keyspace.commandOnAllKeys(arg), "INVALID_ARGUMENT");
  }
  const unreadable = new Proxy({}, { ownKeys: () => [][1] as never });
  await expectCode(() => kv.command("k", "a", unreadable), "INVALID_ARGUMENT");
  // @ts-expect-error: a command is no query
  await expectCode(() => keyspace.query("a", "reset"), "INVALID_ARGUMENT");
  // @ts-expect-error: an argument of another type
  void (() => keyspace.command("a", { add: "5" }));
  // @ts-expect-error: an argument is missing
  void (() => keyspace.command("a", "add"));
  // @ts-expect-error: another kind of key
  void (() => keyspace.command(1, "reset"));
  expect(await keyspace.query("a", "total")).toBe(1);
});

it("a module reads data written by other code and explains a command that it lacks", async () => {
  const dataDir = scratchDirectory();
  const before: ValuePerKey<number, string, { add: number } | "double", number, "total", number> = {
    command(count = 0, _size, _key, arg) {
      const next = arg === "double" ? count * 2 : count + arg.add;
      return [next, 1, next, 1];
    },
    query: (count) => [count, 1],
  };
  const first = await openNode({ dataDir });
  const old = await first.kv.openKeyspace("k", before, null, policy);
  await old.command("a", { add: 5 });
  await first.close();
  const second = await openNode({ dataDir });
  const keyspace = await second.kv.openKeyspace("k", counters, null, policy);
  expect(await keyspace.query("a", "total")).toBe(5);
  // Simulates a command from a node that runs different code.
  const { client, keyspaces } = coreOf(second);
  const { number } = (keyspaces as LocalKeyspaces).get("k");
  const unknown = await failure(() => client.command(number, "a", "double", DEFAULT_CALL));
  expect(unknown).toMatchObject({ code: "COMMAND_FAILED", outcome: "not applied" });
  expect(unknown.message).toBe(
    'function "double": command of keyspace "k" on key "a": this program has no command "double". ' +
      "Keep the functions of all that was ever sent, and bring new ones to every node before they are called",
  );
});

it("checkValuePerKey accepts a defineValue module", () => {
  const examples = { commands: [{ add: 1 }, "raise", "stamp"], queries: ["total"] } as const;
  expect(checkValuePerKey(counters, examples)).toMatchObject({ ok: true, refusals: [] });
});

it("defineValue rejects anything but objects of functions", () => {
  const message = (given: unknown) => {
    try {
      defineValue(given as never);
    } catch (error) {
      if (error instanceof RaftKVError && error.code === "INVALID_MODULE") return error.message;
    }
    return "not refused";
  };
  const start = "defineValue takes an object with a function for each";
  expect(message(undefined)).toBe(`${start} command: it is undefined.`);
  expect(message({ commands: { add: 5 } })).toBe(`${start} command: add is 5.`);
  expect(message({ commands: {} })).toBe(`${start} query: it is undefined.`);
});

it("the types of a plain module are inferred without type arguments", async () => {
  const module = {
    command: (count: number = 0, _size, _key: string, by: number) => [count + by, 1, count + by, 1],
    query: (count: number) => [count, 1],
  } satisfies ValuePerKey;
  const { kv } = await openNode();
  const keyspace = await kv.openKeyspace("k", module, null, policy);
  expectTypeOf(keyspace).toEqualTypeOf<Keyspace<string, number, number, unknown, number>>();
  expect(await keyspace.command("a", 2)).toBe(2);
});
