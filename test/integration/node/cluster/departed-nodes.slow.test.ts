/** Nodes that have left the cluster are not dialled, tracked or warned about. */
import { createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, it, onTestFinished } from "vitest";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { freeAddresses, QUICK_CLUSTER, startCluster } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { newNode } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

async function open({ kv }: RaftKVNode) {
  await kv.init();
  return kv.openKeyspace("counts", counterModule, null, { minShards: 4, maxShards: 4 });
}

/** Starts a cluster whose founder then leaves, sends one more command as a client, and closes. */
async function withoutFounder() {
  const { nodes, addresses } = await startCluster(3, { nodePurgeFailureTimeWindow: 3_000 });
  await Promise.all(nodes.map(open));
  await waitForPlacement(nodes);
  const at = addresses.indexOf(addresses.toSorted()[0]!);
  const [founder, address] = [nodes.splice(at, 1)[0]!, addresses.splice(at, 1)[0]!];
  const { nodeId } = coreOf(founder);
  await founder.fleet.deactivate();
  await founder.kv.command("counts", "key", "add");
  await founder.close();
  await waitForPlacement(nodes);
  return { nodes, seeds: addresses, nodeId, address };
}

it("a departed node and its client are forgotten even if the address is added again", async () => {
  const { nodes, nodeId, address } = await withoutFounder();
  let dials = 0;
  const server = createServer((socket) => {
    dials++;
    socket.destroy();
  }).listen(Number(address.split(":")[1]), "127.0.0.1");
  onTestFinished(() => void server.close());
  coreOf(nodes[0]!).engine.setNodeAddress(nodeId, address);
  await eventually("a dial", () => dials > 0);
  await eventually("the last dial", async () => {
    const before = dials;
    await sleep(1_500);
    return dials === before;
  });
  await eventually("the node and its client to be forgotten", () =>
    nodes.every((node) => coreOf(node).engine.silentNodes().length === 0),
  );
});

it("a new node does not warn about a departed node found in old log entries", async () => {
  const { nodes, seeds, address } = await withoutFounder();
  const warnings: string[] = [];
  const [pass, warn] = [() => undefined, (line: string) => void warnings.push(line)];
  const logger = { debug: pass, info: pass, warn, error: warn };
  const [listen] = await freeAddresses(1);
  const added = newNode({ ...QUICK_CLUSTER, listen, seeds, logger });
  await added.fleet.activate("a");
  await open(added);
  await waitForPlacement([...nodes, added]);
  expect(warnings.filter((line) => line.includes(address))).toEqual([]);
});
