/** Per-call options on the local fast path. */
import { getEventListeners } from "node:events";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { ARGUMENT_BYTES_MAX } from "../../../../ts/base/limits.ts";
import { CommandBuffer } from "../../../../ts/calls/write/requests.ts";
import { createNode, type ValuePerKey } from "../../../../ts/index.ts";
import { CachedKey } from "../../../../ts/shard/cache/cached-key.ts";
import type { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { bypassFastPath } from "../../../integration/node/support/fast-path.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";

const sums: ValuePerKey<number, string, { readonly add: number }, number, null, number> = {
  command: (before = 0, _size, _key, { add }) => [before + add, 1, before + add, 1],
  query: (value) => [value, 1],
};

/** Starts a node with "a", "b" and "c" set to 1, and counts commands sent through the engine. */
async function start() {
  const node = createNode({ dataDir: ":memory:" });
  onTestFinished(() => node.close());
  await node.fleet.activate("zone");
  await node.kv.init();
  const keyspace = await node.kv.openKeyspace("kv", sums, null, { maxShards: 1 });
  for (const key of ["a", "b", "c"]) await keyspace.command(key, { add: 1 });
  const core = coreOf(node);
  // A key avoids the fast path while any command older than its cache entry is in flight, including
  // internal commands.
  await vi.waitFor(() => expect(core.client.inFlight).toBe(0), { timeout: 30_000, interval: 1 });
  const shard = core.host.replica(core.group("kv_0")?.id as number)?.native as NativeShard;
  const sent = vi.spyOn(core.client, "command");
  const sentOnKeys = () => sent.mock.calls.filter(([, key]) => typeof key === "string").length;
  return { keyspace, shard, core, sentOnKeys };
}

/** Rejects the next command as if an earlier one were awaiting a retry. */
function rejectOnce(): void {
  const spy = vi.spyOn(CachedKey.prototype, "isEarly").mockReturnValueOnce(true);
  onTestFinished(() => spy.mockRestore());
}

it("commands with options use the fast path and remove their abort listener", async () => {
  const { keyspace, sentOnKeys } = await start();
  const { signal } = new AbortController();
  const all = [{ timeout: 2_000 }, { signal }, { id: "first" }, { id: "first" }];
  const results = all.map((options) => keyspace.command("a", { add: 1 }, options));
  expect(getEventListeners(signal, "abort")).toHaveLength(1);
  expect(await Promise.all(results)).toEqual([2, 3, 4, 4]);
  expect(getEventListeners(signal, "abort")).toHaveLength(0);
  expect(sentOnKeys()).toBe(0);
});

it("idempotency keys deduplicate across the fast path and the engine", async () => {
  const { keyspace, core } = await start();
  expect(await keyspace.command("a", { add: 1 }, { id: "here" })).toBe(2);
  rejectOnce();
  expect(await keyspace.command("a", { add: 1 }, { id: "sent again" })).toBe(3);
  expect(await keyspace.command("a", { add: 1 }, { id: "sent again" })).toBe(3);
  bypassFastPath(core, () => true);
  expect(await keyspace.command("a", { add: 1 }, { id: "here" })).toBe(2);
  const other = keyspace.command("a", { add: 2 }, { id: "here" });
  await expect(other).rejects.toMatchObject({ code: "INVALID_ID" });
});

it("a local command rejected in the tick of its call is retried", async () => {
  const { keyspace } = await start();
  rejectOnce();
  expect(await keyspace.command("a", { add: 1 })).toBe(2);
  rejectOnce();
  const impatient = keyspace.command("a", { add: 1 }, { shardLockRetry: 0 });
  await expect(impatient).rejects.toMatchObject({ code: "SHARD_TRANSITION_TIMEOUT" });
});

it("a local command's timeout or signal does not affect other commands", async () => {
  const { keyspace, shard } = await start();
  const held = vi.spyOn(shard, "callLocal").mockImplementation(() => undefined);
  const caller = new AbortController();
  const patient = keyspace.command("a", { add: 1 });
  const hasty = keyspace.command("b", { add: 1 }, { timeout: 10, retry: 0 });
  const aborted = keyspace.command("c", { add: 1 }, { signal: caller.signal });
  caller.abort();
  await expect(aborted).rejects.toMatchObject({ code: "ABORTED", outcome: "unknown" });
  await expect(hasty).rejects.toMatchObject({ code: "TIMEOUT", outcome: "unknown" });
  const [[first]] = held.mock.calls as [Parameters<NativeShard["callLocal"]>];
  held.mockRestore();
  shard.callLocal(first);
  expect(await patient).toBe(2);
});

it("a local command does not run if an argument getter aborts its signal", async () => {
  const { keyspace } = await start();
  const caller = new AbortController();
  const aborting = {
    get add() {
      caller.abort();
      return 1;
    },
  };
  const refused = keyspace.command("a", aborting, { signal: caller.signal });
  await expect(refused).rejects.toMatchObject({ code: "ABORTED", outcome: "not applied" });
  expect(await keyspace.query("a", null)).toBe(1);
});

it("a local command is rejected if its argument and id together are too large", async () => {
  const { keyspace } = await start();
  const caller = new AbortController();
  const large = new Uint8Array(ARGUMENT_BYTES_MAX - 20) as never;
  const refused = keyspace.command("a", large, { id: "x".repeat(100), signal: caller.signal });
  caller.abort();
  await expect(refused).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
});

it("failing local commands do not each allocate a buffer", async () => {
  const { keyspace } = await start();
  const written = vi.spyOn(CommandBuffer.prototype, "add");
  onTestFinished(() => written.mockRestore());
  const failing = Array.from({ length: 50 }, () => keyspace.command("a", null as never));
  for (const call of failing) await expect(call).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  expect(new Set(written.mock.contexts).size).toBeLessThan(10);
});

it("commands with ids and retries do not each scan their key's batch", async () => {
  const { keyspace, core, shard } = await start();
  const walks = vi.spyOn(CachedKey.prototype, "batch", "get");
  onTestFinished(() => walks.mockRestore());
  const many = (id: (at: number) => string | undefined) =>
    Promise.all(
      Array.from({ length: 200 }, (_, at) => keyspace.command("a", { add: 1 }, { id: id(at) })),
    );
  expect((await many(String)).at(-1)).toBe(201);
  expect(new Set(await many(() => "same"))).toEqual(new Set([202]));
  const held = vi.spyOn(shard, "callLocal").mockImplementation(() => undefined);
  const again = many(() => undefined);
  for (const [{ request }] of held.mock.calls) core.client.local.returnToCaller(request, false);
  expect((await again).at(-1)).toBe(402);
  expect(walks.mock.calls.length).toBeLessThan(100);
});

describe("a command that fails early does not let a later one overtake", () => {
  const aborted = { code: "ABORTED" };

  it.each(["before", "after"])("a forwarded command (aborted %s the call)", async (when) => {
    const { keyspace, core } = await start();
    bypassFastPath(core, (argument) => (argument as { add: number }).add === 10);
    const caller = new AbortController();
    const first = keyspace.command("a", { add: 10 });
    if (when === "before") caller.abort();
    const second = keyspace.command("a", { add: 0 }, { signal: caller.signal });
    caller.abort();
    const third = keyspace.command("a", { add: 100 });
    await expect(second).rejects.toMatchObject(aborted);
    expect([await first, await third]).toEqual([11, 111]);
  });

  it("a forwarded command (unclonable argument)", async () => {
    const { keyspace, core } = await start();
    bypassFastPath(core, (argument) => (argument as { add: number }).add !== 100);
    const first = keyspace.command("a", { add: 10 });
    const second = keyspace.command("a", { add: (() => 0) as never });
    const third = keyspace.command("a", { add: 100 });
    await expect(second).rejects.toMatchObject({ code: "DATA_CLONE" });
    expect([await first, await third]).toEqual([11, 111]);
  });

  it("a command that falls back to forwarding", async () => {
    const { keyspace, core, shard } = await start();
    bypassFastPath(core, (argument) => (argument as { add: number }).add === 100);
    const held = vi.spyOn(shard, "callLocal").mockImplementation(() => undefined);
    const caller = new AbortController();
    const first = keyspace.command("a", { add: 10 });
    const second = keyspace.command("a", { add: 0 }, { signal: caller.signal });
    caller.abort();
    const third = keyspace.command("a", { add: 100 });
    await expect(second).rejects.toMatchObject(aborted);
    core.client.local.returnToCaller(held.mock.calls[0]?.[0].request as number, false);
    expect([await first, await third]).toEqual([11, 111]);
  });
});
