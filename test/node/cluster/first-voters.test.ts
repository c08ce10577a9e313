/**
 * A group has the voters that it can have when it takes its first command, however its cluster and
 * its code come together; none passes through two, of which neither could be lost.
 */
import { expect, it } from "vitest";
import type { NodeOptions, RaftKVNode } from "../../../ts/index.ts";
import { freeAddresses, QUICK_CLUSTER } from "../support/cluster.ts";
import { counterModule } from "../support/modules.ts";
import { newNode } from "../support/nodes.ts";
import { fleetOf, inPlace, sumModule, votersOf } from "../support/placement.ts";

const POLICY = { maxShards: 4 };

/** A node, and how many voters its groups got whenever they were changed. */
class Member {
  readonly voters: number[] = [];
  readonly node: RaftKVNode;

  constructor(options: NodeOptions) {
    const info = (line: string) => {
      const changed = /changed the voters .* voters=(\S+)/.exec(line)?.[1];
      if (changed !== undefined) this.voters.push(changed.split(",").length);
    };
    const silent = () => undefined;
    const logger = { debug: silent, info, warn: silent, error: silent };
    this.node = newNode({ ...QUICK_CLUSTER, ...options, logger });
  }

  /** What each program of a service does at its start. */
  async open(zone: string): Promise<void> {
    await this.node.fleet.activate(zone);
    await this.node.kv.init();
    await this.node.kv.openKeyspace("counts", counterModule, null, POLICY);
  }
}

async function members(count: number): Promise<Member[]> {
  const seeds = await freeAddresses(count);
  return seeds.map((listen) => new Member({ listen, seeds }));
}

it("programs that start together have their first command on a majority of three", async () => {
  const all = await members(3);
  await Promise.all(all.map((member) => member.open("zone")));
  const { node } = all[0] as Member;
  expect(await node.kv.command("counts", "key", "add")).toBe(1);
  const binding = all.map((member) => member.node.fleet.bindGroupModule("sum", sumModule));
  await Promise.all([node.fleet.addConsensusGroup("sum", 3, { module: sumModule }), ...binding]);
  for (const key of ["b", "c", "d"]) await node.kv.command("counts", key, "add");
  await node.fleet.admin.split("counts_0");
  const groups = fleetOf(node).groups.values();
  expect(groups.length).toBe(5);
  for (const { id, name } of groups) expect(await votersOf(node, id), name).toBe(3);
  // Only the fleet's own group begins with one: that of the node that founds the cluster.
  expect(all.flatMap(({ voters }) => voters)).toEqual([3]);
});

it("groups that were alone get two more voters in one change", async () => {
  const [address, ...free] = (await freeAddresses(3)) as [string, string, string];
  const first = new Member({ listen: address });
  await first.open("zone");
  expect(await first.node.kv.command("counts", "key", "add")).toBe(1);
  const joining = free.map((listen) => new Member({ listen, seeds: [address] }));
  await Promise.all(joining.map((member) => member.open("zone")));
  const all = [first, ...joining];
  await inPlace(all.map(({ node }) => node));
  expect(all.flatMap(({ voters }) => voters)).toEqual([3, 3, 3]);
});
