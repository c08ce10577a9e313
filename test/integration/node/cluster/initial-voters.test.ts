/**
 * A group has all available voters before its first command, in whatever order nodes start and bind
 * code. It never passes through a two-voter configuration, which tolerates no failure.
 */

import { expect, it, onTestFinished, vi } from "vitest";
import type { NodeOptions, RaftKVNode } from "../../../../ts/index.ts";
import { ClusterController } from "../../../../ts/node/core/cluster-controller.ts";
import { freeAddresses, QUICK_CLUSTER } from "../support/cluster.ts";
import { counterModule } from "../support/modules.ts";
import { newNode } from "../support/nodes.ts";
import { fleetOf, sumModule, votersOf, waitForPlacement } from "../support/placement.ts";

const POLICY = { maxShards: 4 };
const STALL_MS = 1_200;

/** A node that records the number of voters after each membership change it logs. */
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

  /** Runs the usual startup sequence of an application. */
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

it("groups have three voters from their first command when the nodes start together and stall", async () => {
  const all = await members(3);
  // The process stands still as soon as the founder has registered, before any node can join.
  const { start } = ClusterController.prototype;
  const stall = vi.spyOn(ClusterController.prototype, "start");
  onTestFinished(() => stall.mockRestore());
  stall.mockImplementationOnce(function (this: ClusterController) {
    start.call(this);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, STALL_MS);
  });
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
  // Only the fleet group starts with a single voter, the cluster's founder.
  expect(all.flatMap(({ voters }) => voters)).toEqual([3]);
});

it("single-voter groups gain two voters in one membership change", async () => {
  const [address, ...free] = (await freeAddresses(3)) as [string, string, string];
  const first = new Member({ listen: address });
  await first.open("zone");
  expect(await first.node.kv.command("counts", "key", "add")).toBe(1);
  const joining = free.map((listen) => new Member({ listen, seeds: [address] }));
  await Promise.all(joining.map((member) => member.open("zone")));
  const all = [first, ...joining];
  await waitForPlacement(all.map(({ node }) => node));
  expect(all.flatMap(({ voters }) => voters)).toEqual([3, 3, 3]);
});
