/** A node in a crash loop does not regain leadership, and its calls still succeed. */
import { expect, it } from "vitest";
import type { StatusView } from "../../../ts/admin/types.ts";
import { DEFAULT_CALL_MS } from "../../../ts/calls/call.ts";
import { RESTARTS_TOLERATED } from "../../../ts/cluster/health/leader-offload.ts";
import { eventually } from "../node/support/waiting.ts";
import { clusterOf, leaderOf, type ProcessNode, waitForReplication } from "./support/cluster.ts";

const CALLS = 500;
/** The burst takes longer than the default call deadline. */
const BURST = { keyspace: "slow", calls: CALLS, milliseconds: (1.2 * DEFAULT_CALL_MS) / CALLS };

it("a node in a crash loop does not lead, and its long bursts do not time out", async () => {
  const nodes = await clusterOf(3);
  const [dying, other] = nodes as [ProcessNode, ProcessNode];
  await Promise.all(nodes.map((node) => node.activate()));
  for (const node of nodes) await node.call("openSlow", "slow");
  await waitForReplication(nodes, nodes.length);
  await dying.call("admin", "transferLeader", "slow_0", dying.name);
  for (let restarts = 0; restarts <= RESTARTS_TOLERATED; restarts++) {
    await dying.kill();
    await other.call("kv.command", "slow", 0, 0, { retry: 30 });
    await dying.activate();
    await dying.call("openSlow", "slow");
  }
  const isRelieved = async () => (await leaderOf(nodes, "slow_0")) !== dying;
  await eventually("others that lead, as it knows itself", async () => {
    const { warnings } = await dying.call<StatusView>("status");
    return warnings.join().includes("restarts repeatedly") && isRelieved();
  });
  for (const verb of ["command", "query"]) {
    expect(await dying.call("slowBurst", { ...BURST, verb })).toBe(CALLS);
    expect(await isRelieved()).toBe(true);
  }
});
