/** Whether a node starts in a cluster that still lists a member of 0.4.0. */
import { expect, test } from "vitest";
import { checkOutdatedMembers } from "../../../ts/cluster/membership/outdated-members.ts";
import type { NodeContext } from "../../../ts/cluster/node-context.ts";
import { fromNativeError } from "../../../ts/replica/addon/errors.ts";

/** The level with which the fleet lists a peer, and the release that answers at its address. */
type Peer = `${2 | 3 | 4} ${"down" | "0.4.0" | "0.5.0" | "current"}`;

function startBeside(peers: readonly Peer[]): Promise<void> {
  const nodes = ["4 self", ...peers].map((peer, id) => {
    const [level, address] = peer.split(" ");
    return [id, { id, address, featureLevel: Number(level), supportsTransactions: true }] as const;
  });
  const core = {
    nodeId: 0,
    fleet: { nodes: new Map(nodes) },
    settings: { heartbeatInterval: 100 },
    calls: {
      async callAddress(release: string) {
        if (release === "0.4.0") throw fromNativeError({ code: "MEMBER_TOO_OLD" });
        if (release === "down") throw fromNativeError({ code: "NOT_SENT" });
        return { reply: release === "current" ? { lowestPeerLevel: 4 } : {} };
      },
    },
  };
  return checkOutdatedMembers(core as unknown as NodeContext);
}

test.each<[Peer[], string | undefined]>([
  [["4 0.5.0", "3 0.4.0"], "CLUSTER_MISMATCH"],
  [["4 0.5.0", "3 down"], "CLUSTER_MISMATCH"],
  [["4 0.5.0", "4 0.5.0"], undefined],
  [["4 0.5.0", "2 down"], undefined],
  [["3 current", "3 down"], undefined],
  [["4 current", "3 0.4.0"], undefined],
])("a start beside %j fails with %s", async (peers, code) => {
  expect(await startBeside(peers).catch((error) => error.code)).toBe(code);
});
