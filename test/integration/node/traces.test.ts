/** Traces of calls, and events, on `node:diagnostics_channel`. */
import { AsyncLocalStorage } from "node:async_hooks";
import { subscribe, tracingChannel, unsubscribe } from "node:diagnostics_channel";
import { inspect } from "node:util";
import { afterEach, expect, it } from "vitest";
import type { CallTrace, NodeOptions, RaftKVError, RaftKVNode } from "../../../ts/index.ts";
import { startCluster } from "./support/cluster.ts";
import { mapModule } from "./support/modules.ts";
import { openNode, QUICK } from "./support/nodes.ts";
import { eventually } from "./support/waiting.ts";

const policy = { maxShards: 4, maxKeysPerShard: 1_000_000 };
const STEPS = ["start", "end", "asyncStart", "asyncEnd", "error"] as const;
const failing = {
  command: (): never => {
    throw new Error("wrong");
  },
  query: () => [0, 1] as [number, number],
};
const stops: (() => void)[] = [];

afterEach(() => {
  for (const stop of stops.splice(0)) stop();
});

/** Records the messages of a tracing channel, each with a copy of the trace at that moment. */
function listen(name: string): { step: string; trace: CallTrace; as: CallTrace }[] {
  const published: { step: string; trace: CallTrace; as: CallTrace }[] = [];
  const channel = tracingChannel<CallTrace>(name);
  for (const step of STEPS) {
    const take = (message: unknown) => {
      const trace = message as CallTrace;
      published.push({ step, trace, as: { ...trace } });
    };
    channel[step].subscribe(take);
    stops.push(() => channel[step].unsubscribe(take));
  }
  return published;
}

async function openKeyspace(options: NodeOptions = {}): Promise<RaftKVNode> {
  const node = await openNode(options);
  await node.kv.openKeyspace("kv", mapModule, null, policy);
  return node;
}

it("a call is traced from start to end without its key or value", async () => {
  const { kv, fleet } = await openKeyspace();
  const commands = listen("raft-kv:command");
  const queries = listen("raft-kv:query");
  expect(await kv.command("kv", "secret", { set: "hidden" })).toBe("ok");
  expect(await kv.query("kv", "secret", "get")).toBe("hidden");
  const node = await fleet.nodeName();
  for (const [operation, published] of Object.entries({ command: commands, query: queries })) {
    const begun = { operation, node, keyspace: "kv", attempts: 1 };
    expect(published.map(({ step }) => step)).toEqual(["start", "end", "asyncStart", "asyncEnd"]);
    expect(published.map((message) => message.as)).toEqual([
      ...[begun, begun],
      ...[
        { ...begun, outcome: "ok" },
        { ...begun, outcome: "ok" },
      ],
    ]);
    expect(new Set(published.map(({ trace }) => trace)).size).toBe(1);
  }
});

it("a failed call is traced with its error and still rejects", async () => {
  const { kv } = await openNode({ traceArguments: true });
  await kv.openKeyspace("kv", failing, null, policy);
  const commands = listen("raft-kv:command");
  const queries = listen("raft-kv:query");
  const failed = await kv.command("kv", "key", "throw").catch((error: unknown) => error);
  expect(failed).toMatchObject({ code: "COMMAND_FAILED" });
  const steps = ["start", "end", "error", "asyncStart", "asyncEnd"];
  expect(commands.map(({ step }) => step)).toEqual(steps);
  expect(commands[0]?.trace).toMatchObject({ key: "key", argument: "throw" });
  expect(commands[0]?.trace).toMatchObject({ outcome: "not applied", error: failed });
  // Calls that are rejected immediately are traced too.
  const refused = await kv.query("none", "key", "get").catch((error: unknown) => error);
  expect(refused).toMatchObject({ code: "NO_SUCH_KEYSPACE" });
  expect(queries.map(({ step }) => step)).toEqual(steps);
  expect(queries[0]?.trace).toMatchObject({ keyspace: "none", error: refused });
});

it("a failed call's trace omits the key, the argument and the application's error", async () => {
  const { kv } = await openNode();
  const fail = (_value: unknown, _size: number, key: unknown, arg: unknown): never => {
    throw new Error(`${key} of ${arg} is sold`);
  };
  await kv.openKeyspace("kv", mapModule, null, policy);
  await kv.command("kv", "secret", { set: 1 });
  await kv.bindKeyspace("kv", { command: fail, query: fail });
  const published = ["raft-kv:command", "raft-kv:query"].map(listen);
  const argument = "an argument";
  const calls: readonly (readonly [() => Promise<unknown>, string])[] = [
    [() => kv.command("kv", "secret", argument), "COMMAND_FAILED"],
    [() => kv.query("kv", "secret", argument), "QUERY_FAILED"],
    [() => kv.command("kv", Symbol("secret") as never, argument), "INVALID_KEY"],
    [() => kv.command("kv", "secret", { [argument]: () => 1 }), "DATA_CLONE"],
    [() => kv.command("none", "secret", argument), "NO_SUCH_KEYSPACE"],
  ];
  for (const [call, code] of calls) {
    const failed = (await call().catch((error: unknown) => error)) as RaftKVError;
    expect(failed.code).toBe(code);
    const trace = published.flat().find(({ trace: one }) => Object(one.error).code === code)?.trace;
    // The fields that a subscriber needs to classify the error remain.
    expect(trace?.error).toMatchObject({ action: "fix", outcome: "not applied" });
  }
  expect(published.flat().filter(({ step }) => step === "error")).toHaveLength(calls.length);
  const text = inspect(published, { depth: 12, showHidden: true });
  for (const part of ["secret", argument, "sold"]) expect(text).not.toContain(part);
});

it("calls on consensus groups are traced, also with a store bound to the start channel", async () => {
  const { fleet } = await openNode();
  const module = {
    init: () => 0,
    command: (state: number, by: number): [number, number] => [state + by, state + by],
    query: (state: number) => state,
  };
  await fleet.addConsensusGroup("counter", 1, { module });
  const commands = listen("raft-kv:command");
  const storage = new AsyncLocalStorage<CallTrace>();
  const { start } = tracingChannel<CallTrace>("raft-kv:command");
  start.bindStore(storage, (trace) => trace as CallTrace);
  stops.push(() => start.unbindStore(storage));
  expect(await fleet.command("counter", 3)).toBe(3);
  const queries = listen("raft-kv:query");
  expect(await fleet.query("counter", null)).toBe(3);
  expect(await fleet.queryNonLeader("counter", null)).toBe(3);
  expect(commands[0]?.trace).toMatchObject({ group: "counter", outcome: "ok", attempts: 1 });
  expect(queries.filter(({ step }) => step === "asyncEnd")).toHaveLength(2);
});

it("a trace counts the attempts made while no leader replies", async () => {
  const { nodes } = await startCluster(3);
  for (const { kv } of nodes) {
    await kv.init();
    await kv.openKeyspace("kv", mapModule, null, policy);
  }
  const [left, ...leaving] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  await eventually("three members", async () => {
    const [shard] = await left.kv.shards("kv");
    return shard?.members.length === 3;
  });
  await Promise.all(leaving.map((node) => node.close()));
  const commands = listen("raft-kv:command");
  const queries = listen("raft-kv:query");
  const options = { timeout: 100, retry: 2, retryInterval: 50 };
  await expect(left.kv.command("kv", "key", { set: 1 }, options)).rejects.toThrow();
  await expect(left.kv.query("kv", "key", "get", options)).rejects.toThrow();
  expect(commands.at(-1)?.trace.attempts).toBeGreaterThan(1);
  expect(queries.at(-1)?.trace.attempts).toBeGreaterThan(1);
});

it("splits and leader changes are published on their own channels", async () => {
  const published = { split: [] as unknown[], leaderChange: [] as unknown[] };
  for (const name of ["split", "leaderChange"] as const) {
    const take = (message: unknown) => published[name].push(message);
    subscribe(`raft-kv:${name}`, take);
    stops.push(() => unsubscribe(`raft-kv:${name}`, take));
  }
  const { kv } = await openNode(QUICK);
  await kv.registerKeyspace("kv", mapModule, null, { maxShards: 2, maxKeysPerShard: 10 });
  await Promise.all(Array.from({ length: 20 }, (_, at) => kv.command("kv", at, { set: at })));
  await eventually("a split", () => published.split.length > 0);
  expect(published.split[0]).toMatchObject({ keyspace: "kv", from: "kv_0", to: "kv_67108864" });
  expect(published.leaderChange).toContainEqual({ group: "kv_0", node: expect.any(String) });
});

it("the event emitter emits newListener", async () => {
  const { events } = (await openNode()).kv;
  const added: unknown[] = [];
  (events as NodeJS.EventEmitter).on("newListener", (name) => added.push(name));
  events.on("split", () => {});
  expect(added).toEqual(["split"]);
});
