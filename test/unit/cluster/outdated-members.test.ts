/** When a node refuses members from before 0.4.0, and when it gives up starting beside them. */
import { expect, test } from "vitest";
import { OutdatedMembers } from "../../../ts/cluster/membership/outdated-members.ts";
import type { NodeContext } from "../../../ts/cluster/node-context.ts";
import { fromNativeError } from "../../../ts/replica/addon/errors.ts";

/** `"returning"` has been upgraded, but is still listed with its old level. */
type Peer = "upgraded" | "returning" | "down" | "old";

function memberBeside(...peers: Peer[]) {
  const nodes = ["upgraded", ...peers].map((address, id) => {
    const featureLevel = address === "upgraded" ? 4 : 2;
    return [id, { id, address, featureLevel, supportsTransactions: true }] as const;
  });
  const refused: number[][] = [];
  const core = {
    fleet: { nodes: new Map(nodes) },
    settings: { heartbeatInterval: 100 },
    engine: { refuseOutdated: (ids: number[]) => refused.push(ids) },
    calls: {
      async callAddress(peer: Peer) {
        if (peer === "old") throw fromNativeError({ code: "MEMBER_TOO_OLD" });
        if (peer === "down") throw fromNativeError({ code: "NOT_SENT" });
      },
    },
  };
  return { core, refused, members: new OutdatedMembers(core as unknown as NodeContext) };
}

test.each<[Peer[], string | undefined]>([
  [["old", "old"], "CLUSTER_MISMATCH"],
  [["old"], "CLUSTER_MISMATCH"],
  [["upgraded", "old"], undefined],
  [["returning", "old"], undefined],
  [["returning", "down"], undefined],
])("a start beside %j fails with %s", async (peers, code) => {
  const starting = memberBeside(...peers).members.check();
  expect(await starting.catch((error) => error.code)).toBe(code);
});

test("the engine learns of each change of the outdated members, once", () => {
  const { core, refused, members } = memberBeside("down", "upgraded");
  members.update();
  members.update();
  core.fleet.nodes = new Map([...core.fleet.nodes].filter(([id]) => id !== 1));
  members.update();
  expect(refused).toEqual([[1], []]);
});
