/** The locks of a killed coordinator are released, on real processes with default timeouts. */
import { expect, test } from "vitest";
import { freeAddresses } from "../node/support/cluster.ts";
import { ProcessNode, waitForReplication } from "./support/cluster.ts";
import { type Running, start } from "./support/programs.ts";

/** The documented bound. */
const RELEASE_MS_MAX = 3_000;
/** The keyspace that is created last holds the home key. */
const KEYSPACES = ["participant", "home"];

class CoordinatorNode extends ProcessNode {
  protected override launch(options: string): Running {
    return start("coordinator-node.mjs", [options]);
  }
}

async function startNodes(): Promise<[ProcessNode, ProcessNode, ProcessNode, ProcessNode]> {
  const addresses = await freeAddresses(4);
  const options = { seeds: addresses.slice(0, 3), nodeProbationPeriod: 0 };
  const nodes = addresses.map((address, at) => new CoordinatorNode(address, `zone-${at}`, options));
  const members = nodes.slice(0, 3);
  await Promise.all(members.map((node) => node.activate()));
  for (const name of KEYSPACES) for (const node of members) await node.call("open", name);
  await waitForReplication(members, 3);
  return nodes as never;
}

test.each([
  ["a client", false],
  ["the member that leads the home shard", true],
])(
  "locks are released when the coordinator is %s and dies after a prepare",
  async (_, isMember) => {
    const [survivor, homeLeader, , client] = await startNodes();
    await survivor.call("lead", "participant_0", survivor.name);
    await survivor.call("lead", "home_0", homeLeader.name);
    const coordinator = isMember ? homeLeader : client;
    if (!isMember) {
      client.start();
      await client.call("connect");
    }
    expect(await coordinator.call("transact", KEYSPACES)).toEqual([1, 1]);

    await expect(coordinator.call("transact", KEYSPACES, "participant")).rejects.toThrow();
    const diedAt = performance.now();
    const count = await survivor.call("kv.command", "participant", "key", {}, { timeout: 30_000 });
    const releasedMs = Math.round(performance.now() - diedAt);
    console.log(`the lock was released ${releasedMs} ms after its coordinator died`);

    expect(count).toBe(2);
    expect(await survivor.call("transact", KEYSPACES)).toEqual([3, 2]);
    const metrics = await survivor.call<string>("fleet.metrics");
    expect(metrics).toMatch(/transaction_recoveries_total\S* [1-9]/);
    expect(releasedMs).toBeLessThan(RELEASE_MS_MAX);
  },
);
