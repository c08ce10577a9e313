/** Streams on one node: appending, reading, consumers, retention, removal and the hook. */
import { inspect } from "node:util";
import { describe, expect, it, vi } from "vitest";
import { defineModel, openStore } from "../../../ts/index.ts";
import { type KeyChange, openStreams, type StreamsOptions } from "../../../ts/parts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { FOUR_SHARDS, range } from "../node/listing/support.ts";
import { openNode } from "../node/support/nodes.ts";
import { sleep } from "../node/support/waiting.ts";
import { entries, padded, records, storedKeys, until } from "./streams-harness.ts";

const HOUR = 3_600_000;

const Order = defineModel({
  initial: (_key: [tenant: string, id: number]) => ({ cents: 0 }),
  commands: {
    add(order, cents: number) {
      if (order.cents + cents < 0) throw new Error("negative");
      order.cents += cents;
      return order.cents;
    },
    remind(_order, _: undefined, context) {
      context.alarms = { remind: context.now + 10 };
    },
    expire(_order, _: undefined, context) {
      context.endsAt = context.now + 10;
    },
  },
  alarm(order) {
    order.cents++;
  },
});

async function start<Entry = unknown>(options: StreamsOptions = {}) {
  const node = await openNode();
  return {
    ...node,
    kv: node.kv,
    streams: await openStreams<Entry>("changes", { kv: node.kv, ...options }),
  };
}

it("prints as its name, without its internals", async () => {
  expect(inspect((await start()).streams)).toBe("Streams { name: 'changes' }");
});

describe("appending and reading", () => {
  it("keeps call order, and reads from any position across segments and the head", async () => {
    const { streams } = await start<[number, string]>();
    const positions: string[] = [];
    for (const from of [0, 400, 800]) {
      const appends = range(from, from + 400).map((at) => streams.append("a", padded(at)));
      positions.push(...(await Promise.all(appends)));
      await until(async () =>
        expect(await storedKeys(streams, "segment")).toBeGreaterThan(from / 200),
      );
    }
    positions.push(await streams.append("a", padded(1_200)));
    expect([...new Set(positions)].sort()).toEqual(positions);
    const all = await records(streams, "a");
    expect(all).toEqual(positions.map((position, at) => ({ position, entry: padded(at) })));
    for (const at of [0, 63, 64, 127, 399, 400, 1_198, 1_199, 1_200]) {
      const after = positions[at];
      expect(await records(streams, "a", { after, limit: 3 })).toEqual(all.slice(at + 1, at + 4));
    }
    expect(await entries(streams, "other")).toEqual([]);
    expect(await streams.info("a")).toEqual({
      length: 1_201,
      last: positions.at(-1),
      consumers: [],
    });
    expect(await Array.fromAsync(streams.names())).toEqual(["a"]);
  });

  it("stores a copy of any value, up to the limit", async () => {
    const { streams } = await start();
    const large = "x".repeat(1_048_000);
    const values = [
      null,
      0,
      "",
      "żółć 🎉",
      1n,
      new Date(5),
      new Map([[1, Uint8Array.of(200)]]),
      large,
    ];
    const mutable = { list: [1] };
    const appends = [...values, mutable].map((it) => streams.append("ü/ 1", it));
    mutable.list.push(2);
    await Promise.all(appends);
    expect(await entries(streams, "ü/ 1")).toEqual([...values, { list: [1] }]);
  });

  it("continues after a position with a lower number, like one that a restore has undone", async () => {
    const { streams } = await start();
    const padding = "x".repeat(1_000);
    await Promise.all(Array.from({ length: 300 }, () => streams.append("a", padding)));
    await sleep(100);
    await streams.append("a", "before");
    await sleep(5);
    const after = await streams.append("other", 1);
    await sleep(5);
    await streams.append("a", "after");
    const records = await Array.fromAsync(streams.read("a", { after }));
    expect(records.map(({ entry }) => entry)).toEqual(["after"]);
  });

  it("appends once per idempotency key", async () => {
    const { streams } = await start();
    const first = await streams.append("a", 1, { id: "x" });
    expect(await streams.append("a", 1, { id: "x" })).toBe(first);
    expect(await entries(streams, "a")).toEqual([1]);
  });

  it("appends exactly if the transaction commits, and never repeats a callback", async () => {
    const { kv, streams } = await start<number>();
    const orders = await kv.openKeyspace("orders", Order);
    let runs = 0;
    const forms = [
      (id: number, cents: number) =>
        kv
          .atomic()
          .command(...streams.appendCommand("a", id))
          .command(orders, ["a", id], { add: cents })
          .commit(),
      ...(["command", "defer"] as const).map(
        (method) => (id: number, cents: number) =>
          kv.transaction(async (tx) => {
            runs++;
            const append = streams.appendCommand("a", id);
            await (method === "defer" ? tx.defer(...append) : tx.command(...append));
            tx.defer(orders, ["a", id], { add: cents });
          }),
      ),
    ];
    const run = (id: number, cents: number) => forms[id % 3]!(id, cents);
    await Promise.all(range(0, 300).map((id) => run(id, 1)));
    expect(runs).toBe(200);
    await Promise.allSettled(range(300, 600).map((id) => run(id, id % 2 ? -1 : 1)));
    const expected = range(0, 600).filter((id) => id < 300 || id % 2 === 0);
    expect((await entries(streams, "a")).sort((a, b) => a - b)).toEqual(expected);
  });

  it("follows a stream that does not exist yet, until the signal aborts", async () => {
    const { streams } = await start<number>();
    const stop = new AbortController();
    const reader = streams.read("a", { follow: true, signal: stop.signal });
    for (const entry of [1, 2]) {
      const next = reader.next();
      await sleep(20);
      const position = await streams.append("a", entry);
      expect((await next).value).toEqual({ position, entry });
    }
    const last = reader.next();
    stop.abort();
    await expect(last).rejects.toMatchObject({ code: "ABORTED" });
  });

  it("ends at the entries that existed, although more keep arriving", async () => {
    const { streams } = await start<number>();
    await streams.append("a", 1);
    for await (const { entry } of streams.read("a")) await streams.append("a", entry + 1);
    expect(await entries(streams, "a")).toEqual([1, 2]);
  });

  it("refuses bad input with its cause", async () => {
    const { kv, streams } = await start();
    await openStore({ kv, name: "store" });
    const cases: [() => unknown, string, RegExp][] = [
      [() => streams.append("", 1), "INVALID_OPTION", /The stream is ""/],
      [() => streams.append(7 as never, 1), "INVALID_OPTION", /a string/],
      [() => streams.append("a", undefined), "INVALID_OPTION", /then the entry/],
      [() => streams.append("a", () => 1), "DATA_CLONE", /function/],
      [() => streams.append("a", "x".repeat(2 ** 20)), "INVALID_OPTION", /too large/],
      [() => streams.append("a", 1, { ttl: 1 } as never), "INVALID_OPTION", /ttl/],
      [() => streams.appendCommand("a", Symbol()), "DATA_CLONE", /symbol/i],
      [() => records(streams, "a", { after: "0" }), "INVALID_OPTION", /a position/],
      [() => records(streams, "a", { limit: -1 }), "INVALID_OPTION", /limit/],
      [() => records(streams, "a", { from: "" } as never), "INVALID_OPTION", /from/],
      [() => records(streams, "a", { signal: AbortSignal.abort() }), "ABORTED", /./],
      [() => streams.consume("c", null as never), "INVALID_OPTION", /handler/],
      [() => streams.consume("c", () => {}, { batchSize: 0 }), "INVALID_OPTION", /batchSize/],
      [() => streams.hook("acme" as never), "INVALID_OPTION", /a function/],
      [() => openStreams("other", { kv, keep: "7" }), "INVALID_OPTION", /with its unit/],
      [() => openStreams("other", { kv, keep: Date.now() }), "INVALID_OPTION", /keep/],
      [() => openStreams("store", { kv }), "INVALID_MODULE", /store/],
      [() => kv.command("changes", "head a", { type: "append" }), "COMMAND_FAILED", /unknown/],
    ];
    for (const [call, code, message] of cases)
      await expect(Promise.try(call), String(call)).rejects.toMatchObject({
        code,
        message: expect.stringMatching(message),
      });
    expect(await Array.fromAsync(streams.names())).toEqual([]);
  });
});

describe("consumers", () => {
  it("get each stream in order, one batch at a time, and continue at their positions", async () => {
    const { streams } = await start<number>({ policy: FOUR_SHARDS });
    const names = range(0, 20).map(String);
    const fill = (from: number) =>
      Promise.all(
        names.flatMap((name) => range(from, from + 10).map((at) => streams.append(name, at))),
      );
    const [seen, busy] = [new Map<string, number[]>(), new Set<string>()];
    const onError = vi.fn();
    const consume = () =>
      streams.consume(
        "warehouse",
        async (batch, { stream }) => {
          expect([busy.has(stream), batch.length <= 4]).toEqual([false, true]);
          busy.add(stream);
          await sleep(1);
          seen.getOrInsert(stream, []).push(...batch.map(({ entry }) => entry));
          busy.delete(stream);
        },
        { batchSize: 4, concurrency: 3, onError },
      );
    const reaches = (count: number) =>
      until(() =>
        expect(names.map((it) => seen.get(it))).toEqual(names.map(() => range(0, count))),
      );
    await fill(0);
    const consumers = [consume(), consume()];
    await reaches(10);
    await fill(10);
    await reaches(20);
    await Promise.all(consumers.map((it) => it.close()));
    await fill(20);
    const lagging = { name: "warehouse", lag: 200, streamsBehind: 20, streamsFailing: 0 };
    expect(await streams.status()).toEqual({ keep: null, consumers: [lagging] });
    await using _ = consume();
    await reaches(30);
    expect(onError).not.toHaveBeenCalled();
  });

  it("retry a failing stream with backoff, while the others go on", async () => {
    const { streams } = await start<number>();
    const calls: [string, number, number][] = [];
    let isBroken = true;
    const onError = vi.fn();
    await using _ = streams.consume(
      "c",
      ([first], { stream, attempt }) => {
        calls.push([stream, first!.entry, attempt]);
        if (stream === "bad" && isBroken) throw new Error("down");
      },
      { concurrency: 1, onError },
    );
    await streams.append("bad", 1);
    await until(() => expect(calls).toContainEqual(["bad", 1, 2]));
    await Promise.all([streams.append("bad", 2), streams.append("good", 3)]);
    await until(async () =>
      expect((await streams.status()).consumers).toEqual([
        { name: "c", lag: 2, streamsBehind: 1, streamsFailing: 1 },
      ]),
    );
    expect(calls).toContainEqual(["good", 3, 1]);
    expect(onError).toHaveBeenCalledWith(new Error("down"), { stream: "bad", attempt: 1 });
    isBroken = false;
    await until(async () =>
      expect((await streams.info("bad"))?.consumers).toMatchObject([{ lag: 0, failures: 0 }]),
    );
  });

  it("make no calls while nothing changes, and none for idle streams", async () => {
    const { streams } = await start<number>({ policy: FOUR_SHARDS });
    let handled = 0;
    await using _ = streams.consume("c", (batch) => (handled += batch.length));
    await Promise.all(range(0, 500).map((at) => streams.append(`s${at}`, at)));
    await until(() => expect(handled).toBe(500));
    const connection = Reflect.get(streams, "connection");
    const spies = ["query", "command", "listDue"].map((name) => vi.spyOn(connection, name));
    const calls = () => spies.reduce((sum, spy) => sum + spy.mock.calls.length, 0);
    await until(async () => {
      vi.clearAllMocks();
      await sleep(1_100);
      expect(calls()).toBe(0);
    });
    for (const at of range(0, 8)) {
      await streams.append(`s${at}`, at);
      await until(() => expect(handled).toBe(501 + at));
    }
    expect(calls()).toBeLessThan(8 * 25);
  });

  it("can close themselves, and stop when they are removed", async () => {
    const { streams } = await start<number>();
    await streams.append("a", 1);
    const once = streams.consume("c", () => once.close());
    await until(async () => expect((await streams.status()).consumers).toMatchObject([{ lag: 0 }]));
    const [handler, onError] = [vi.fn(), vi.fn()];
    await streams.consume("c", handler, { onError }).ready;
    expect([await streams.removeConsumer("c"), await streams.removeConsumer("c")]).toEqual([
      true,
      false,
    ]);
    await until(() => expect(onError.mock.calls).toMatchObject([[{ code: "NOT_FOUND" }, {}]]));
    expect([handler.mock.calls, (await streams.status()).consumers]).toEqual([[], []]);
    await using _ = streams.consume("c", handler);
    await until(() => expect(handler.mock.calls).toMatchObject([[[{ entry: 1 }], {}]]));
  });
});

describe("retention and removal", () => {
  it("drops old entries only once every consumer has processed them", async () => {
    await using cluster = await createTestCluster({
      nodes: 1,
      start: ({ kv }) => openStreams<[number, string]>("changes", { kv, keep: "1h" }),
    });
    const streams = cluster.nodes[0]!.app;
    const lengths = async () => [
      (await streams.info("long"))?.length,
      (await streams.info("short"))?.length,
    ];
    const idle = streams.consume("slow", () => {});
    await idle.ready;
    await idle.close();
    const [first] = await Promise.all(
      range(0, 4_000).map((at) => streams.append("long", padded(at))),
    );
    await streams.append("short", padded(0));
    await until(async () => expect(await storedKeys(streams, "segment")).toBeGreaterThan(24));
    await cluster.advanceTime(2 * HOUR);
    await streams.append("long", padded(4_000));
    // Only "short" is processed, which shows that retention has run.
    const partial = streams.consume("slow", (_batch, { stream }) => expect(stream).toBe("short"), {
      onError() {},
    });
    await until(async () => {
      await cluster.advanceTime(1_000);
      expect(await lengths()).toEqual([4_001, 0]);
    });
    await partial.close();
    await streams.removeConsumer("slow");
    await until(async () => expect(await entries(streams, "long")).toEqual([padded(4_000)]));
    expect(await storedKeys(streams, "segment")).toBeLessThan(2);
    await expect(records(streams, "long", { after: first })).rejects.toMatchObject({
      code: "HISTORY_GONE",
    });
  });

  it("removes a stream with all its keys, and gives a new one later positions", async () => {
    const { streams } = await start<[number, string]>();
    const old = await Promise.all(range(0, 4_000).map((at) => streams.append("a", padded(at))));
    await streams.append("ab", padded(0));
    await until(async () => expect(await storedKeys(streams, "segment")).toBeGreaterThan(24));
    expect([await streams.remove("a"), await streams.remove("a")]).toEqual([true, false]);
    expect([await storedKeys(streams, "segment"), await storedKeys(streams, "head")]).toEqual([
      0, 1,
    ]);
    expect([await streams.info("a"), await entries(streams, "a")]).toEqual([undefined, []]);
    const position = await streams.append("a", padded(1));
    expect(await records(streams, "a", { after: old.at(-1) })).toEqual([
      { position, entry: padded(1) },
    ]);
  });
});

describe("the hook", () => {
  it("appends what commands, transactions, alarms and expiries change", async () => {
    const { kv, streams } = await start<KeyChange<[string, number], { cents: number }>>();
    const onAlarm = vi.fn();
    const hook = { ...streams.hook(([tenant]) => (tenant === "none" ? null : tenant)), onAlarm };
    const orders = await kv.openKeyspace("orders", Order, { hook });
    const order = orders.at(["acme", 1]);
    await orders.at(["none", 1]).add(1);
    await Promise.allSettled([order.add(5), order.add(0), order.add(-9), order.add(5)]);
    await kv.transaction((tx) => tx.at(orders, ["acme", 1]).add(10));
    await order.remind();
    await until(() => expect(onAlarm).toHaveBeenCalledOnce());
    await order.expire();
    const values = [undefined, 5, 10, 20, 21, undefined].map((cents) => cents && { cents });
    const expected = values
      .slice(1)
      .map((after, at) => ({ key: ["acme", 1], before: values[at], after }));
    await until(async () => expect(await entries(streams, "acme")).toEqual(expected));
    expect(await Array.fromAsync(streams.names())).toEqual(["acme"]);
  });

  it("marks a change that is too large, instead of blocking its key", async () => {
    const { kv, streams } = await start();
    const module = {
      command: (_old: unknown, _size: number, _key: string, text: string) =>
        [null, 1, text, 1] as const,
      query: () => [null, 1] as const,
    };
    const texts = await kv.openKeyspace("texts", module, { hook: streams.hook(() => "all") });
    await texts.command("a", "x".repeat(2 ** 21));
    await until(async () =>
      expect(await entries(streams, "all")).toEqual([{ key: "a", isTooLarge: true }]),
    );
  });
});
