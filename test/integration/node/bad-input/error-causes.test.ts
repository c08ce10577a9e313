/** An error thrown by a module reaches the caller, on any node, as a copy in `cause`. */
import { expect, it } from "vitest";
import { THROWN_MESSAGE_CHARACTERS_MAX } from "../../../../ts/base/limits.ts";
import {
  THROWN_DETAILS_BYTES_MAX,
  THROWN_STACK_CHARACTERS_MAX,
} from "../../../../ts/replica/machine/thrown.ts";
import { startCluster } from "../support/cluster.ts";
import { failure } from "../support/errors.ts";
import { openNode } from "../support/nodes.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";
import { eventually } from "../support/waiting.ts";

failOnUnhandledErrors();
const LONG = 10 * 1024 * 1024;

const CART = { items: ["lamp"] };

class OutOfStock extends Error {
  override readonly name = "OutOfStock";
  readonly cart: object;
  constructor(cart: object) {
    super("no lamps left");
    this.cart = cart;
  }
}

function cyclic(): Error {
  const error = new Error("a cycle");
  error.cause = error;
  return error;
}

const hostile = Object.defineProperty({}, "message", {
  get() {
    throw new Error("not to be read");
  },
});

/** Values to throw, by name. */
const thrown: Record<string, () => unknown> = {
  error: () => new TypeError("no cart"),
  own: () => new OutOfStock(CART),
  detailed: () =>
    Object.assign(new Error("declined", { cause: Object.assign(cyclic(), { code: "INNER" }) }), {
      large: "l".repeat(THROWN_DETAILS_BYTES_MAX),
      retry() {},
      until: new Date(5),
      code: "DECLINED",
    }),
  inherited: () => new DOMException("stopped", "AbortError"),
  cyclic,
  long: () => new Error("m".repeat(LONG)),
  "long name": () => Object.assign(new Error("named"), { name: "n".repeat(LONG) }),
  "long text": () => "t".repeat(LONG),
  text: () => "a text",
  null: () => null,
  undefined: () => undefined,
  symbol: () => Symbol("s"),
  hostile: () => hostile,
  "odd stack": () => Object.assign(new Error("odd"), { stack: 7 }),
};

function throwFromCart(name: string): never {
  throw thrown[name]?.();
}

const module = {
  command: (_previous: unknown, _size: number, _key: unknown, arg: string): never =>
    throwFromCart(arg),
  query: (value: unknown, _size: number, _key: unknown, arg: string): [unknown, number] =>
    arg === "get" ? [value, 1] : throwFromCart(arg),
};

const groupModule = {
  init: () => 0,
  command: (_state: number, arg: string): [number, number] => throwFromCart(arg),
  query: (_state: number, arg: string): number => throwFromCart(arg),
};

/** Makes `call` throw each kind of value and checks the resulting `cause`. */
async function expectCauses(call: (arg: string) => Promise<unknown>): Promise<void> {
  const causeOf = async (arg: string) => (await failure(() => call(arg))).cause;
  const error = (await causeOf("error")) as Error;
  expect(error).toBeInstanceOf(TypeError);
  expect(error).toMatchObject({ name: "TypeError", message: "no cart" });
  expect(error.stack).toMatch(/^TypeError: no cart\n[\s\S]*throwFromCart[\s\S]*causes\.test/);

  const own = (await causeOf("own")) as Error;
  expect(own).toBeInstanceOf(Error);
  expect(own).toMatchObject({ name: "OutOfStock", message: "no lamps left" });
  expect(own).toHaveProperty("cart", CART);
  // The original could be stored state, which the caller could then mutate.
  expect((own as OutOfStock).cart).not.toBe(CART);

  const detailed = (await causeOf("detailed")) as Error;
  expect({ ...detailed }).toEqual({ code: "DECLINED", until: new Date(5) });
  expect(detailed.cause).toBeInstanceOf(Error);
  expect(detailed.cause).toMatchObject({ message: "a cycle", code: "INNER" });
  expect(await causeOf("inherited")).toMatchObject({ name: "AbortError", code: 20 });

  const long = (await causeOf("long")) as Error;
  expect(long.message).toHaveLength(THROWN_MESSAGE_CHARACTERS_MAX);
  expect(long.stack?.length).toBeLessThanOrEqual(THROWN_STACK_CHARACTERS_MAX);
  expect(long.stack).toContain("throwFromCart");
  expect(((await causeOf("long name")) as Error).name.length).toBeLessThan(1000);
  expect(await causeOf("long text")).toHaveLength(THROWN_MESSAGE_CHARACTERS_MAX);
  expect((await failure(() => call("long"))).message.length).toBeLessThan(5000);

  expect(await causeOf("cyclic")).toMatchObject({ message: "a cycle" });
  expect(await causeOf("text")).toBe("a text");
  expect(await causeOf("null")).toBe("null");
  expect(await causeOf("symbol")).toBe("Symbol(s)");
  expect(await causeOf("undefined")).toBeUndefined();
  expect(await causeOf("hostile")).toBeUndefined();
  expect(await causeOf("odd stack")).toMatchObject({ message: "odd", stack: "Error: odd" });
}

it("failed commands and queries of a keyspace carry the thrown value as their cause", async () => {
  const node = await openNode();
  const kept = { ...module, command: () => ["ok", 1, "value", 1] as never };
  const written = await node.kv.openKeyspace("written", kept, null, { maxShards: 1 });
  await written.command("key", "set");
  await expectCauses((arg) => written.query("key", arg));
  await expectCauses((arg) => written.query("key", arg, { consistency: "stale" }));
  const carts = await node.kv.openKeyspace("carts", module, null, { maxShards: 1 });
  await expectCauses((arg) => carts.command("key", arg));
  await expectCauses((arg) => node.kv.atomic().command(carts, "key", arg).commit());
});

it("an error for an invalid return value has no cause", async () => {
  const node = await openNode();
  const wrong = { command: () => ["ok"] as never, query: () => "ok" as never };
  const keyspace = await node.kv.openKeyspace("wrong", wrong, null, { maxShards: 1 });
  expect((await failure(() => keyspace.command("key", 1))).cause).toBeUndefined();
  const group = { init: () => 0, command: () => 7 as never, query: () => (() => 1) as never };
  await node.fleet.addConsensusGroup("wrong", 1, { module: group });
  expect((await failure(() => node.fleet.command("wrong", 1))).cause).toBeUndefined();
  expect((await failure(() => node.fleet.query("wrong", 1))).cause).toBeUndefined();
});

it("the cause reaches a caller on a node without a replica", async () => {
  const { nodes } = await startCluster(2);
  for (const { fleet } of nodes) await fleet.bindGroupModule("carts", groupModule);
  await nodes[0]?.fleet.addConsensusGroup("carts", 1, { module: groupModule });
  for (const { fleet } of nodes) {
    await eventually("the group is known", async () => "carts" in (await fleet.consensusGroups()));
    await expectCauses((arg) => fleet.command("carts", arg));
    await expectCauses((arg) => fleet.query("carts", arg));
  }
});
