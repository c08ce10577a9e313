/** Every public function and method, as the source declares them, rejects an extra argument. */
import { globSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import * as main from "../../../../ts/index.ts";
import * as parts from "../../../../ts/parts/index.ts";
import * as testing from "../../../../ts/tools/testing/index.ts";

const SOURCES = join(import.meta.dirname, "../../../../ts");
/** These have no arguments that could be extra, or only report on plain data. */
const EXEMPT = ["copyValue", "TestCluster.partition", "SplitMergePolicy"];
const EXTRA = { timeout: 5 };
const REFUSED = { code: "INVALID_OPTION" };

const Account = main.defineModel({
  initial: (_name: string) => ({ charges: 0, last: null as unknown }),
  commands: {
    charge: (account) => ++account.charges,
    stamp: (account, _: undefined, { now }) => (account.last = now),
    note: (account, _reason: string) => ++account.charges,
    unlink: (_account, key: string, context) => Reflect.apply(context.delete, null, [key]),
    link: (account, to: { id: string }) => (account.last = to),
    maybe: (account, to: { id: string } = { id: "" }) => (account.last = to),
  },
  queries: { charges: (account) => account.charges },
});

async function openAll(cluster: testing.TestCluster) {
  const { kv, fleet } = cluster.nodes[0]!;
  const accounts = await kv.openKeyspace("accounts", Account, { policy: { maxShards: 1 } });
  const store = await main.openStore({ kv });
  const ended: { tx?: main.Transaction; view?: main.Snapshot } = {};
  await kv.transaction((tx) => void Object.assign(ended, { tx }));
  await kv.snapshot([accounts], (view) => void Object.assign(ended, { view }));
  const { tx, view } = ended as Required<typeof ended>;
  const locks = await parts.openLocks("locks", { kv });
  const presence = await parts.openPresence("presence", { kv });
  const queue = await parts.openQueue("queue", { kv });
  const streams = await parts.openStreams("streams", { kv });
  const handles = {
    AdminFunctions: fleet.admin,
    AtomicOperation: kv.atomic(),
    Cache: await parts.openCache("cache", { kv, lifetime: 600_000 }),
    Channels: await parts.openChannels("channels", { kv }),
    Counters: await parts.openCounters("counters", { kv }),
    Keyspace: accounts,
    KeyspaceIndex: accounts.index("any" as never),
    Leaderboards: await parts.openLeaderboards("boards", { kv }),
    Limiter: await parts.openLimiter("limiter", { kv, limits: { points: 5, per: 1_000 } }),
    Lock: await locks.acquire("lock"),
    Locks: locks,
    Node: cluster.nodes[0]!,
    Presence: presence,
    Queue: queue,
    QueueAdmin: queue,
    QueueWorker: queue.work(() => {}),
    RaftFleetFunctions: fleet,
    RaftKVFunctions: kv,
    Schedules: await kv.openSchedules("schedules"),
    Sessions: await parts.openSessions("sessions", { kv, lifetime: 600_000 }),
    Snapshot: view,
    Store: store,
    StreamConsumer: streams.consume("consumer", () => {}),
    Streams: streams,
    StreamsAdmin: streams,
    StoreAtomicOperation: store.atomic(),
    StoreDeferredWrites: store.in(tx).defer,
    StoreIndex: store.index("any"),
    StoreTransaction: store.in(tx),
    TestCluster: cluster,
    Transaction: tx,
    Visit: await presence.join("room", "ada", {}),
  };
  return { kv, store, accounts, handles };
}

let cluster: testing.TestCluster;
let api: Awaited<ReturnType<typeof openAll>>;

beforeAll(async () => {
  cluster = await testing.createTestCluster({ nodes: 1 });
  api = await openAll(cluster);
}, 120_000);
afterAll(async () => {
  await api.handles.QueueWorker.close();
  await api.handles.Lock.release();
  await api.handles.Visit.leave();
  await cluster.close();
});

/** The names that a file exports, including those of types. */
function exportsOf(file: string): string[] {
  const text = readFileSync(file, "utf8");
  const all = [...text.matchAll(/^export (?:type )?\* from "(.*)"/gm)];
  const listed = [...text.matchAll(/^export (?:type )?\{([^}]*)\}|^export class (\w+)/gm)];
  return [
    ...all.flatMap(([, path]) => exportsOf(join(dirname(file), path!))),
    ...listed.flatMap(([, list, name]) => (list ?? name!).match(/\w+/g) ?? []),
  ];
}

/** The number of parameters in the list that follows a name and its type parameters. */
function countParameters(declaration: string): number {
  let [depth, list] = [0, ""];
  for (const character of declaration.replaceAll("=>", "")) {
    if ("([{<".includes(character)) depth++;
    else if (")]}>".includes(character) && --depth === 0) {
      if (character === ")") break;
      list = "";
    } else if (depth === 1) list += character;
  }
  return list.split(",").filter((it) => /^\s*\w/.test(it)).length;
}

/** The other folders have internal classes with the names of public types. */
const FOLDERS = "{admin,calls/*,config/options,node/**,parts/**,tools/testing/**}";
const texts = globSync(`${FOLDERS}/*.ts`, { cwd: SOURCES }).map((file) =>
  readFileSync(join(SOURCES, file), "utf8").replaceAll(/\/\*\*.*?\*\/\s*?\n */gs, (doc) =>
    doc.includes("@internal") ? "private " : "",
  ),
);
const entries = ["index.ts", "parts/index.ts", "tools/testing/index.ts"];
// These are public through an interface or a subclass.
const names = [
  "Node",
  "QueueAdmin",
  "StreamsAdmin",
  ...entries.flatMap((it) => exportsOf(join(SOURCES, it))),
];

/** The most parameters that each public method has in any overload, by "Class.method". */
const methods = new Map<string, number>();
for (const text of texts) {
  for (const [body, owner] of text.matchAll(/^export class (\w+).*?^\}/gms)) {
    if (!names.includes(owner!) || EXEMPT.includes(owner!)) continue;
    for (const found of body.matchAll(/^ {2}(?:async )?\*?(?!constructor)(\w+)(?=[<(])/gm)) {
      const name = `${owner}.${found[1]}`;
      const count = countParameters(body.slice(found.index));
      if (!EXEMPT.includes(name)) methods.set(name, Math.max(count, methods.get(name) ?? 0));
    }
  }
}

const functions = Object.entries<unknown>({ ...main, ...parts, ...testing }).filter(
  ([name, it]) => typeof it === "function" && /^[a-z]/.test(name) && !EXEMPT.includes(name),
);

/** Calls as untyped code would, and starts the iterator or commits the operation that it returns. */
async function callWithExtra(target: unknown, fn: unknown, count: number): Promise<unknown> {
  const result = Reflect.apply(fn as () => unknown, target, [...Array(count), EXTRA]);
  const { next, commit } = Object(result) as Record<string, (() => unknown) | undefined>;
  return (next ?? commit)?.call(result) ?? result;
}

/** The error names the call, with as many parameters as it declares. */
function usage(name: string, count: number) {
  const list = Array(count).fill("\\w+").join(", ");
  const pattern = name === "clear" ? /^(\w+\.)?clear.* takes/ : `${name}\\(${list}\\) takes no`;
  return { ...REFUSED, message: expect.stringMatching(pattern) };
}

describe("an extra argument", () => {
  it("is tried on every class that this test has a handle of, and on no other", () => {
    const owners = new Set(methods.keys().map((it) => it.split(".")[0]));
    expect([...owners].sort()).toEqual(Object.keys(api.handles).sort());
  });

  it.each([...methods])("is rejected by %s", async (path, count) => {
    const [owner, name] = path.split(".") as [keyof typeof api.handles, string];
    // An operation keeps its first error.
    const fresh = { AtomicOperation: api.kv.atomic(), StoreAtomicOperation: api.store.atomic() };
    const target = { ...api.handles, ...fresh }[owner];
    const called = callWithExtra(target, Reflect.get(target, name), count);
    await expect(called).rejects.toMatchObject(usage(name, count));
  });

  it.each(functions)("is rejected by %s", async (name, fn) => {
    const declared = new RegExp(`^export (?:async )?function ${name}[<(].*`, "ms");
    const [count] = texts.flatMap((it) => declared.exec(it) ?? []).map(countParameters);
    await expect(callWithExtra(undefined, fn, count!)).rejects.toMatchObject(usage(name, count!));
  });

  it.each<unknown[]>([["b"], [5], [true], [() => {}], [new Date()], [undefined, { id: "a" }]])(
    "can be %o",
    async (...extras) => {
      const set = Reflect.apply(api.store.set, api.store, ["extra", 1, {}, ...extras]);
      await expect(set).rejects.toMatchObject(REFUSED);
      expect(await api.store.get("extra")).toBeUndefined();
    },
  );

  it("fails a whole atomic operation or transaction", async () => {
    const { kv, accounts } = api;
    const step = [accounts, "steps", "charge", { id: "once" }];
    const operation = kv.atomic().command(accounts, "steps", "charge");
    Reflect.apply(operation.command, operation, step);
    await expect(operation.commit()).rejects.toThrow(/id to commit/);
    const transaction = kv.transaction(async (tx) => {
      await tx.command(accounts, "steps", "charge");
      Reflect.apply(tx.defer, tx, step);
    });
    await expect(transaction).rejects.toThrow(/id to transaction/);
    expect(await accounts.at("steps").charges()).toBeUndefined();
  });

  it("cannot make context.delete remove another key than the one that it names", async () => {
    const eve = api.accounts.at("eve");
    await eve.charge();
    await expect(eve.unlink("bob")).rejects.toThrow("its own key");
    expect(await eve.charges()).toBe(1);
    await eve.unlink("eve");
    expect(await eve.charges()).toBeUndefined();
  });

  it("passes if it comes from an iteration or an event", async () => {
    const { Counters: counters, Leaderboards: boards, Locks: locks, Queue: queue } = api.handles;
    const get = counters.get.bind(counters);
    expect(await Promise.all([...["a"].map(get), ...Array.from(["a"], get)])).toEqual([0, 0]);
    expect(await Promise.all(["a"].map(boards.rank.bind(boards, "weekly")))).toEqual([null]);
    for (const event of [["SIGUSR1", 10], [new Event("online")], [undefined]])
      await Reflect.apply(queue.resume, queue, event);
    for (const event of [["transport close"], [1_006, Buffer.of()], [true], [{ id: 7 }]]) {
      const lock = (await locks.tryAcquire("events"))!;
      await Reflect.apply(lock.release, lock, event);
    }
  });
});

describe("options in the place of an argument", () => {
  const options = { id: "january" } as never;

  it("are rejected by a function that takes none", async () => {
    const ada = api.accounts.at("ada");
    const counter = main.defineValue({
      commands: { add: (count: number | undefined) => [0, 1, (count ?? 0) + 1, 1] as const },
      queries: {},
    });
    const counters = await api.kv.openKeyspace("counts", counter, { policy: { maxShards: 1 } });
    for (const call of [
      () => ada.charge(options),
      () => ada.charge(5 as never),
      () => ada.stamp(options),
      () => ada.charges({ consistency: "stale" } as never),
      () => counters.at("a").add(options),
      () =>
        api.kv.snapshot([api.accounts], (it) => it.keyspace(api.accounts).at("a").charges(options)),
    ]) {
      await expect(call()).rejects.toThrow(/\(undefined, options\)/);
    }
    expect([await ada.charge(undefined, options), await ada.charge(undefined, options)]).toEqual([
      1, 1,
    ]);
  });

  it("are the argument of a function that takes one, and in the long form", async () => {
    const bob = api.accounts.at("bob");
    expect([await bob.link(options), await bob.maybe(options)]).toEqual([options, options]);
    expect(await bob.note("for the hook")).toBe(1);
    expect(await api.accounts.command("bob", { link: options })).toEqual(options);
    expect(await api.kv.command("accounts", "bob", { charge: options })).toBe(2);
  });

  it("are rejected for an optional number or name", async () => {
    const { kv, store, handles } = api;
    const { AdminFunctions: admin, Leaderboards: boards, Sessions: sessions } = handles;
    for (const call of [
      () => store.increment("n", options),
      () => store.expire("n", options),
      () => store.atomic(options),
      () => store.atomic().increment("n", options).commit(),
      () => store.transaction((tx) => tx.increment("n", options)),
      () => store.transaction((tx) => tx.set("n", 1, options)),
      () => store.transaction((tx) => tx.defer.increment("n", options)),
      () => kv.openKeyspace("late", Account, { ordered: true }, { maxShards: 1 }),
      () => kv.openKeyspace("late", Account, null, { ordered: true } as never),
      () => admin.top(options),
      () => admin.verify(options),
      () => boards.top("weekly", options),
      () => boards.around("weekly", "ada", options),
      () => sessions.create({} as never, {}, { lifetime: 5 } as never),
      () => handles.Counters.add("n", options),
      () => handles.Limiter.consume("n", options),
      () => handles.Queue.dead(options),
    ]) {
      const refused = { code: expect.stringMatching(/^INVALID_/) };
      await expect((async () => call())(), String(call)).rejects.toMatchObject(refused);
    }
  });
});
