/** Checksums detect the replicas of a legacy group that diverge, and these are rebuilt. */
import { describe, expect, it, vi } from "vitest";
import type {
  DataModule,
  NodeOptions,
  RaftKVNode,
  ReplicaDivergence,
} from "../../../../ts/index.ts";
import { startCluster } from "../support/cluster.ts";
import {
  checksumOf,
  coreOf,
  expectEqualReplicas,
  replicaOf,
  waitForEqualReplicas,
} from "../support/internals.ts";
import { runOnLegacyGroups } from "../support/legacy-groups.ts";
import { counterModule } from "../support/modules.ts";
import { waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

runOnLegacyGroups();

const CHECKED_OFTEN = { replicaCheckInterval: 50 };

interface Command {
  readonly key: string;
  readonly value: "random" | number;
}

const dice: DataModule<Map<string, number>, Command, number, string, number | undefined> = {
  init: () => new Map(),
  command: (values, { key, value }) => [
    0,
    new Map(values).set(key, value === "random" ? Math.random() : value),
  ],
  query: (values, key) => values.get(key),
};

function roll({ fleet }: RaftKVNode, key: string, value: Command["value"]): Promise<unknown> {
  return fleet.command("dice", { key, value });
}

async function startDice(options: NodeOptions = CHECKED_OFTEN) {
  const { nodes } = await startCluster(3, options);
  for (const { fleet } of nodes) await fleet.bindGroupModule("dice", dice);
  await nodes[0]?.fleet.addConsensusGroup("dice", 3, { module: dice });
  await waitForPlacement(nodes);
  const reports: { on: string; event: ReplicaDivergence }[] = [];
  const names = await Promise.all(nodes.map((node) => node.fleet.nodeName()));
  for (const [at, node] of nodes.entries()) {
    node.kv.events.on("replicaDivergence", (event) =>
      reports.push({ on: names[at] as string, event }),
    );
  }
  return { nodes, names, reports };
}

/** Reads a key from each node's local replica. */
function stale(nodes: readonly RaftKVNode[], key: string): Promise<unknown[]> {
  return Promise.all(nodes.map((node) => node.fleet.queryNonLeader("dice", key)));
}

describe("the consistency check", () => {
  it("detects a nondeterministic command and rebuilds the followers from the leader", async () => {
    const { nodes, names, reports } = await startDice();
    const [first] = nodes as [RaftKVNode];
    for (let key = 0; key < 200; key++) await roll(first, `key-${key}`, key);
    await waitForEqualReplicas(nodes, "dice");
    expect(reports).toEqual([]);
    await roll(first, "key-7", "random");
    await eventually(
      "divergence events on both followers and the leader",
      () => reports.length >= 4,
    );
    const leader = await first.fleet.whereisLeader("dice");
    expect(names).toContain(leader);
    const followers = names.filter((name) => name !== leader);
    for (const { on, event } of reports) {
      expect(event).toMatchObject({ group: "dice", leader });
      expect(event).not.toHaveProperty("keyspace");
      expect(followers).toContain(event.node);
      expect([event.node, leader]).toContain(on);
      expect(event.index).toBeGreaterThan(200);
      expect(event.checksum).toMatch(/^[0-9a-f]{16}$/);
      expect(event.leaderChecksum).toMatch(/^[0-9a-f]{16}$/);
      expect(event.checksum).not.toBe(event.leaderChecksum);
    }
    await waitForEqualReplicas(nodes, "dice");
    const value = await first.fleet.query("dice", "key-7");
    expect(await stale(nodes, "key-7")).toEqual([value, value, value]);
    expect(await stale(nodes, "key-8")).toEqual([8, 8, 8]);
    // Later commands apply to the rebuilt state.
    for (const node of nodes) await roll(node, "key-7", 1);
    await waitForEqualReplicas(nodes, "dice");
    expect(await stale(nodes, "key-7")).toEqual([1, 1, 1]);
    expect(reports.length).toBe(4);
  });

  it("detects divergence within a minute at the default interval", async () => {
    const { nodes, reports } = await startDice({});
    await roll(nodes[0]!, "key", "random");
    await eventually("divergence events for both followers", () => reports.length >= 4, 60_000);
    const sums = () => nodes.map((node) => checksumOf(replicaOf(node, "dice")));
    await eventually("equal replicas", () => new Set(sums()).size === 1);
  });

  it("fails no command while replicas diverge repeatedly", async () => {
    const { nodes, reports } = await startDice();
    const errors: unknown[] = [];
    let running = true;
    const clients = nodes.map(async (node, at) => {
      for (let count = 0; running && errors.length === 0; count++) {
        const argument = count % 50 === 0 ? "random" : count;
        await roll(node, `key-${at}-${count % 100}`, argument).catch((error) => errors.push(error));
      }
    });
    await eventually("many divergences", () => reports.length >= 20);
    running = false;
    await Promise.all(clients);
    expect(errors).toEqual([]);
    await waitForEqualReplicas(nodes, "dice");
  });

  it("names the keyspace of a shard whose checksum differs", async () => {
    const { nodes, names, reports } = await startDice();
    for (const { kv } of nodes) {
      await kv.init();
      await kv.openKeyspace("kv", counterModule, null, { maxShards: 1 });
    }
    await waitForPlacement(nodes);
    const leader = await nodes[0]!.fleet.whereisLeader("kv_0");
    const follower = nodes[names.findIndex((name) => name !== leader)]!;
    vi.spyOn(coreOf(follower).engine, "shardChecksum").mockResolvedValue("0".repeat(16));
    await eventually("a divergence event", async () => {
      await follower.kv.command("kv", "key", "add");
      return reports.length > 0;
    });
    expect(reports[0]?.event).toMatchObject({ group: "kv_0", keyspace: "kv", shard: "kv_0" });
  });

  it("does not run on an idle group", async () => {
    const { nodes } = await startDice();
    await roll(nodes[0]!, "a", 1);
    await waitForEqualReplicas(nodes, "dice");
    // The check of the last change may still be running.
    let index = 0;
    await eventually("consistency checks to stop", async () => {
      const before = index;
      index = replicaOf(nodes[0] as RaftKVNode, "dice").applied;
      await new Promise((resolve) => setTimeout(resolve, 10 * CHECKED_OFTEN.replicaCheckInterval));
      return index === before;
    });
    await expectEqualReplicas(nodes, "dice");
  });
});
