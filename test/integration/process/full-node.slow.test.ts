/** A node with a full disk counts as unreachable, so no handoff waits for it. */
import { expect, it } from "vitest";
import { placeGroup } from "../../../ts/cluster/placement/placement.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { eventually } from "../node/support/waiting.ts";
import { fleetOf, type GroupInfo, ProcessNode, waitForReplication } from "./support/cluster.ts";
import { programPath, type Running, startCommand } from "./support/programs.ts";

/** `ulimit -f` counts blocks of 512 bytes: no file may grow beyond this many. */
const FILE_BLOCKS_MAX = 12_000;
const KEYSPACES_MIN = 4;

/** A node with a file size limit. */
class SmallNode extends ProcessNode {
  protected override launch(options: string): Running {
    const limited = `ulimit -f ${FILE_BLOCKS_MAX} && exec "$0" "$@"`;
    const command = ["-c", limited, process.execPath, programPath("cluster-node.mjs"), options];
    return startCommand("sh", command);
  }
}

/** Whether balancing will give the node a voter of the group. */
async function isPlacedOn(node: ProcessNode, name: string): Promise<boolean> {
  const { groups, nodes } = await fleetOf(node);
  const { id, replicas } = groups.get(name)!;
  return placeGroup(id, replicas, [...nodes.values()]).includes(await node.call("nodeId"));
}

it.skipIf(process.platform !== "linux")(
  "a node can leave while another node's disk is full",
  async () => {
    const seeds = await freeAddresses(4);
    const [a, b, c, d] = seeds.map((address, at) => {
      const Kind = at === 3 ? SmallNode : ProcessNode;
      return new Kind(address, `zone ${at}`, { seeds });
    }) as [ProcessNode, ProcessNode, ProcessNode, SmallNode];
    const nodes = [a, b, c, d];
    await Promise.all(nodes.map((node) => node.activate()));
    // Placement depends on the random node IDs, and leaves a node out of every fourth shard.
    const keyspaces: string[] = [];
    let filled: string | undefined;
    while (filled === undefined || keyspaces.length < KEYSPACES_MIN) {
      const name = `keyspace-${keyspaces.length}`;
      keyspaces.push(name);
      for (const node of nodes) await node.call("open", name, { maxShards: 1 });
      if (await isPlacedOn(d, `${name}_0`)) filled ??= name;
    }
    await eventually("a shard at the node that is to be full", async () => {
      const held = await d.call<GroupInfo[]>("groups");
      return held.some((group) => group.name === `${filled}_0` && group.role !== undefined);
    });
    await waitForReplication(nodes, 4);
    await b.call("load", { keyspace: filled, clients: 16, keys: 40, ballast: 20_000 });
    await eventually("away for the others", async () => {
      const away = await a.call<Record<string, string>>("fleet.unreachableNodes");
      return d.name in away;
    });
    await b.call("stopLoad");
    await a.call("fleet.deactivate");
    const active = await b.call<Record<string, string[]>>("fleet.activeNodes");
    expect(Object.values(active).flat()).not.toContain(a.name);
    for (const name of keyspaces) {
      await b.call("kv.command", name, "after", { ballast: "" }, { retry: 20 });
    }
  },
);
