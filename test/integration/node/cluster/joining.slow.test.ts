/** Cluster formation, and calls through any node. */
import { expect, it } from "vitest";
import {
  freeAddresses,
  QUICK_CLUSTER,
  startCluster,
  waitForActiveNodes,
} from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { counterModule, mapModule } from "../support/modules.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const policy = { maxShards: 4, maxKeysPerShard: 1_000_000 };

it("three nodes that start concurrently form one cluster", async () => {
  const { nodes } = await startCluster(3);
  await waitForActiveNodes(nodes, 3);
  const names = await Promise.all(nodes.map((node) => node.fleet.nodeName()));
  const zones = await nodes[1]?.fleet.activeNodes();
  expect(Object.keys(zones ?? {}).sort()).toEqual(["a", "b", "c"]);
  expect(
    Object.values(zones ?? {})
      .flat()
      .sort(),
  ).toEqual([...names].sort());
});

it("all nodes see the same values in a keyspace", async () => {
  const { nodes } = await startCluster(3);
  const keyspaces = await Promise.all(
    nodes.map(async (node) => {
      await node.kv.init();
      return node.kv.openKeyspace("counts", counterModule, null, policy);
    }),
  );
  const rounds = 20;
  for (let round = 1; round <= rounds; round++) {
    for (const [at, keyspace] of keyspaces.entries()) {
      expect(await keyspace.command("key", "add")).toBe((round - 1) * 3 + at + 1);
      for (const other of keyspaces) {
        expect(await other.query("key", "get")).toBe((round - 1) * 3 + at + 1);
      }
    }
  }
});

it("a node that joins later holds replicas and forwards calls until it binds the code", async () => {
  const { nodes, addresses } = await startCluster(2);
  const [first] = nodes;
  const open = async ({ kv }: (typeof nodes)[number]) => {
    await kv.init();
    await kv.openKeyspace("kv", mapModule, null, policy);
  };
  await Promise.all(nodes.map(open));
  await first?.kv.command("kv", "key", { set: "value" });
  const [listen] = await freeAddresses(1);
  const third = newNode({ ...QUICK_CLUSTER, listen, seeds: addresses });
  await third.fleet.activate("c");
  await third.kv.init();
  expect(await third.kv.query("kv", "key", "get")).toBe("value");
  expect(await third.kv.command("kv", "key", { set: "other" })).toBe("ok");
  const all = await Promise.all([...nodes, third].map((node) => node.fleet.nodeName()));
  const shard = await eventually("a member on the third node", async () => {
    const [found] = await third.kv.shards("kv");
    return found?.members.length === 3 && found;
  });
  expect([...shard.members].sort()).toEqual([...all].sort());
  expect(all.slice(0, 2)).toContain(shard.leader);
  expect(shard.leader).toBe((await first?.kv.shards("kv"))?.[0]?.leader);
  await third.kv.bindKeyspace("kv", mapModule);
  expect(await third.kv.query("kv", "key", "get")).toBe("other");
});

it("a cluster keeps its node names and data across a full restart at new addresses", async () => {
  const directories = [scratchDirectory(), scratchDirectory(), scratchDirectory()];
  const start = async () => {
    const addresses = await freeAddresses(3);
    const nodes = directories.map((dataDir, at) =>
      newNode({ ...QUICK_CLUSTER, dataDir, listen: addresses[at], seeds: addresses }),
    );
    await Promise.all(nodes.map((node) => node.fleet.activate("zone")));
    for (const node of nodes) {
      await node.kv.init();
      await node.kv.openKeyspace("kv", mapModule, null, policy);
    }
    return nodes;
  };
  const before = await start();
  const names = await Promise.all(before.map((node) => node.fleet.nodeName()));
  for (let key = 0; key < 100; key++) await before[key % 3]?.kv.command("kv", key, { set: key });
  await Promise.all(before.map((node) => node.close()));
  const after = await start();
  expect(await Promise.all(after.map((node) => node.fleet.nodeName()))).toEqual(names);
  await waitForActiveNodes(after, 3);
  for (let key = 0; key < 100; key++) {
    expect(await after[(key + 1) % 3]?.kv.query("kv", key, "get")).toBe(key);
  }
});

it("after a full restart, the founder rejoins its cluster with an empty data directory", async () => {
  const addresses = await freeAddresses(3);
  // The node with the lowest address founds new clusters.
  const first = addresses.indexOf([...addresses].sort()[0] as string);
  const directories = addresses.map(() => scratchDirectory());
  const start = async () => {
    const nodes = directories.map((dataDir, at) =>
      newNode({ ...QUICK_CLUSTER, dataDir, listen: addresses[at], seeds: addresses }),
    );
    await Promise.all(nodes.map((node) => node.fleet.activate("zone")));
    await Promise.all(nodes.map((node) => node.kv.init()));
    await Promise.all(nodes.map((node) => node.kv.openKeyspace("kv", mapModule, null, policy)));
    return nodes;
  };
  const before = await start();
  await waitForPlacement(before);
  await before[0]?.kv.command("kv", "key", { set: "value" });
  await Promise.all(before.map((node) => node.close()));
  directories[first] = scratchDirectory();
  for (const node of await start()) expect(await node.kv.query("kv", "key", "get")).toBe("value");
});

it("a node with a different cluster name is rejected", async () => {
  const { addresses } = await startCluster(1);
  const [own, third] = await freeAddresses(2);
  const dataDir = scratchDirectory();
  const stranger = newNode({ ...QUICK_CLUSTER, dataDir, listen: own, seeds: [own as string] });
  await stranger.fleet.activate("zone");
  await stranger.close();
  const moved = newNode({ ...QUICK_CLUSTER, listen: third, seeds: addresses, clusterName: "x" });
  await expectCode(() => moved.fleet.activate("zone"), "CLUSTER_MISMATCH");
});
