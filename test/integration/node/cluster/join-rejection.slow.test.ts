/** Nodes that do not belong to a cluster are rejected with an actionable reason. */
import { cpSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, it } from "vitest";
import type { RaftKVNode } from "../../../../ts/index.ts";
import {
  freeAddresses,
  QUICK_CLUSTER,
  startCluster,
  waitForActiveNodes,
} from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { mapModule } from "../support/modules.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const CERTIFICATES = fileURLToPath(new URL("../support/certificates", import.meta.url));
const policy = { maxShards: 4, maxKeysPerShard: 1_000_000 };

function tlsOf(owner: "cluster" | "stranger", trusted: "cluster" | "stranger" = owner) {
  const file = (name: string) => join(CERTIFICATES, name);
  return {
    ca: file(`${trusted}-ca.pem`),
    cert: file(`${owner}-node.pem`),
    key: file(`${owner}-node.key`),
  };
}

/** Activates a node that cannot join and returns its first log message that matches `text`. */
async function waitForJoinLog(
  options: Parameters<typeof newNode>[0],
  text: RegExp,
): Promise<string> {
  const messages: string[] = [];
  const take = (message: string) => messages.push(message);
  const node: RaftKVNode = newNode({
    ...options,
    logger: { debug: take, info: take, warn: take, error: take },
  });
  const joining = node.fleet.activate("zone");
  joining.catch(() => undefined);
  const found = await eventually(`a message like ${text}`, () =>
    messages.find((m) => text.test(m)),
  );
  void node.close();
  return found;
}

it("only nodes with a certificate from the cluster's CA can join", async () => {
  const { nodes, addresses } = await startCluster(2, { tls: tlsOf("cluster") });
  await waitForActiveNodes(nodes, 2);
  for (const node of nodes) {
    await node.kv.init();
    await node.kv.openKeyspace("kv", mapModule, null, policy);
  }
  await nodes[0]?.kv.command("kv", "key", { set: "value" });
  expect(await nodes[1]?.kv.query("kv", "key", "get")).toBe("value");
  const [plain, stranger, forger] = await freeAddresses(3);
  const seeds = [addresses[0] as string];
  const waiting = /waiting for the seeds/;
  await waitForJoinLog({ ...QUICK_CLUSTER, listen: plain, seeds }, waiting);
  const tls = tlsOf("stranger");
  await waitForJoinLog({ ...QUICK_CLUSTER, listen: stranger, seeds, tls }, waiting);
  // Trusts the cluster, but shows a certificate that the cluster does not trust.
  const forged = tlsOf("stranger", "cluster");
  await waitForJoinLog({ ...QUICK_CLUSTER, listen: forger, seeds, tls: forged }, waiting);
  await waitForActiveNodes(nodes, 2);
});

it("a data directory of one cluster does not join another", async () => {
  const [own] = await freeAddresses(1);
  const dataDir = scratchDirectory();
  const before = newNode({ ...QUICK_CLUSTER, dataDir, listen: own, seeds: [own as string] });
  await before.fleet.activate("zone");
  await before.kv.init();
  await before.close();
  const { nodes, addresses } = await startCluster(1);
  // The node restarts as its own cluster despite the other cluster's seeds.
  const after = newNode({ ...QUICK_CLUSTER, dataDir, listen: own, seeds: addresses });
  await after.fleet.activate("zone");
  expect(await after.fleet.activeNodes()).toEqual({ zone: [await after.fleet.nodeName()] });
  await waitForActiveNodes(nodes, 1);
});

it("a node that waits for its seeds can be closed", async () => {
  const [own, nobody] = await freeAddresses(2);
  const node = newNode({ ...QUICK_CLUSTER, listen: own, seeds: [nobody as string] });
  const joining = expectCode(() => node.fleet.activate("zone"), "CLOSED");
  await node.close();
  await joining;
  const again = expectCode(() => node.fleet.activate("zone"), "CLOSED");
  await new Promise((resolve) => setTimeout(resolve, 300));
  await node.close();
  await again;
});

it("a copied data directory is refused while its original runs", async () => {
  const directories = [scratchDirectory(), scratchDirectory(), scratchDirectory()];
  const addresses = await freeAddresses(4);
  const seeds = addresses.slice(0, 3);
  const start = (at: number, dataDir: string) =>
    newNode({ ...QUICK_CLUSTER, dataDir, listen: addresses[at], seeds });
  const nodes = directories.map((dataDir, at) => start(at, dataDir));
  await Promise.all(nodes.map((node) => node.fleet.activate("zone")));
  await waitForActiveNodes(nodes, 3);
  const copy = scratchDirectory();
  await nodes[2]?.close();
  cpSync(directories[2] as string, copy, { recursive: true });
  const original = start(2, directories[2] as string);
  await original.fleet.activate("zone");
  await waitForActiveNodes([original], 3);
  const imposter = start(3, copy);
  await expectCode(() => imposter.fleet.activate("zone"), "CLUSTER_MISMATCH");
  await original.kv.init();
  await original.kv.openKeyspace("kv", mapModule, null, policy);
  expect(await original.kv.command("kv", "key", { set: 1 })).toBe("ok");
});

it("opening a copied data directory does not divert peers from the original node", async () => {
  const directories = [scratchDirectory(), scratchDirectory(), scratchDirectory()];
  const seeds = await freeAddresses(3);
  const nodes = directories.map((dataDir, at) =>
    newNode({ ...QUICK_CLUSTER, dataDir, listen: seeds[at], seeds }),
  );
  await Promise.all(nodes.map((node) => node.fleet.activate("zone")));
  await waitForActiveNodes(nodes, 3);
  const [first, , original] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  // Without seeds, only the members of its groups can reject the copy.
  for (const seedsOfCopy of [seeds, []]) {
    const dataDir = scratchDirectory();
    cpSync(directories[2] as string, dataDir, { recursive: true });
    const [listen] = await freeAddresses(1);
    const copy = newNode({ ...QUICK_CLUSTER, dataDir, listen, seeds: seedsOfCopy });
    await expectCode(() => copy.fleet.activate("zone"), "CLUSTER_MISMATCH");
  }
  await first.close();
  // Every majority now needs the original node.
  await original.kv.init();
  await original.kv.openKeyspace("kv", mapModule, null, policy);
  expect(await original.kv.command("kv", "key", { set: 1 })).toBe("ok");
});

it("a copy of a running node is rejected, but the node itself can change its address", async () => {
  const [first, second] = (await freeAddresses(2)) as [string, string];
  const dataDir = scratchDirectory();
  const original = newNode({ ...QUICK_CLUSTER, dataDir, listen: first, seeds: [first] });
  await original.fleet.activate("zone");
  await original.kv.init();
  await original.kv.openKeyspace("kv", mapModule, null, policy);
  const copy = scratchDirectory();
  cpSync(dataDir, copy, { recursive: true });
  expect(await original.kv.command("kv", "key", { set: 1 })).toBe("ok");
  const options = { ...QUICK_CLUSTER, listen: second, seeds: [first] };
  const imposter = newNode({ ...options, dataDir: copy });
  await expectCode(() => imposter.fleet.activate("zone"), "CLUSTER_MISMATCH");
  expect(await original.kv.query("kv", "key", "get")).toBe(1);
  await original.close();
  const moved = newNode({ ...options, dataDir });
  await moved.fleet.activate("zone");
  await moved.kv.init();
  await moved.kv.openKeyspace("kv", mapModule, null, policy);
  expect(await moved.kv.query("kv", "key", "get")).toBe(1);
});

it("a node keeps waiting for its majority after a node of another cluster contacts it", async () => {
  const seeds = await freeAddresses(2);
  const nodes = seeds.map((listen) =>
    newNode({ ...QUICK_CLUSTER, listen, seeds, dataDir: scratchDirectory() }),
  );
  await Promise.all(nodes.map(({ fleet }) => fleet.activate("zone")));
  await waitForPlacement(nodes);
  await Promise.all(nodes.map((node) => node.close()));
  let [isCalled, tries] = [false, 0];
  const take = (line: string) => isCalled && line.includes("no leader yet") && tries++;
  const logger = { debug: take, info: take, warn: take, error: take };
  const waiting = nodes[0]?.fleet.activate("zone", { logger });
  const stranger = newNode({ listen: "127.0.0.1:0", seeds, clusterName: "other" });
  await expectCode(() => stranger.fleet.activate("zone"), "CLUSTER_MISMATCH");
  isCalled = true;
  await Promise.race([waiting, eventually("two more tries", () => tries >= 2, 60_000)]);
  await Promise.all([waiting, nodes[1]?.fleet.activate("zone")]);
}, 90_000);
