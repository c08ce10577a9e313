/** Streams through failovers, range transfers and restores, on members and clients. */
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { defineModel, type RaftKVNode } from "../../../ts/index.ts";
import { type KeyChange, openStreams } from "../../../ts/parts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { newClient } from "../clients/members.ts";
import { range } from "../node/listing/support.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { sleep, waitForShards } from "../node/support/waiting.ts";
import { entries, padded, records, storedKeys, until } from "./streams-harness.ts";

const HOUR = 3_600_000;
const POLICY = { maxShards: 4, maxKeysPerShard: 1_000_000 };

/** Its changes repeat, so that their content cannot identify them. */
const Switch = defineModel({
  initial: (_name: string) => ({ isOn: false }),
  commands: {
    flip: (it) => (it.isOn = !it.isOn),
    time(_it, _: undefined, context) {
      context.alarms = { flip: context.now + HOUR };
      context.endsAt = context.now + 2 * HOUR;
    },
  },
  alarm(it) {
    it.isOn = !it.isOn;
  },
});

async function reshard(node: Pick<RaftKVNode, "kv">, keyspace: string, minShards: number) {
  await node.kv.setKeyspacePolicy(keyspace, { ...POLICY, minShards });
  await waitForShards(node, keyspace, minShards);
}

/** While `stuck.is`, the key "stuck" keeps the delivery mark back, so every later event is repeated. */
async function openSwitches(
  { kv }: Pick<RaftKVNode, "kv">,
  stuck: { is: boolean },
  calls = vi.fn(),
) {
  const changes = await openStreams<KeyChange<string, { isOn: boolean }>>("changes", { kv });
  const hook = changes.hook((key) => {
    if (key.startsWith("stuck") && stuck.is) throw new Error("not yet");
    calls();
    return key;
  });
  return { changes, switches: await kv.openKeyspace("switches", Switch, { hook, policy: POLICY }) };
}

it("appends each change once, although failovers, splits and merges repeat the hook's calls", async () => {
  const [stuck, calls] = [{ is: true }, vi.fn()];
  await using cluster = await createTestCluster({
    options: { logger: null },
    start: (node) => openSwitches(node, stuck, calls),
  });
  const keys = range(0, 8).map(String);
  const running = () => cluster.nodes.find((it) => it.running)!;
  const expected: (boolean | undefined)[] = [];
  const isAppended = () =>
    until(async () => {
      for (const key of keys) {
        const found = await entries(running().app.changes, key);
        expect(found.map(({ after }) => after?.isOn)).toEqual(expected);
      }
    });
  const change = async () => {
    const {
      kv,
      app: { switches },
    } = running();
    await Promise.all(range(0, 20).map((at) => switches.at(`stuck ${at}`).flip()));
    await Promise.all(keys.flatMap((key) => range(0, 3).map(() => switches.at(key).flip())));
    for (const key of keys)
      await kv.atomic().command(switches, key, "flip").command(switches, key, "time").commit();
    cluster.advanceTime(3 * HOUR);
    expected.push(true, false, true, false, true, undefined);
    await isAppended();
  };
  const failOver = async () => {
    await cluster.settled();
    const leader = await cluster.leaderOf("switches_0");
    await cluster.kill(leader);
    await cluster.restart(leader);
  };
  for (const fault of [
    failOver,
    () => reshard(running(), "switches", 2),
    failOver,
    () => reshard(running(), "switches", 1),
  ]) {
    await change();
    calls.mockClear();
    await fault();
    await until(() => expect(calls).toHaveBeenCalled());
  }
  await change();
  stuck.is = false;
  await vi.waitFor(async () => {
    expect((await running().fleet.admin.status()).hookCallsWaiting).toEqual({});
  }, 60_000);
  await isAppended();
  expect(await entries(running().app.changes, "stuck 0")).toHaveLength(5);
});

it("hands a crashed process's stream to a client, which also appends, follows and removes", async () => {
  await using cluster = await createTestCluster({ options: { logger: null } });
  const { kv } = await newClient(cluster.nodes.map(({ address }) => address));
  const streams = await openStreams<[number, string]>("changes", {
    kv,
    keep: "1d",
    policy: POLICY,
  });
  await cluster.settled();
  const victim = await cluster.leaderOf("changes_0");
  const held = Promise.withResolvers<AbortSignal>();
  const own = await openStreams("changes", { kv: victim.kv });
  own.consume("c", (_, { signal }) => new Promise(() => held.resolve(signal)), { lease: 1_000 });
  const following = entries(streams, "a", { follow: true, limit: 300 });
  const append = (from: number) =>
    Promise.all(range(from, from + 100).map((at) => streams.append("a", padded(at))));
  await append(0);
  const signal = await held.promise;
  const seen: number[] = [];
  await using _ = streams.consume("c", (batch) => seen.push(...batch.map(({ entry }) => entry[0])));
  // The lease is renewed while the handler runs.
  await sleep(2_000);
  expect(seen.length === 0 || signal.aborted).toBe(true);
  await cluster.kill(victim);
  await append(100);
  await until(() => expect([seen, signal.aborted]).toEqual([range(0, 200), true]));
  await reshard(cluster.nodes.find((it) => it.running)!, "changes", 3);
  await append(200);
  expect((await following).map(([at]) => at)).toEqual(range(0, 300));
  await Promise.all(range(0, 20).map((at) => streams.append(`s${at}`, padded(300 + at))));
  await until(() => expect(seen.toSorted((a, b) => a - b)).toEqual(range(0, 320)));
  expect([await streams.remove("a"), await storedKeys(streams, "segment")]).toEqual([true, 0]);
});

it("never reuses a position after a restore, in place or into another cluster", async () => {
  const node = await openNode();
  const location = join(scratchDirectory(), "backup");
  const streams = await openStreams<[number, string]>("changes", { kv: node.kv, keep: "7d" });
  const seen: number[] = [];
  const append = (to: typeof streams, from: number) =>
    Promise.all(range(from, from + 100).map((at) => to.append("a", padded(at))));
  await using consumer = streams.consume("c", (batch) =>
    seen.push(...batch.map(({ entry }) => entry[0])),
  );
  await consumer.ready;
  const saved = await append(streams, 0);
  await until(async () => expect((await streams.status()).consumers).toMatchObject([{ lag: 0 }]));
  await until(async () => expect(await storedKeys(streams, "segment")).toBeGreaterThan(0));
  await node.fleet.admin.backup(location);
  const undone = await append(streams, 100);
  await until(() => expect(seen).toHaveLength(200));
  const following = entries(streams, "a", { after: undone.at(-1), follow: true, limit: 100 });
  await expect(node.fleet.admin.restore(location, { overwrite: true })).rejects.toMatchObject({
    code: "RESTORE_CONFLICT",
    message: expect.stringContaining("only be replaced as a whole"),
  });
  await node.fleet.admin.restore(location, { exact: true });
  await node.fleet.admin.restore(location, { as: "copy" });
  const [opened, empty] = [await openNode(), await openNode()];
  await (await openStreams("changes", { kv: opened.kv, keep: "1d" })).status();
  for (const { fleet } of [opened, empty]) await fleet.admin.restore(location);
  const others = [
    [node, "copy"],
    [opened, "changes"],
    [empty, "changes"],
  ] as const;
  const copies = await Promise.all(
    others.map(([{ kv }, name]) => openStreams<[number, string]>(name, { kv })),
  );
  for (const restored of [streams, ...copies]) {
    expect(await restored.status()).toMatchObject({
      keep: 168 * HOUR,
      consumers: [{ name: "c", lag: 0 }],
    });
    const later = await append(restored, 200);
    expect(later[0]! > undone.at(-1)!).toBe(true);
    expect((await records(restored, "a")).map(({ position }) => position)).toEqual([
      ...saved,
      ...later,
    ]);
    expect(await entries(restored, "a", { after: undone[50] })).toEqual(
      range(200, 300).map((at) => padded(at)),
    );
  }
  expect((await following).map(([at]) => at)).toEqual(range(200, 300));
  await until(() => expect(seen).toEqual(range(0, 300)));
});

it("delivers a stream that is newer than the restored consumers", async () => {
  const location = join(scratchDirectory(), "backup");
  const nodes = [await openNode(), await openNode()] as const;
  const fill = async ({ kv }: RaftKVNode, stream: string) => {
    const streams = await openStreams<string>("changes", { kv });
    await streams.append(stream, stream);
    await streams.consume("c", () => Promise.reject(new Error("down"))).ready;
    return streams;
  };
  await fill(nodes[0], "saved");
  await nodes[0].fleet.admin.backup(location);
  const streams = await fill(nodes[1], "newer");
  await nodes[1].fleet.admin.restore(location);
  await until(async () =>
    expect((await streams.status()).consumers).toEqual([
      { name: "c", lag: 2, streamsBehind: 2, streamsFailing: 2 },
    ]),
  );
});

it("appends the changes that were pending in a backup, and no others again", async () => {
  const [stuck, location] = [{ is: true }, join(scratchDirectory(), "backup")];
  const [node, fresh] = [await openNode(), await openNode()];
  const { changes, switches } = await openSwitches(node, stuck);
  for (const key of ["stuck", "a", "a"]) await switches.at(key).flip();
  await until(async () => expect(await entries(changes, "a")).toHaveLength(2));
  await node.fleet.admin.backup(location);
  const restored = await openSwitches(fresh, { is: false });
  await fresh.fleet.admin.restore(location, { keyspaces: ["changes", "switches"] });
  await restored.switches.at("a").flip();
  await until(async () => expect((await fresh.fleet.admin.status()).hookCallsWaiting).toEqual({}));
  const lengths = ["stuck", "a"].map(async (key) => (await entries(restored.changes, key)).length);
  expect(await Promise.all(lengths)).toEqual([1, 3]);
});

it("keeps a backlog that exceeds the memory out of the head, and delivers it", async () => {
  const { kv } = await openNode({
    dataDir: scratchDirectory(),
    memory: "16 MiB",
    durability: "buffered",
  });
  const streams = await openStreams<[number, string]>("changes", { kv });
  for (let from = 0; from < 1_000; from += 20)
    await Promise.all(range(from, from + 20).map((at) => streams.append("a", padded(at, 64_000))));
  await until(async () =>
    expect(await kv.query("changes", "head a", { segmentsOfMs: HOUR })).toEqual([]),
  );
  const seen: number[] = [];
  await using _ = streams.consume("c", (batch) => seen.push(...batch.map(({ entry }) => entry[0])));
  await until(() => expect(seen).toEqual(range(0, 1_000)));
});
