/** A client's routes follow changes in the cluster. */
import { expect, it } from "vitest";
import type { RaftKVNode } from "../../../ts/index.ts";
import { ROUTES_CALL, type RoutesReply } from "../../../ts/node/client/route-server.ts";
import { freeAddresses, QUICK_CLUSTER } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf, lifecycleOf } from "../node/support/internals.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { waitForPlacement } from "../node/support/placement.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { collect, eventually, waitForShards } from "../node/support/waiting.ts";
import { newClient, openCounts, startMembers } from "./members.ts";

failOnUnhandledErrors();

type Counts = Awaited<ReturnType<typeof openCounts>>;

const KEYS = Array.from({ length: 16 }, (_, key) => key);
const PATIENT = { retry: 30, shardLockRetry: 100 };

async function reshard(member: RaftKVNode, count: number): Promise<void> {
  await member.kv.setKeyspacePolicy("counts", {
    minShards: count,
    maxShards: count,
    maxKeysPerShard: 1_000,
  });
  await waitForShards(member, "counts", count);
}

/** Checks that every write during `change` is applied once, read back and seen by a watch. */
async function writeDuring(counts: Counts, change: () => Promise<void>): Promise<void> {
  await counts.command("start", "add");
  const changes = counts.watch<number>({ present: true })[Symbol.asyncIterator]();
  await changes.next();
  const written = new Map<unknown, number>();
  const seen = new Map<unknown, number>();
  let isDone = false;
  const write = async (key: number) => {
    for (let count = 1, isLast = false; !isLast; count++) {
      isLast = isDone;
      expect(await counts.command(key, "add", PATIENT)).toBe(count);
      expect(await counts.query(key, "get", PATIENT)).toBe(count);
      written.set(key, count);
    }
    await counts.command(key, "remove", PATIENT);
  };
  const watch = async () => {
    for (let removed = 0; removed < KEYS.length;) {
      const { value } = await changes.next();
      if (!value) throw new Error("the watch ended");
      expect(value.before).toBe(seen.get(value.key));
      if (value.after === undefined) removed++;
      else seen.set(value.key, value.after);
    }
    await changes.return?.();
  };
  const changing = change().finally(() => {
    isDone = true;
  });
  await Promise.all([changing, watch(), ...KEYS.map(write)]);
  expect(seen).toEqual(written);
}

it("follows splits and merges under load", async () => {
  const { member, seeds } = await startMembers(3);
  await writeDuring(await openCounts(await newClient(seeds)), async () => {
    await reshard(member, 4);
    await reshard(member, 1);
  });
});

it("follows a failover from its only seed", async () => {
  const { nodes, member, seeds } = await startMembers(3);
  await waitForPlacement(nodes);
  const leader = await member.fleet.whereisLeader("counts_0");
  const at = nodes.findIndex((node) => coreOf(node).nodeName === leader);
  const counts = await openCounts(await newClient(seeds.slice(at, at + 1)));
  await writeDuring(counts, () => (nodes[at] as RaftKVNode).close());
});

it("serves every kind of call after resharding that it slept through", async () => {
  const { member, seeds } = await startMembers(1);
  await Promise.all(KEYS.map((key) => member.kv.command("counts", key, "add")));
  const calls: ((counts: Counts) => Promise<unknown>)[] = [
    (counts) => Promise.all(KEYS.map((key) => counts.command(key, "add"))),
    (counts) => counts.commandOnAllKeys("add"),
    async (counts) =>
      expect(await Promise.all(KEYS.map((key) => counts.query(key, "get")))).not.toContain(
        undefined,
      ),
    async (counts) => expect(await collect(counts.keys())).toHaveLength(KEYS.length),
    async (counts) => {
      const missing = new Set<unknown>(KEYS);
      for await (const { key } of counts.watch({ present: true }))
        if (missing.delete(key) && missing.size === 0) break;
    },
  ];
  for (const shards of [4, 1]) {
    const idle = await Promise.all(calls.map(async () => openCounts(await newClient(seeds))));
    await reshard(member, shards);
    await Promise.all(calls.map((call, at) => call(idle[at] as Counts)));
  }
  for (const key of KEYS) expect(await member.kv.query("counts", key, "get")).toBe(5);
});

it("outlives all of its seeds while idle", async () => {
  let { member, seeds } = await startMembers(1);
  const counts = await openCounts(await newClient(seeds));
  await counts.command("a", "add");
  for (const listen of await freeAddresses(2)) {
    const next = await openNode({ ...QUICK_CLUSTER, dataDir: scratchDirectory(), listen, seeds });
    await openCounts(next);
    await member.fleet.deactivate();
    await member.close();
    [member, seeds] = [next, [listen]];
  }
  expect(await counts.command("a", "add", PATIENT)).toBe(2);
});

it("fails during an outage, and finds the member again at another seed", async () => {
  const { member, seeds } = await startMembers(1);
  const [listen = ""] = await freeAddresses(1);
  const client = await newClient([...seeds, listen]);
  const counts = await openCounts(client);
  await counts.command("a", "add");
  expect(await client.fleet.readiness()).toEqual({ ready: true, reasons: [] });
  await member.close();
  await eventually("the client is not ready", async () => !(await client.fleet.readiness()).ready);
  await expectCode(() => counts.query("a", "get", { retry: 0 }), "NO_LEADER", "TIMEOUT");
  await member.fleet.activate("a", { listen, seeds: [] });
  await openCounts(member);
  expect(await counts.command("a", "add", PATIENT)).toBe(2);
});

it("is told to connect again while another cluster answers at its seeds", async () => {
  const { member, seeds } = await startMembers(1);
  const client = await newClient(seeds);
  const counts = await openCounts(client);
  await counts.command("a", "add");
  await client.kv.atomic().query(counts, "a", "get").commit();
  await member.close();
  const rebuilt = await openNode({ dataDir: scratchDirectory(), listen: seeds[0] });
  await openCounts(rebuilt);
  const calls: (() => Promise<unknown>)[] = [
    () => counts.command("a", "add", PATIENT),
    () => counts.query("a", "get", PATIENT),
    () => client.kv.query("other", "a", "get"),
    () => client.kv.atomic().query(counts, "a", "get").commit(),
    () => counts.commandOnAllKeys("add"),
    () => counts.waitFor("a", "get", () => false),
    () => collect(counts.keys()),
    () => collect(counts.watch()),
    () => openCounts(client),
  ];
  for (const call of calls) {
    await expect(call(), String(call)).rejects.toMatchObject({
      code: "CLUSTER_MISMATCH",
      action: "fix",
      message: expect.stringContaining("connect() again"),
    });
  }
  await rebuilt.close();
  await member.fleet.activate("a");
  await openCounts(member);
  await eventually("the client has recovered", () =>
    counts.query("a", "get").then(Boolean, () => false),
  );
  expect(await counts.command("a", "add", PATIENT)).toBe(2);
});

it("follows a keyspace that is removed and created again", async () => {
  const { member, seeds } = await startMembers(1);
  const client = await newClient(seeds);
  const counts = await openCounts(client);
  await counts.command("a", "add");
  await member.kv.deregisterKeyspace("counts");
  expect(await client.kv.listKeyspaces()).toEqual([]);
  await expectCode(() => counts.command("a", "add"), "NO_SUCH_KEYSPACE");
  await openCounts(member);
  await openCounts(client);
  expect(await counts.command("a", "add")).toBe(1);
});

it("gets no unchanged routes, and older ones only from the confirmed leader", async () => {
  const { nodes, member, seeds } = await startMembers(3);
  await waitForPlacement(nodes);
  const { calls } = lifecycleOf((await newClient(seeds)) as RaftKVNode).gateway().core;
  const ask = async (node: RaftKVNode, fleet: unknown) => {
    const reply = await calls.call(
      coreOf(node).nodeId,
      { type: ROUTES_CALL, fleet, process: {} },
      30_000,
    );
    return (reply as RoutesReply).fleet;
  };
  await eventually("a reply without contents", async () => {
    const first = await ask(member, undefined);
    return (await ask(member, first?.version))?.image === null;
  });
  const newer = { time: Number.MAX_SAFE_INTEGER, index: 0, digest: "other" };
  await eventually("exactly one member overrides a newer copy", async () => {
    const replies = await Promise.all(nodes.map((node) => ask(node, newer)));
    return replies.filter((reply) => reply !== null).length === 1;
  });
});
