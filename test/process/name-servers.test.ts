/** Nodes that know one another by names, whose server is slow or away. */
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, it } from "vitest";
import { freeAddresses } from "../node/support/cluster.ts";
import { eventually } from "../node/support/waiting.ts";
import { beginCounting, goesOn, type LoadReport, leaderOf } from "./support/cluster.ts";
import { FaultyNode } from "./support/faulty-node.ts";

const ONE_SHARD = { maxShards: 1 };
const LOAD = { keyspace: "counts", clients: 4, keys: 100, ballast: 60_000 };

async function namedNodes(): Promise<FaultyNode[]> {
  const addresses = await freeAddresses(3);
  const seeds = addresses.map((address, at) => address.replace("127.0.0.1", `node-${at}.test`));
  return addresses.map(
    (address, at) => new FaultyNode(address, address, { seeds, advertise: seeds[at] }),
  );
}

describe.runIf(process.platform === "linux")("nodes that have names", () => {
  it("form a cluster where each look for one takes five seconds", async () => {
    const nodes = await namedNodes();
    for (const node of nodes) node.suffer("slow names");
    await beginCounting(nodes, ONE_SHARD);
    expect(await nodes[1]?.call("kv.command", "counts", "key", { ballast: "" })).toBe(1);
  });

  it.each(["failing names", "stuck names"] as const)(
    "connect again, and send snapshots, with %s",
    async (fault) => {
      const nodes = await beginCounting(await namedNodes(), ONE_SHARD);
      const leader = await leaderOf(nodes, "counts_0");
      const away = nodes.find((node) => node !== leader) as FaultyNode;
      for (const node of nodes) node.suffer(fault);
      await away.call("cutOff", await Promise.all(nodes.map((node) => node.call("nodeId"))));
      await leader.call("load", LOAD);
      await Promise.all([goesOn(leader, 2_000), sleep(3_000)]);
      expect((await leader.call<LoadReport>("stopLoad")).errors).toEqual({});
      await away.call("cutOff", []);
      await eventually("its lead", () =>
        away.call<boolean>("leadsWithLease", "counts_0").catch(() => false),
      );
      expect((await away.call<string[]>("logged")).join()).toMatch(/took over a snapshot/);
      await Promise.all(nodes.map((node) => node.call("close")));
    },
  );
});
