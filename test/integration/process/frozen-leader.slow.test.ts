/** A client follows the election that replaces a frozen leader. */
import { expect, test } from "vitest";
import { openStore } from "../../../ts/index.ts";
import { newClient } from "../clients/members.ts";
import { gatewayCoreOf } from "../node/support/internals.ts";
import { eventually } from "../node/support/waiting.ts";
import { clusterOf, leaderOf, waitForReplication } from "./support/cluster.ts";

const PATIENT = { timeout: 20_000 };

test.skipIf(process.platform === "win32")(
  "writes resume, once each and in order, before the client gives up its connection",
  async () => {
    const timing = { heartbeatInterval: 100, electionTimeout: 400, balancingInterval: 3_600_000 };
    const nodes = await clusterOf(3, timing);
    await Promise.all(nodes.map((node) => node.activate()));
    for (const node of nodes) await node.call("open", "counts", { maxShards: 1 });
    const client = await newClient(nodes.map(({ address }) => address));
    const store = await openStore({ kv: client.kv, policy: { maxShards: 1 } });
    await waitForReplication(nodes, 4);
    const { controller, fleet } = gatewayCoreOf(client);
    const isConnected = () => [...fleet.nodes.keys()].every((id) => controller.isReachable(id));
    let count = 0;

    // On a busy machine the election can outlast the connection.
    await eventually("writes that resume while connected", async () => {
      await eventually("all connections", isConnected);
      const leader = await leaderOf(nodes, "store_0");
      count = await store.increment("key");
      leader.signal("SIGSTOP");
      const writes = Array.from({ length: 50 }, () => store.increment("key", 1, PATIENT));
      expect(await Promise.all(writes)).toEqual(writes.map(() => ++count));
      const wasConnected = isConnected();
      leader.signal("SIGCONT");
      return wasConnected;
    });
    expect(await store.get("key")).toBe(count);
  },
);
