/** A follower that fails while it holds a read lease delays writes once. */
import { expect, it } from "vitest";
import { metricOf } from "../node/support/metrics.ts";
import { eventually } from "../node/support/waiting.ts";
import { clusterOf, leaderOf, type ProcessNode, waitForReplication } from "./support/cluster.ts";

const ONE_SHARD = { maxShards: 1 };

async function metric(node: ProcessNode, name: string): Promise<number> {
  return metricOf(await node.call<string>("fleet.metrics"), name);
}

it.each(["SIGKILL", "SIGSTOP"] as const)(
  "only one write waits for a holder after %s",
  async (signal) => {
    const nodes = await clusterOf(3, { balancingInterval: 3_600_000 });
    await Promise.all(nodes.map((node) => node.activate()));
    for (const node of nodes) await node.call("open", "counts", ONE_SHARD, { localReads: true });
    await waitForReplication(nodes, 3);
    const leader = await leaderOf(nodes, "counts_0");
    const holder = nodes.find((node) => node !== leader)!;
    const add = () => leader.call<number>("kv.command", "counts", "key-0", { ballast: "" });
    let count = await add();

    // On a busy machine the lease can run out before the write arrives.
    await eventually("a write that waits for the holder", async () => {
      if (holder.isRunning) holder.signal("SIGCONT");
      else
        await holder
          .activate()
          .then(() => holder.call("open", "counts", ONE_SHARD, { localReads: true }));
      await eventually("a lease", async () => {
        await holder.call("counts", "counts", 200);
        return (await metric(holder, "read_leases_held")) === 1;
      });
      const before = await metric(leader, "read_lease_waits_total");
      if (signal === "SIGKILL") await holder.kill();
      else holder.signal(signal);
      count = await add();
      return (await metric(leader, "read_lease_waits_total")) > before;
    });

    expect(await metric(leader, "read_leases_granted")).toBe(0);
    const waits = await metric(leader, "read_lease_waits_total");
    for (let writes = 0; writes < 20; writes++) count = await add();
    expect(await metric(leader, "read_lease_waits_total")).toBe(waits);
    if (signal === "SIGKILL") return;
    // The query is in the holder's input when it resumes with its old value in the cache.
    const counts = holder.call("counts", "counts", 1);
    holder.signal("SIGCONT");
    expect(await counts).toEqual([count]);
  },
);
