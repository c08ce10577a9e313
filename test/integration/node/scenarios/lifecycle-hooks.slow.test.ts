/**
 * Hooks for elections, membership changes and restores from disk. They behave the same for shards
 * and consensus groups, whether legacy or native.
 */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { DataHook, LeaderHook, RaftKVError, RaftKVNode } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { QUICK_CLUSTER, startCluster, waitForActiveNodes } from "../support/cluster.ts";
import { replicaOf } from "../support/internals.ts";
import { setLegacyGroups } from "../support/legacy-groups.ts";
import { counterModule } from "../support/modules.ts";
import { newNode, openNode, QUICK, scratchDirectory } from "../support/nodes.ts";
import { sumModule, waitForPlacement } from "../support/placement.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";
import { eventually, shardNames, waitForShards } from "../support/waiting.ts";

failOnUnhandledErrors();

const LIMIT_MS = 120_000;
const OUTAGES_MAX = 20;
const POLICY = { maxShards: 1 };
/** A group and a shard, each with its hooks' first argument: the state or the shard's name. */
const GROUPS = [
  ["sum", 0],
  ["kv_0", "kv_0"],
] as const;

type Sums = DataHook<number, "add", number, "get", number>;
type Counters = LeaderHook<number, unknown, "add" | "remove", number, "get", number>;

/** Records hook calls. `hook` suits both groups and keyspaces. */
function recorder(by = "", calls: unknown[][] = []) {
  const note =
    (event: string) =>
    (...args: unknown[]) =>
      void calls.push(by === "" ? [event, ...args] : [by, event, ...args]);
  const hook = {
    onElected: note("elected"),
    onFollowerAdded: note("added"),
    onFollowerRemoved: note("removed"),
    onRestoredFromFiles: note("restored"),
  } satisfies Sums & Counters;
  return { calls, hook, note };
}

/** Sorts and deduplicates calls, because a new leader may repeat one. */
function sorted(calls: readonly unknown[][]): string[] {
  return [...new Set(calls.map((call) => call.join(" ")))].sort();
}

describe.each([
  ["legacy", true],
  ["native", false],
])("lifecycle hooks of shards and %s groups", (_format, isLegacy) => {
  beforeEach(() => {
    setLegacyGroups(isLegacy);
  });
  afterEach(() => {
    setLegacyGroups(false);
  });

  it("onElected is called before any command hook", async () => {
    const node = await openNode();
    const { calls, hook, note } = recorder();
    const counters = await node.kv.registerKeyspace(
      "kv",
      counterModule,
      { ...hook, onCommandCommitted: note("committed") },
      POLICY,
    );
    await counters.command("k", "add");
    expect(calls).toEqual([
      ["elected", "kv_0"],
      ["committed", undefined, 0, "k", "add", 1, 1, 1],
    ]);
    calls.length = 0;
    const config = { module: sumModule, hook: { ...hook, onCommandCommitted: note("committed") } };
    await node.fleet.addConsensusGroup("sum", 1, config);
    await node.fleet.command("sum", "add");
    expect(calls).toEqual([
      ["elected", 0],
      ["committed", 0, "add", 1, 1],
    ]);
  });

  it("onRestoredFromFiles is called at the first election after a restart", async () => {
    const dataDir = scratchDirectory();
    const before = await openNode({ dataDir });
    const counters = await before.kv.openKeyspace("kv", counterModule, null, POLICY);
    await counters.command("k", "add");
    await before.fleet.addConsensusGroup("sum", 1, { module: sumModule });
    await before.fleet.command("sum", "add");
    await before.close();

    const { calls, hook } = recorder();
    const after = newNode({ dataDir });
    await after.fleet.bindGroupModule("sum", sumModule, hook);
    await after.fleet.activate("zone");
    expect(await after.fleet.query("sum", "get")).toBe(1);
    expect(calls.splice(0)).toEqual([
      ["restored", 1],
      ["elected", 1],
    ]);
    await after.kv.init();
    const reopened = await after.kv.openKeyspace("kv", counterModule, hook, POLICY);
    expect(await reopened.query("k", "get")).toBe(1);
    expect(calls.splice(0)).toEqual([
      ["restored", "kv_0"],
      ["elected", "kv_0"],
    ]);
    // A new keyspace is not restored from disk.
    await after.kv.openKeyspace("new", counterModule, hook, POLICY);
    expect(calls).toEqual([["elected", "new_0"]]);
  });

  it("onElected is called for a hook bound later, and only once per hook", async () => {
    const node = await openNode();
    const [first, second] = [recorder(), recorder()];
    await node.kv.registerKeyspace("kv", counterModule, first.hook, POLICY);
    await node.kv.bindKeyspace("kv", { ...counterModule }, first.hook);
    await node.kv.bindKeyspace("kv", counterModule, second.hook);
    expect(first.calls.splice(0)).toEqual([["elected", "kv_0"]]);
    expect(second.calls.splice(0)).toEqual([["elected", "kv_0"]]);
    await node.fleet.addConsensusGroup("sum", 1, { module: sumModule, hook: first.hook });
    await node.fleet.bindGroupModule("sum", { ...sumModule }, first.hook);
    await node.fleet.bindGroupModule("sum", sumModule, second.hook);
    expect(first.calls).toEqual([["elected", 0]]);
    expect(second.calls).toEqual([["elected", 0]]);
  });

  it("exceptions and rejections become warnings and do not affect commands", async () => {
    const node = await openNode();
    const warnings: RaftKVError[] = [];
    node.kv.events.on("warning", (warning) => warnings.push(warning));
    const hook = {
      onElected(this: unknown, about: unknown) {
        throw new Error(`${this === hook} ${about}`);
      },
    };
    const late = { onElected: async () => Promise.reject(new Error("late")) };
    const counters = await node.kv.registerKeyspace("kv", counterModule, hook, POLICY);
    expect(await counters.command("k", "add")).toBe(1);
    await node.fleet.addConsensusGroup("sum", 1, { module: sumModule, hook });
    expect(await node.fleet.command("sum", "add")).toBe(1);
    await node.fleet.bindGroupModule("sum", sumModule, late);
    await eventually("the last warning", () => warnings.length === 3);
    const [ofShard, ofGroup, last] = warnings as [RaftKVError, RaftKVError, RaftKVError];
    expect(ofShard.message).toContain("leader hook of keyspace kv failed: true kv_0");
    expect(ofShard.keyspace).toBe("kv");
    expect(ofGroup.message).toContain("hook of consensus group sum failed: true 0");
    expect(ofGroup.group).toBe("sum");
    expect(last.message).toContain("late");
  });

  it("onElected is called for both halves of a split", async () => {
    const { calls, hook } = recorder();
    const node = await openNode(QUICK);
    const counters = await node.kv.registerKeyspace("kv", counterModule, hook, {
      maxShards: 2,
      maxKeysPerShard: 10,
    });
    await Promise.all(Array.from({ length: 20 }, (_, at) => counters.command(at, "add")));
    await waitForShards(node, "kv", 2);
    const names = await shardNames(node, "kv");
    expect(sorted(calls)).toEqual(names.map((name) => `elected ${name}`).sort());
  });

  it(
    "the leader's hook is notified of initial, added and removed followers",
    async () => {
      const { nodes, addresses } = await startCluster(3);
      const calls: unknown[][] = [];
      const names = new Map<RaftKVNode, string>();
      const bind = async (node: RaftKVNode) => {
        const name = await node.fleet.nodeName();
        const { hook } = recorder(name, calls);
        await node.kv.init();
        await node.kv.openKeyspace("kv", counterModule, hook, POLICY);
        await node.fleet.bindGroupModule("sum", sumModule, hook);
        names.set(node, name);
      };
      const heard = (...call: unknown[]) =>
        eventually(`the hook call ${call.join(" ")}`, () =>
          calls.some((other) => other.join(" ") === call.join(" ")),
        );
      await Promise.all(nodes.map(bind));
      const [first] = nodes as [RaftKVNode];
      await first.fleet.addConsensusGroup("sum", 3, { module: sumModule });
      await waitForPlacement(nodes);
      const leaders: unknown[] = [];
      for (const [group, about] of GROUPS) {
        const leader = await first.fleet.whereisLeader(group);
        leaders.push(leader);
        await heard(leader, "elected", about);
        // The keyspace may have started on a node that had not bound its hook yet.
        const followers = [...names.values()].filter((name) => name !== leader);
        for (const follower of group === "sum" ? followers : []) {
          const isNotified = () =>
            calls.some(([, ...call]) => call.join(" ") === `added ${about} ${follower}`);
          await eventually(`the hook call for ${follower}`, isNotified);
        }
      }
      expect(calls.filter(([, event]) => event === "restored" || event === "removed")).toEqual([]);

      // A node that leads neither group leaves, and a new node replaces it.
      calls.length = 0;
      const leaving = nodes.find((node) => !leaders.includes(names.get(node))) as RaftKVNode;
      const added = newNode({ ...QUICK_CLUSTER, listen: "127.0.0.1:0", seeds: addresses });
      await added.fleet.activate("c");
      await bind(added);
      await waitForActiveNodes(nodes, 4);
      await leaving.fleet.deactivate();
      const staying = [...nodes.filter((node) => node !== leaving), added];
      await waitForPlacement(staying);
      for (const [, about] of GROUPS) {
        const isNotified = (event: string, node: RaftKVNode) =>
          calls.some(([, ...call]) => call.join(" ") === `${event} ${about} ${names.get(node)}`);
        // A new leader takes the current membership as its baseline, so a change that coincides
        // with a leadership transfer may go unreported.
        const excusedFrom = performance.now() + 5_000;
        const hasNewLeader = () =>
          calls.some(([, ...call]) => call.join(" ") === `elected ${about}`);
        await eventually("the membership hook calls", () => {
          const isExcused = performance.now() > excusedFrom && hasNewLeader();
          return isExcused || (isNotified("added", added) && isNotified("removed", leaving));
        });
      }

      // After a leadership transfer, the former leader stays a follower.
      calls.length = 0;
      for (const [group, about] of GROUPS) {
        const now = await added.fleet.whereisLeader(group);
        const next = staying.map((node) => names.get(node)).find((name) => name !== now);
        await added.fleet.admin.transferLeader(group, next as string);
        await heard(next, "elected", about);
      }
      expect(calls.filter(([, event]) => event !== "elected")).toEqual([]);
    },
    LIMIT_MS,
  );

  it(
    "a failover calls onElected, and only a full outage also calls onRestoredFromFiles",
    async () => {
      const calls: unknown[][] = [];
      const start = async (node: TestNode) => {
        const { hook } = recorder(`${node.index}`, calls);
        await node.fleet.bindGroupModule("sum", sumModule, hook);
        await node.kv.openKeyspace("kv", counterModule, hook, POLICY);
      };
      await using cluster = await createTestCluster({ start });
      const [first] = cluster.nodes as readonly [TestNode];
      await first.fleet.addConsensusGroup("sum", 3, { module: sumModule });
      await cluster.settled();
      const leads = async (group: string, about: unknown) => {
        const { index } = await cluster.leaderOf(group);
        const heard = `${index} elected ${about}`;
        await eventually(heard, () => calls.some((call) => call.join(" ") === heard));
      };
      const bothLead = () => Promise.all([leads("sum", 0), leads("kv_0", "kv_0")]);
      await bothLead();
      // Includes restarted nodes, which could otherwise be elected without having seen a leader.
      const allKnowWhoLeads = () =>
        cluster.nodes.every((node) =>
          ["sum", "kv_0"].every((group) => replicaOf(node, group).leader !== 0),
        );

      for (const group of ["sum", "kv_0"]) {
        await eventually("all nodes to know the leaders", allKnowWhoLeads);
        const leader = await cluster.leaderOf(group);
        calls.length = 0;
        await cluster.kill(leader);
        await leads(group, group === "sum" ? 0 : group);
        await cluster.restart(leader);
        await cluster.settled();
        // A node that is elected as it restarts has seen no previous leader.
        const others = calls.filter(([by]) => by !== `${leader.index}`);
        expect(others.filter(([, event]) => event === "restored")).toEqual([]);
      }

      // A leader deposed before it starts serving calls no hook, so repeat the outage.
      const missing = new Set<unknown>([0, "kv_0"]);
      for (let outage = 0; missing.size > 0 && outage < OUTAGES_MAX; outage++) {
        calls.length = 0;
        await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
        await Promise.all(cluster.nodes.map((node) => cluster.restart(node)));
        await cluster.settled();
        await bothLead();
        for (const [at, [by, event, about]] of calls.entries()) {
          if (event !== "restored") continue;
          expect(calls[at + 1]).toEqual([by, "elected", about]);
          missing.delete(about);
        }
      }
      expect([...missing]).toEqual([]);
    },
    LIMIT_MS,
  );
});
