/** The process of a shared node that runs the member calls it without the network. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { REPORT_CALL } from "../../../ts/admin/traffic/registry.ts";
import { READ_LOAD_CALL } from "../../../ts/calls/read/read-load.ts";
import { createNode, type NodeOptions, openStore, type RaftKVNode } from "../../../ts/index.ts";
import type { Core } from "../../../ts/node/core/core.ts";
import { STATUS_CALL } from "../../../ts/node/shared/status-rpc.ts";
import { freeAddresses, QUICK_CLUSTER } from "./support/cluster.ts";
import { coreOf, lifecycleOf } from "./support/internals.ts";
import { adderModule } from "./support/modules.ts";

const PATIENT = { timeout: 20_000 };
const KEYS = ["a", "b", "c", "d", "e", "f", "g", "h"];

const nodes: RaftKVNode[] = [];
let dataDir: string;

beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), "raft-kv-shared-"));
});

afterEach(async () => {
  await Promise.all(nodes.splice(0).map((node) => node.close()));
  rmSync(dataDir, { recursive: true });
});

async function startProcess(options: NodeOptions = {}) {
  const node = createNode({ dataDir, shared: true, ...options });
  nodes.push(node);
  await node.fleet.activate("zone");
  await node.kv.init();
  const policy = { maxShards: 8, maxKeysPerShard: 1_000 };
  const counts = await node.kv.openKeyspace("counts", adderModule, null, policy);
  return { node, counts, member: () => lifecycleOf(node).memberCore() };
}

type Process = Awaited<ReturnType<typeof startProcess>>;

/** Counts the messages that a client sends from now on, apart from its periodic ones. */
function countMessages({ engine, calls }: Core): () => number {
  const frames = vi.spyOn(engine, "submit").mockClear();
  const values = vi.spyOn(engine, "readValues").mockClear();
  const rpcs = vi.spyOn(calls, "call").mockClear();
  const periodic = [STATUS_CALL, REPORT_CALL, READ_LOAD_CALL];
  return () =>
    frames.mock.calls.length +
    values.mock.calls.length +
    rpcs.mock.calls.filter(([, { type }]) => !periodic.includes(type)).length;
}

/** Sends unawaited increments on all keys in every turn, beside reads and transactions. */
function startLoad({ node, counts }: Process, prefix: string) {
  const keys = KEYS.map((key) => prefix + key);
  const results = keys.map((): Promise<number>[] => []);
  let [isRunning, acknowledged, transfers] = [true, 0, 0];
  const write = async () => {
    for (let turn = 1; isRunning; turn++) {
      for (const [at, key] of keys.entries()) results[at]?.push(counts.command(key, 1, PATIENT));
      // A key returns to the direct path only once its forwarded commands have settled.
      if (turn % 50 === 0) await Promise.all(results.map((all) => all.at(-1)));
      else await nextTurn();
      void results[0]?.at(-1)?.then((count) => (acknowledged = count));
    }
  };
  const read = async () => {
    for (; isRunning; await nextTurn()) {
      const before = acknowledged;
      const count = await counts.query(`${prefix}a`, null, PATIENT);
      expect(count ?? 0).toBeGreaterThanOrEqual(before);
    }
  };
  const transfer = async () => {
    while (isRunning) {
      const steps = node.kv.atomic().command(counts, `${prefix}from`, -1);
      const balances = await steps.command(counts, `${prefix}to`, 1).commit(PATIENT);
      expect(balances).toEqual([-++transfers, transfers]);
    }
  };
  const running = Promise.all([write(), read(), transfer()]);
  return {
    async advance(): Promise<void> {
      const [writes, commits] = [acknowledged + 100, transfers];
      const hasAdvanced = () => acknowledged > writes && transfers > commits;
      await Promise.race([running, expect.poll(hasAdvanced).toBe(true)]);
    },
    async expectExactlyOnceInOrder(): Promise<void> {
      isRunning = false;
      await running;
      for (const all of results) expect(await Promise.all(all)).toEqual(all.map((_, at) => at + 1));
    },
  };
}

async function useEveryKindOfCall({ node, counts }: Process, key: string): Promise<void> {
  const store = await openStore({ kv: node.kv });
  const changes = counts.watch<number>({ present: true });
  const awaited = counts.waitFor(key, null, (count) => count === 2, { interval: 60_000 });
  expect(await counts.command(key, 1)).toBe(1);
  expect(await counts.query(key, null)).toBe(1);
  expect(await counts.query("missing", null)).toBeUndefined();
  await node.kv.transaction((tx) => tx.command(counts, key, 1));
  expect(await awaited).toBe(2);
  for await (const change of changes) if (change.key === key && change.after === 2) break;
  await store.set(key, "value");
  expect(await store.get(key)).toBe("value");
}

test("only the other processes send messages, and a successor stops sending them", async () => {
  const [first, second] = [await startProcess(), await startProcess()];
  await useEveryKindOfCall(first, "opens the store");

  const sentByFirst = countMessages(coreOf(first.node));
  const toFirst = vi.spyOn(first.member()!.calls, "call");
  await useEveryKindOfCall(first, "first");
  expect(sentByFirst()).toBe(0);
  expect(toFirst.mock.calls.map(([node]) => node)).not.toContain(coreOf(first.node).nodeId);

  let sentBySecond = countMessages(coreOf(second.node));
  await useEveryKindOfCall(second, "second");
  expect(sentBySecond()).toBeGreaterThan(5);

  await first.node.close();
  await useEveryKindOfCall(second, "during the takeover");
  sentBySecond = countMessages(coreOf(second.node));
  await useEveryKindOfCall(second, "after the takeover");
  expect(sentBySecond()).toBe(0);
});

test("the caller shares no object with the member's cache", async () => {
  const store = await openStore<{ list: number[] }>({ kv: (await startProcess()).node.kv });
  const value = { list: [1] };
  const written = store.set("key", value);
  value.list.push(2);
  await written;
  (await store.get("key"))?.list.push(3);
  expect(await store.get("key")).toEqual({ list: [1] });
});

test("calls in flight keep their order and apply once while the role moves away and back", async () => {
  const [first, second] = [await startProcess(), await startProcess()];
  const loads = [startLoad(first, "first "), startLoad(second, "second ")];
  await Promise.all(loads.map((load) => load.advance()));

  await second.node.kv.openKeyspace("added", adderModule, null, { maxShards: 1 });
  expect(first.member()).toBeUndefined();
  await Promise.all(loads.map((load) => load.advance()));
  await loads[1]?.expectExactlyOnceInOrder();

  await second.node.close();
  await loads[0]?.advance();
  await loads[0]?.expectExactlyOnceInOrder();
  const sent = countMessages(coreOf(first.node));
  await first.counts.command("first a", 1);
  expect(sent()).toBe(0);
});

test("direct commands that committed without an answer are not applied again", async () => {
  const process = await startProcess();
  const { counts } = process;
  await counts.command("a", 1);
  const member = process.member()!;
  const { id } = member.group("counts_0")!;
  const { applied } = member.engine.shardSummary(id)!;
  // The member's JavaScript no longer learns of commits.
  vi.spyOn(member.host.replica(id)!.native!, "handle").mockReturnValue();
  const committed = [counts.command("a", 1, PATIENT), counts.command("a", 1, PATIENT)];
  await expect.poll(() => member.engine.shardSummary(id)?.applied).toBeGreaterThan(applied);
  const queued = counts.command("a", 1, PATIENT);

  const sent = countMessages(coreOf(process.node));
  let later: Promise<number> | undefined;
  let sentWhileClosing: number | undefined;
  vi.spyOn(member.host, "finish").mockImplementation(async () => {
    later = counts.command("a", 1, PATIENT);
    await nextTurn();
    sentWhileClosing = sent();
  });
  await Reflect.get(lifecycleOf(process.node), "shared").member.stop();
  // Another leader could have run it before the commands that the closing member still held.
  expect(sentWhileClosing).toBe(0);
  expect(await Promise.all([...committed, queued, later])).toEqual([2, 3, 4, 5]);
});

test("direct commands keep their order during splits", async () => {
  const process = await startProcess();
  const load = startLoad(process, "");
  await load.advance();
  await process.node.kv.setKeyspacePolicy("counts", { minShards: 4, maxShards: 4 });
  await expect.poll(async () => (await process.counts.shards()).length).toBe(4);
  await load.advance();
  await load.expectExactlyOnceInOrder();
});

test("calls keep their order while leadership moves between shared nodes", async () => {
  const seeds = await freeAddresses(2);
  const processes = await Promise.all(
    seeds.map((listen, at) =>
      startProcess({ ...QUICK_CLUSTER, dataDir: join(dataDir, `${at}`), listen, seeds }),
    ),
  );
  const members = processes.map(({ member }) => member()!);
  const loads = processes.map((process, at) => startLoad(process, `${at} `));
  for (const [from, to] of [members, members.toReversed(), members] as [Core, Core][]) {
    const hasMoved = async () => {
      const { id } = from.group("counts_0")!;
      await from.engine.transferLeader(id, to.nodeId).catch(() => undefined);
      return to.host.replica(id)?.leading;
    };
    await expect.poll(hasMoved).toBe(true);
    await Promise.all(loads.map((load) => load.advance()));
  }
  await Promise.all(loads.map((load) => load.expectExactlyOnceInOrder()));
});

test("closing completes the direct commands in flight", async () => {
  const { node, counts, member } = await startProcess();
  await counts.command("a", 1);
  const { engine } = member()!;
  const propose = engine.propose.bind(engine);
  // A slow commit, which outlasts the closing of an idle client.
  vi.spyOn(engine, "propose").mockImplementationOnce((...args) => {
    setTimeout(propose, 300, ...structuredClone(args));
  });
  const results = Promise.all([1, 2, 3].map(() => counts.command("a", 1)));
  await node.close();
  expect(await results).toEqual([2, 3, 4]);
});
