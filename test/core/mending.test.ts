/** What nodes said of a group in memory before it moved is no reason to have it begin anew. */
import { expect, test } from "vitest";
import { GroupRecovery } from "../../ts/core/recovery.ts";
import { Fleet } from "../fleet/harness.ts";

test("a group that moves off a silent node while all are asked is not lost", async () => {
  const fleet = Fleet.of(1, 2);
  const added = { name: "g", replicas: 1, module: "m", settings: {}, token: "t" };
  fleet.send({ type: "addGroup", ...added, durability: "memory" });
  fleet.settle();
  const { id, members } = fleet.group("g");
  const call = async (node: number) => {
    if (node !== members[0]) return [];
    fleet.send({ type: "drainNode", node, drained: true });
    fleet.settle();
    throw new Error("the answer is lost");
  };
  const core = {
    calls: { call, handle: () => {} },
    get fleet() {
      return fleet.state;
    },
  };
  const recovery = new GroupRecovery(core as never, {} as never, {} as never);
  expect((await recovery.mend([id])).get(id)).toBe("waiting");
  // Now it is its member that says that it has nothing.
  expect((await recovery.mend([id])).get(id)).toBe("lost");
});
