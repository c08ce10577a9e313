/** Only a successful command changes a value, and keys never share an object. */
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import {
  type CommandContext,
  createNode,
  defineModel,
  type Keyspace,
  type LeaderHook,
  type ValuePerKey,
} from "../../../../ts/index.ts";

const node = createNode({ dataDir: ":memory:", logger: null });
beforeAll(async () => {
  await node.fleet.activate("zone");
  await node.kv.init();
});
afterAll(() => node.close());

/** More calls than the trial of a query on copies lasts. */
const PAST_TRIAL = 1_100;
/** The entries of a Map that is stored in chunks, and of one that a hook copies lazily. */
const [CHUNKED, LAZY] = [1_000, 5_000];

// biome-ignore lint/suspicious/noExplicitAny: the tests do what the types forbid
type Loose = any;
type Run = (value: Loose, context: Loose) => unknown;

/** Compiles a function as a CommonJS file without "use strict" would. */
const sloppy = (body: string) => new Function("value", "context", body) as Run;
const strict = (body: string) => sloppy(`"use strict"; ${body}`);

const players = (count: number) =>
  new Map(Array.from({ length: count }, (_, at) => [at, { name: "p".repeat(60), coins: 0 }]));

const sample = (mapSize = 2) => ({
  list: [3, 1, 2],
  inner: { secret: "s", deep: [{ n: 1 }] },
  players: players(mapSize),
  set: new Set([1]),
  date: new Date(5),
  bytes: Buffer.from([1, 2]),
  files: new Map([["a", new Uint8Array([1])]]),
});

let keyspaces = 0;

/** Opens a keyspace whose commands and queries are functions that the test passes in. */
async function open(value: () => unknown, hook: LeaderHook | null = null, indexes = {}) {
  const functions: Run[] = [];
  const module: ValuePerKey = {
    command(previous = value(), _size, _key, at, context) {
      return [functions[at as number]?.(previous, context), 1, previous, 1];
    },
    query: (current, _size, _key, at, context) => [functions[at as number]?.(current, context), 1],
    indexes,
  };
  const name = `k${keyspaces++}`;
  const keyspace = (await node.kv.openKeyspace(name, module, hook, {
    maxShards: 1,
  })) as Keyspace<unknown, number, Loose, number, Loose>;
  const idOf = (run: Run) => functions.push(run) - 1;
  const command = (run: Run, key = "a") => keyspace.command(key, idOf(run));
  const query = (run: Run, key = "a") => keyspace.query(key, idOf(run));
  const stored = async (key = "a") => {
    await command(strict("value.written = true"), key);
    const { written: _, ...rest } = await query((it) => it, key);
    return rest;
  };
  const endTrial = async () => {
    for (let left = PAST_TRIAL; left > 0; left--) await query(() => 0);
  };
  await command(() => undefined);
  return { keyspace, idOf, command, query, stored, endTrial };
}

const CHANGES = [
  "value.list.reverse().splice(0, 2)",
  "value.list.sort()",
  "value.list[0] = 9",
  "value.added = 1",
  "delete value.inner.secret",
  "value.inner.deep[0].n++",
  "value.players.get(1).coins = 5",
  "for (const it of value.players.values()) it.coins++",
  "value.players.forEach((it) => { it.coins++; })",
  "value.players.delete(1)",
  "value.players.set(-1, {})",
  "value.players.clear()",
  "value.players.ada = 1",
  "value.set.add(2)",
  "value.date.setTime(6)",
  "value.bytes[0] = 7",
  "value.files.get('a').fill(7)",
];

describe.each([2, CHUNKED])("with a Map of %i entries", (size) => {
  it("a query that changes its value fails, in either mode", async () => {
    const { query, stored } = await open(() => sample(size));
    for (const change of CHANGES) {
      for (const compile of [sloppy, strict])
        await expect(query(compile(change)), change).rejects.toThrow(/read.only|method set/);
    }
    expect(await stored()).toEqual(sample(size));
  });

  it("a frequent query changes nothing either, and fails in strict mode", async () => {
    const { query, stored, endTrial } = await open(() => sample(size));
    for (const change of CHANGES) {
      await endTrial();
      await expect(query(strict(change)), change).rejects.toMatchObject({ code: "QUERY_FAILED" });
      await endTrial();
      await query(sloppy(change)).catch(() => undefined);
      expect(await query((it) => it), change).toEqual(sample(size));
    }
    expect(await stored()).toEqual(sample(size));
  });

  it("a value that a query or a refused command has kept cannot be changed later", async () => {
    const { command, query, stored, endTrial } = await open(() => sample(size));
    const kept: Loose[] = [];
    const keep = async (value: Loose) => void kept.push(value, { ...value });
    for (const prepare of [() => undefined, endTrial]) {
      await prepare();
      await expect(query(keep)).rejects.toMatchObject({ code: "QUERY_FAILED" });
      await expect(command(keep)).rejects.toMatchObject({ outcome: "not applied" });
      await query((value) => void kept.push(value));
      for (const value of kept) {
        for (const change of CHANGES) sloppy(`try { ${change} } catch {}`)(value, undefined);
      }
      expect(await query(({ written: _, ...rest }) => rest)).toEqual(sample(size));
      expect(await stored()).toEqual(sample(size));
    }
  });

  it("queries can read a frozen value like any other, and commands can then change it", async () => {
    const { keyspace, idOf, command, query, endTrial } = await open(() => sample(size));
    const read: Run = (value) => [
      isDeepStrictEqual(value, sample(size)),
      isDeepStrictEqual(structuredClone(value).players, players(size)),
      Object.is(value.bytes, value.bytes),
      value.players instanceof Map && value.date instanceof Date,
      value.list.toSorted().join() === "1,2,3",
    ];
    await endTrial();
    expect(await query(read)).toEqual([true, true, true, true, true]);
    for (const change of CHANGES.slice(0, 9)) {
      await query((value) => value.players.get(1));
      await command(strict(change));
      await query((value) => value.players.get(1));
      await node.kv.transaction((tx) => tx.command(keyspace, "a", idOf(strict(change))));
    }
    expect(await query((value) => value.players.get(1).coins)).toBe(9);
  });

  it("an inserted default is copied before the next command can change it", async () => {
    const { command, query } = await open(() => sample(size));
    const shared = { street: "", tags: [] as string[], at: new Date(1) };
    const insert: Run = (value) => {
      value.address = value.billing = shared;
      value.list = [...value.list, shared.tags];
    };
    const insertEntry: Run = (value) => void value.players.set(0, shared);
    const change: Run = (value) => {
      value.address.street = "Ada Lane";
      value.address.tags.push("home");
      value.address.at.setTime(2);
      return value.billing.street;
    };
    const changeEntry: Run = strict('value.players.get(0).street = "Ada Lane"');
    const nothing: Run = () => undefined;
    for (const lead of [[], [nothing], [nothing, nothing]]) {
      const runs = [...lead, insertEntry, changeEntry, insert, change];
      expect((await Promise.all(runs.map((run) => command(run)))).at(-1)).toBe("Ada Lane");
      expect(shared).toEqual({ street: "", tags: [], at: new Date(1) });
    }
    expect(await query((value) => value.address.tags)).toEqual(["home"]);
  });

  it("a command that freezes a part of its value does not affect the next ones", async () => {
    const { command, query } = await open(() => sample(size));
    const freeze = sloppy(
      "Object.freeze(value.inner.deep[0]); Object.freeze(value.players.get(1))",
    );
    const count = sloppy("value.inner.deep[0].n++; value.players.get(1).coins++");
    await Promise.all([count, freeze, count, freeze, count].map((run) => command(run)));
    expect(await query((it) => [it.inner.deep[0].n, it.players.get(1).coins])).toEqual([4, 3]);
  });

  it("a frequent query may write what is there already", async () => {
    const { query, endTrial } = await open(() => sample(size));
    await endTrial();
    expect(await query(strict("return value.inner.deep[0].n = 1"))).toBe(1);
    await endTrial();
    expect(await query(strict("return value.players.get(1).coins = 0"))).toBe(0);
  });

  it("a change is stored although its command sets context.unchanged", async () => {
    const { keyspace, idOf, command, stored } = await open(() => sample(size));
    const run = strict("context.unchanged = true; value.list.push(0)");
    await node.kv.transaction((tx) => tx.command(keyspace, "a", idOf(run)));
    await command(run);
    await node.kv.transaction((tx) =>
      tx.command(
        keyspace,
        "a",
        idOf(() => undefined),
      ),
    );
    expect((await stored()).list).toEqual([3, 1, 2, 0, 0]);
  });
});

it("a query can use a stored RegExp, which keeps state", async () => {
  const { query, endTrial } = await open(() => ({ pattern: /a/g }));
  await endTrial();
  for (const _ of [1, 2]) expect(await query((it) => it.pattern.test("a"))).toBe(true);
});

describe("a sloppy-mode query", () => {
  const NEGATIVE_ONLY = [
    "if (context < 0) value.inner.n = 0",
    "if (context < 0) value['inner'].n += 1",
    "if (context < 0) --value.inner.n",
    "if (context < 0) ({ n: value.inner.n } = { n: 0 })",
    "if (context < 0) delete value.inner.n",
    "if (context < 0) value.inner.n &&= 2",
  ].map((body) => sloppy(`${body}; return value.inner.n`));
  const withHelper = sloppy(
    "const reset = (it) => { it.n = 0 }; return (v, by) => (by < 0 && reset(v.inner), v.inner.n)",
  )(null, null) as Run;

  async function pastTrial(query: Run) {
    const initial = () => ({ inner: { n: 1 } });
    const model = defineModel({ initial, commands: { create: () => 0 }, queries: { query } });
    const key: Loose = (await node.kv.openKeyspace(`k${keyspaces++}`, model)).at("a");
    await key.create();
    for (let left = PAST_TRIAL; left > 0; left--) expect(await key.query(1)).toBe(1);
    return key;
  }

  it("fails when it first assigns to its value, however often it has run", async () => {
    for (const query of [...NEGATIVE_ONLY, withHelper]) {
      const key = await pastTrial(query);
      await expect(key.query(-1), String(query)).rejects.toThrow("it changed its value");
      expect(await key.query(1)).toBe(1);
    }
  });

  it.each([
    sloppy("const { n } = value.inner; if (context <= -1) return Object.isFrozen(value); return n"),
    strict(
      "const sum = {}; sum.n = value.inner.n; return context < 0 ? Object.isFrozen(value) : 1",
    ),
  ])("needs no copies if it is strict or only reads: %s", async (query) => {
    expect(await (await pastTrial(query)).query(-1)).toBe(true);
  });
});

describe("a command that changes a default which it inserts", () => {
  const refusal = { code: "COMMAND_FAILED", message: expect.stringContaining("structuredClone") };

  it("is refused before one key's data reaches another, in a plain module", async () => {
    const EMPTY = { items: [] as string[] };
    const carts = await node.kv.openKeyspace(`k${keyspaces++}`, {
      command(cart: typeof EMPTY | undefined = EMPTY, _size, _key, item: string) {
        cart.items.push(item);
        return [cart.items.length, 1, cart, 1];
      },
      query: (cart) => [cart.items, 1],
    });
    expect(await carts.command("ada", "tea")).toBe(1);
    for (let left = PAST_TRIAL; left > 0; left--)
      await expect(carts.command("bob", "jam")).rejects.toMatchObject(refusal);
    expect(await carts.command("ada", "milk")).toBe(2);
    expect(await carts.query("ada", null)).toEqual(["tea", "milk"]);
  });

  it("stops other commands and transactions from inserting that default", async () => {
    const NO_ADDRESS = { lines: new Map<string, string>() };
    const carts = await node.kv.openKeyspace(
      `k${keyspaces++}`,
      defineModel({
        initial: () => ({ address: null as typeof NO_ADDRESS | null }),
        commands: {
          reset: (cart) => void Object.assign(cart, { address: { ...NO_ADDRESS } }),
          shipTo(cart, street: string) {
            cart.address ??= NO_ADDRESS;
            cart.address.lines.set("street", street);
          },
        },
        queries: {},
      }),
    );
    await carts.at("cyd").reset();
    await expect(carts.at("ada").shipTo("1 Ada Lane")).rejects.toMatchObject(refusal);
    await expect(carts.at("bob").reset()).rejects.toMatchObject(refusal);
    const inTransaction = node.kv.transaction((tx) => tx.command(carts, "bob", "reset"));
    await expect(inTransaction).rejects.toMatchObject(refusal);
  });

  it.each([true, false])("is noticed although it throws (key exists: %s)", async (exists) => {
    const EMPTY = { items: [] as string[] };
    const model = defineModel({
      initial: () => ({ cart: null as typeof EMPTY | null }),
      commands: {
        create: () => undefined,
        add(user, item: string) {
          user.cart ??= EMPTY;
          user.cart.items.push(item);
          if (item === "sold out") throw new Error(item);
        },
      },
      queries: {},
    });
    const users = await node.kv.openKeyspace(`k${keyspaces++}`, model);
    if (exists) await users.at("ada").create();
    await expect(users.at("ada").add("sold out")).rejects.toThrow("sold out");
    await expect(users.at("bob").add("jam")).rejects.toMatchObject(refusal);
  });

  it("is not confused with one that inserts an object which changes between commands", async () => {
    const { command, query } = await open(sample);
    const rates = { euro: 1 };
    for (const key of ["a", "b", "c"]) {
      rates.euro++;
      const insert: Run = (it) => void Object.assign(it, { rates });
      await Promise.all([insert, strict("value.rates.euro *= 10")].map((run) => command(run, key)));
      expect(await query((it) => it.rates, key)).toEqual({ euro: rates.euro * 10 });
    }
  });
});

it("keys that insert one reused object in the same turn each keep their own content", async () => {
  const { command, query } = await open(sample);
  const scratch = { owner: "" };
  const keys = ["a", "b", "a", "b"];
  // The trial of the command would refuse it.
  await Promise.all(Array.from({ length: PAST_TRIAL }, () => command(() => undefined, "b")));
  await Promise.all(
    keys.map((key) =>
      command(
        (it) => void Object.assign(it, { last: Object.assign(scratch, { owner: key }) }),
        key,
      ),
    ),
  );
  for (const key of keys) expect(await query((it) => it.last.owner, key)).toBe(key);
});

it.each([2, CHUNKED, LAZY])("a hook cannot change a value with %i Map entries", async (size) => {
  const seen: unknown[] = [];
  const vandalize = (value: unknown) => {
    for (const change of CHANGES) sloppy(`try { ${change} } catch {}`)(value, undefined);
  };
  const { command, query, stored, endTrial } = await open(() => sample(size), {
    onCommandCommitted(before: Loose, _size, _key, _arg, _ret, after) {
      if (before !== undefined) seen.push([[...before.list], before.players.get(1).coins]);
      for (const value of [before, after]) vandalize(value);
    },
    onQueryAnswered: vandalize,
  });
  await Promise.all([1, 2, 3].map(() => command(() => undefined)));
  await command(() => undefined);
  await query(() => 0);
  if (size === 2) await endTrial();
  expect(seen).toEqual(Array(4).fill([[3, 1, 2], 0]));
  expect(await stored()).toEqual(sample(size));
});

it("a query cannot change a default that upgrade has added", async () => {
  const DEFAULTS = { tags: [] as string[] };
  const User = defineModel({
    initial: () => ({ name: "" }) as Loose,
    upgrade: (stored: Loose) => ({ ...DEFAULTS, ...stored }),
    commands: { create() {} },
    queries: { tag: (user: Loose) => user.tags.push("x") as number },
  });
  const user = (await node.kv.openKeyspace("upgraded", User)).at("ada");
  await user.create();
  expect([await user.tag(), await user.tag(), DEFAULTS.tags]).toEqual([1, 1, []]);
});

it.each([
  { others: "plain objects", more: () => ({}) },
  { others: "a RegExp and a large Map", more: () => ({ name: /a/, players: players(CHUNKED) }) },
])("a command cannot change a default that upgrade has put beside $others", async ({ more }) => {
  const NO_TAGS: string[] = [];
  const User = defineModel({
    initial: () => ({ profile: {}, ...more() }) as Loose,
    upgrade(stored: Loose) {
      stored.profile.tags ??= NO_TAGS;
      return stored;
    },
    commands: { create() {}, tag: (user: Loose, tag: string) => user.profile.tags.push(tag) },
    queries: { get: (user: Loose) => user },
  });
  const users = await node.kv.openKeyspace(`k${keyspaces++}`, User);
  const [ada, bob, cyd] = [users.at("ada"), users.at("bob"), users.at("cyd")];
  await Promise.all([ada.create(), bob.create()]);
  await ada.tag("a");
  await node.kv.transaction((tx) => tx.command(users, "bob", { tag: "b" }));
  await Promise.all([cyd.create(), cyd.tag("c"), cyd.tag("d")]);
  expect(NO_TAGS).toEqual([]);
  expect(await Promise.all([ada, bob, cyd].map((user) => user.get()))).toEqual(
    [["a"], ["b"], ["c", "d"]].map((tags) => ({ profile: { tags }, ...more() })),
  );
});

it("nor one that it has put into a large Map", async () => {
  const NO_TAGS = new Set<string>();
  const Team = defineModel({
    initial: () => ({ players: players(CHUNKED) }) as Loose,
    upgrade(stored: Loose) {
      stored.players.get(1).tags ??= NO_TAGS;
      return stored;
    },
    commands: { create() {}, tag: (team: Loose) => team.players.get(1).tags.add("new").size },
    queries: {},
  });
  const team = (await node.kv.openKeyspace(`k${keyspaces++}`, Team)).at("red");
  await team.create();
  expect([await team.tag(), NO_TAGS.size]).toEqual([1, 0]);
});

it("a query in a listing cannot change the argument of the next key's", async () => {
  const Item = defineModel({
    initial: () => ({}),
    commands: { create() {} },
    queries: { take: (_item, from: number[]) => from.pop() },
  });
  const items = await node.kv.openKeyspace("listed", Item, { ordered: true });
  await Promise.all([1, 2].map((key) => items.at(key).create()));
  const { entries } = await items.list({ query: { take: [7] } });
  expect(entries.map(({ value }) => value)).toEqual([7, 7]);
});

it("a query that changes its value fails in listings and snapshots too", async () => {
  const Chat = defineModel({
    initial: () => ({ messages: [1, 2] }),
    commands: { create() {} },
    queries: { last: (chat) => (chat.messages as number[]).pop() },
  });
  const chats = await node.kv.openKeyspace("chats", Chat, { ordered: true });
  await chats.at(1).create();
  await expect(chats.list({ query: "last" })).rejects.toThrow("read-only");
  const read = node.kv.snapshot([chats], (view) => view.keyspace(chats).at(1).last());
  await expect(read).rejects.toThrow("read-only");
});

describe("a context", () => {
  const pass = (run: Run) => (value: object, _: undefined, context: CommandContext) =>
    run(value, context);
  const Order = defineModel({
    initial: () => ({}),
    commands: {
      place: pass(
        sloppy("context.alarms = { cancel: context.now + 1e6, remind: context.now + 1e6 }"),
      ),
      pay: pass(sloppy("delete context.alarms.cancel; context.alarms.ship = context.now + 1e6")),
      alarms: pass(sloppy("return Object.keys(context.alarms).sort()")),
      mistype: pass(sloppy("context.endAt = context.now + 1")),
      mistake: pass(sloppy("context.delete = true")),
    },
    alarm: () => undefined,
  });

  it("stores alarms that are changed in place, and writes nothing if they are only read", async () => {
    const orders = await node.kv.openKeyspace("alarmed", Order);
    await orders.at(1).place();
    await orders.at(1).pay();
    expect(await orders.at(1).alarms()).toEqual(["remind", "ship"]);
    expect(await orders.commandOnAllKeys("alarms")).toBe(0);
  });

  it("refuses an assignment that would have no effect", async () => {
    const order = (await node.kv.openKeyspace("mistyped", Order)).at(1);
    await expect(order.mistype()).rejects.toThrow("Cannot set the property endAt");
    await expect(order.mistake()).rejects.toThrow("context.delete is a function");
    const { command, query } = await open(sample);
    await expect(command(sloppy("context.ttl = 5"))).rejects.toThrow("only endsAt, alarms");
    await expect(query(sloppy("context.alarms = {}"))).rejects.toThrow("context is read-only");
  });

  it("is of no use to a refused command that continues later", async () => {
    const { command, query } = await open(sample);
    const late = async (_: unknown, context: CommandContext) => {
      await null;
      context.endsAt = 1e12;
    };
    await expect(command(late)).rejects.toMatchObject({ code: "COMMAND_FAILED" });
    await sleep(1);
    await command(() => undefined);
    expect(await query((_, context) => context.endsAt)).toBeUndefined();
  });
});

it("context.unchanged does not skip the check of a new key's index terms", async () => {
  const { command } = await open(() => ({ owner: "" }), null, { owner: ["owner"] });
  const hinted = strict("context.unchanged = true; value.owner = {}");
  for (const key of ["a", "new"])
    await expect(command(hinted, key)).rejects.toThrow("the index owner cannot hold");
});
