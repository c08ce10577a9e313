/** Nodes on high-latency links. */
import { cpSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, it } from "vitest";
import type { StatusView } from "../../../ts/index.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { ThrottlingProxy } from "../node/support/throttling-proxy.ts";
import { eventually } from "../node/support/waiting.ts";
import {
  beginCounting,
  checkCounts,
  type LoadReport,
  leaderOf,
  ProcessNode,
  type ProcessOptions,
  waitForProgress,
  waitForReplication,
} from "./support/cluster.ts";

const ONE_SHARD = { maxShards: 1 };
const LOAD = { keyspace: "counts", clients: 4, keys: 20, pause: 5 };
const SECRET = "k3jq8vn2x7c5m1z9b4t6y0w8e2r5u7i3o1p9";
const REGIONS = { heartbeatInterval: 500, electionTimeout: 3_000, secret: SECRET };
/** `slowDown` needs this, because the proxies recognize a node by its handshake. */
const PLAINTEXT = { insecure: true };

async function clusterWithProxies(count: number, options: ProcessOptions = {}) {
  const addresses = await freeAddresses(count);
  const proxies = await Promise.all(addresses.map(ThrottlingProxy.start));
  const seeds = proxies.map((proxy) => proxy.address);
  const nodes = addresses.map(
    (address, at) => new ProcessNode(address, address, { ...options, seeds, advertise: seeds[at] }),
  );
  const slowDown = (node: ProcessNode) => {
    const address = seeds[nodes.indexOf(node)];
    for (const proxy of proxies) proxy.delay(600, proxy.address === address ? "" : address);
  };
  return {
    ways: proxies,
    seeds,
    slowDown,
    nodes: nodes as [ProcessNode, ProcessNode, ...ProcessNode[]],
  };
}

async function slowNetworks(node: ProcessNode): Promise<string[]> {
  const { problems } = await node.call<StatusView>("status");
  return problems.filter((it) => it.includes("the network is slow"));
}

it("a leader with a slow network reports it, transfers leadership and does not regain it", async () => {
  const { nodes, slowDown } = await clusterWithProxies(3, PLAINTEXT);
  await beginCounting(nodes, ONE_SHARD);
  const far = await leaderOf(nodes, "counts_0");
  const others = nodes.filter((node) => node !== far);
  await far.call("load", LOAD);
  slowDown(far);
  const newLeader = await leaderOf(others, "counts_0");
  expect(await slowNetworks(newLeader)).toEqual([expect.stringContaining(far.name)]);
  expect(await far.call("fleet.metrics")).toMatch(/^raftkv_network_slow 1/m);
  await waitForProgress(far, 40);
  expect((await newLeader.call<string[]>("logged")).join()).not.toMatch(/majority too slowly/);
  const handedOver = (await far.call<string[]>("logged")).filter((it) =>
    /slowly.*counts_0/.test(it),
  );
  expect(handedOver).toHaveLength(1);
  const report = await far.call<LoadReport>("stopLoad");
  expect(checkCounts(await far.call("counts", "counts", LOAD.keys), report)).toEqual([]);
});

it("a node can leave when its preferred transferee has a slow network", async () => {
  const { nodes, slowDown } = await clusterWithProxies(4, PLAINTEXT);
  await Promise.all(nodes.map((node) => node.activate()));
  await Promise.all(
    nodes.map((node) => node.call("open", "counts", { minShards: 8, maxShards: 8 })),
  );
  await waitForReplication(nodes, 3);
  const far = await leaderOf(nodes, "counts_0");
  const others = nodes.filter((node) => node !== far);
  slowDown(far);
  const newLeader = await leaderOf(others, "counts_0");
  await newLeader.call("fleet.deactivate");
  const left = others.filter((node) => node !== newLeader);
  expect(left).toContain(await leaderOf(left, "counts_0"));
});

it("leaders stay in place when all links are slow", async () => {
  const { ways: proxies, nodes } = await clusterWithProxies(3);
  await beginCounting(nodes, ONE_SHARD);
  await nodes[0].call("load", LOAD);
  for (const proxy of proxies) proxy.delay(300);
  await eventually("three problems", async () => (await slowNetworks(nodes[0])).length === 3);
  const transfers = async () => {
    const lines = await Promise.all(nodes.map((node) => node.call<string[]>("logged")));
    return lines.flat().filter((it) => it.includes("majority too slowly"));
  };
  // One may have noticed before the others.
  const before = await transfers();
  await sleep(5_000);
  expect(await transfers()).toEqual(before);
});

it("nodes in several regions form a cluster and reject a cloned node", async () => {
  const { ways: proxies, seeds, nodes } = await clusterWithProxies(2, REGIONS);
  for (const proxy of proxies) proxy.delay(400);
  await Promise.all(nodes.map((node) => node.activate()));
  const [address] = (await freeAddresses(1)) as [string];
  const copy = new ProcessNode(address, nodes[1].zone, { ...REGIONS, seeds: [seeds[0]] });
  nodes[1].signal("SIGSTOP");
  cpSync(nodes[1].directory, copy.directory, { recursive: true });
  nodes[1].signal("SIGCONT");
  await expect(copy.activate()).rejects.toMatchObject({ code: "CLUSTER_MISMATCH" });
  await nodes[1].call("open", "counts", ONE_SHARD);
});
