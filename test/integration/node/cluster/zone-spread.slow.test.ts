/** The replicas of new groups are spread over nodes and zones. */
import { expect, it } from "vitest";
import { freeAddresses, QUICK_CLUSTER } from "../support/cluster.ts";
import { newNode } from "../support/nodes.ts";
import { addGroups, waitForPlacement, zoneSpread } from "../support/placement.ts";

const NAMES = ["one", "two", "three", "four", "five"];

for (const [count, zones] of [
  [1, 1],
  [2, 2],
  [3, 1],
  [3, 3],
  [6, 2],
  [6, 3],
] as const) {
  it(`replicas are spread over ${count} nodes in ${zones} zones`, async () => {
    const seeds = await freeAddresses(count);
    const nodes = seeds.map((listen) => newNode({ ...QUICK_CLUSTER, listen, seeds }));
    await Promise.all(nodes.map((node, at) => node.fleet.activate(`zone ${at % zones}`)));
    await addGroups(nodes, NAMES);
    await waitForPlacement(nodes);
    const expected = { members: Math.min(3, count), zones: Math.min(3, count, zones) };
    for (const node of nodes) {
      expect(zoneSpread(node)).toEqual(NAMES.map((name) => ({ name, ...expected })));
    }
    for (const [at, node] of nodes.entries()) {
      for (const name of NAMES) expect(await node.fleet.command(name, "add")).toBe(at + 1);
    }
  });
}
