/** Rebinding a keyspace's code on an active node. The latest binding wins. */
import { expect, it } from "vitest";
import type { LeaderHook, ValuePerKey } from "../../../../ts/index.ts";
import { expectCode } from "../support/errors.ts";
import { openNode } from "../support/nodes.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";

failOnUnhandledErrors();
const policy = { maxShards: 1 };

type Names = ValuePerKey<string, string, "write", string, "read", string>;
type NamesHook = LeaderHook<string, string, "write", string, "read", string>;

/** A module that includes its name in every value and query result. */
const named = (name: string): Names => ({
  command: () => [name, 1, name, 1],
  query: (value) => [`${name} reads ${value}`, 1],
});

function recorder() {
  const hookCalls: string[] = [];
  const hookOf = (name: string): NamesHook => ({
    onCommandCommitted: (_before, _size, _key, _arg, ret) => void hookCalls.push(`${name}: ${ret}`),
  });
  return { hookCalls, hookOf };
}

it("the most recently bound module and hook are used", async () => {
  const { kv } = await openNode();
  const { hookCalls, hookOf } = recorder();
  const first = await kv.openKeyspace("k", named("first"), hookOf("first"), policy);
  expect(await first.command("key", "write")).toBe("first");
  const second = await kv.openKeyspace("k", named("second"), hookOf("second"), policy);
  expect(await second.query("key", "read")).toBe("second reads first");
  expect(await first.command("key", "write")).toBe("second");
  await kv.bindKeyspace("k", named("third"));
  expect(await second.command("key", "write")).toBe("third");
  expect(hookCalls).toEqual(["first: first", "second: second"]);
});

it("rebinding the same module without a hook keeps the current hook", async () => {
  const { kv } = await openNode();
  const { hookCalls, hookOf } = recorder();
  const module = named("module");
  await kv.openKeyspace("k", module, hookOf("hook"), policy);
  const keyspace = await kv.bindKeyspace("k", module);
  await keyspace.command("key", "write");
  await kv.bindKeyspace("k", module, hookOf("other hook"));
  await keyspace.command("key", "write");
  expect(hookCalls).toEqual(["hook: module", "other hook: module"]);
});

it("a rejected registration does not replace the keyspace's code", async () => {
  const { kv } = await openNode();
  const { hookCalls, hookOf } = recorder();
  const register = (name: string) => kv.registerKeyspace("k", named(name), hookOf(name), policy);
  const [keyspace] = await Promise.all([
    register("first"),
    expectCode(() => register("at once"), "ALREADY_REGISTERED"),
  ]);
  await expectCode(() => register("later"), "ALREADY_REGISTERED");
  expect(await keyspace.command("key", "write")).toBe("first");
  expect(hookCalls).toEqual(["first: first"]);
});

it("registration replaces previously bound code", async () => {
  const { kv } = await openNode();
  await kv.bindKeyspace("k", named("bound"));
  const keyspace = await kv.registerKeyspace("k", named("registered"), null, policy);
  expect(await keyspace.command("key", "write")).toBe("registered");
});

it("an all-keys command finishes with the code that started it", async () => {
  const { kv } = await openNode();
  const keys = ["a", "b", "c"];
  let binding: Promise<unknown> | undefined;
  const hook: NamesHook = {
    onCommandCommitted(before) {
      if (before !== undefined) binding ??= kv.bindKeyspace("k", named("new"));
    },
  };
  const keyspace = await kv.openKeyspace("k", named("old"), hook, policy);
  for (const key of keys) await keyspace.command(key, "write");
  await keyspace.commandOnAllKeys("write");
  await binding;
  for (const key of keys) expect(await keyspace.query(key, "read")).toBe("new reads old");
});
