/** The death of the node that creates a group or keyspace must not hold up the others. */
import { expect, test, vi } from "vitest";
import { TRANSACTION_IDS_KEYSPACE } from "../../ts/calls/transactions/ids.ts";
import { FLEET_GROUP } from "../../ts/cluster/placement/state.ts";
import { RaftKVFunctions } from "../../ts/node/api/raft-kv.ts";
import { sumModule } from "../integration/node/support/placement.ts";
import { KEYSPACE } from "./calls.ts";
import { runIn } from "./harness.ts";
import { idleCluster } from "./idle-cluster.ts";
import { simulateTurns } from "./patch.ts";
import type { Instance } from "./turnover/instance.ts";

/** Enough for every node to be the first member of one. */
const GROUPS = ["a", "b", "c", "d", "e", "f"];

const AGAIN = "npx vitest run test/simulation/dead-creator.test.ts";

test.each(["before", "after"])(
  "a new group does not wait for a creator whose connection is lost %s it is added",
  async (when) => {
    const { time, world, nodes } = idleCluster("a", "b", "c");
    const [caller, ...others] = nodes as [Instance, ...Instance[]];
    const core = () => caller.lifecycle!.core();
    const groups = () => GROUPS.map((name) => core().group(name));

    const realTurns = simulateTurns(time, false);
    await runIn(world, AGAIN, async () => {
      for (const node of nodes) node.start();
      await time.until("a cluster", () => nodes.every(({ fleet }) => fleet !== undefined));
      for (const { owner, fleet } of nodes) {
        for (const name of GROUPS)
          void time.as(owner, () => fleet!.bindGroupModule(name, sumModule));
      }
      await time.run(10_000);
      // Adding the groups must not itself wait for the dead node.
      const dead = others.find(
        ({ lifecycle }) => lifecycle!.core().host.replica(FLEET_GROUP)?.leading !== true,
      )!;
      // A paused process keeps its connections for a second.
      if (when === "after") world.pause(world.engine(dead.id)!, 60_000);
      else {
        dead.kill();
        await time.until("a lost connection", () => !core().controller.isReachable(dead.id));
      }

      for (const name of GROUPS) {
        const add = () => caller.fleet!.addConsensusGroup(name, 3, { module: sumModule });
        void time.as(caller.owner, add).catch((error) => time.fail(error));
      }
      await time.until("the groups", () => groups().every((group) => group !== undefined));
      expect(groups().map((group) => group!.members[0])).toContain(dead.id);
      expect(core().controller.isReachable(dead.id)).toBe(when === "after");
      await time.until("a lost connection", () => !core().controller.isReachable(dead.id));

      // Virtual time: this allows for an election, but not for another voter's turn.
      await time.run(1_000);
      expect(groups().filter((group) => !group!.created)).toEqual([]);
    }).finally(realTurns);
  },
);

test("the keyspace of transaction ids is completed after its registration was cut short", async () => {
  const { time, world, nodes } = idleCluster("a", "b", "c");
  const [caller] = nodes as [Instance];
  const entry = () =>
    caller.lifecycle!.keyspaces().directory?.keyspaces.get(TRANSACTION_IDS_KEYSPACE);
  const start = () => {
    for (const node of nodes) node.start();
    return time.until("a cluster", () => nodes.every(({ fleet }) => fleet !== undefined));
  };

  const realTurns = simulateTurns(time, false);
  await runIn(world, AGAIN, async () => {
    await start();
    await time.run(10_000);
    // The crash comes before the fleet has the shard's group.
    for (const { lifecycle } of nodes)
      vi.spyOn(lifecycle!.core().controller, "waitUntilPlaceable").mockReturnValue(
        new Promise(() => undefined),
      );
    const operation = new RaftKVFunctions(caller.lifecycle!).atomic().query(KEYSPACE, "key", "all");
    void time.as(caller.owner, () => operation.commit({ id: "first" }));
    await time.until("the registration", () => entry() !== undefined);
    expect(entry()!.shards).toEqual([]);
    for (const node of nodes) node.kill();

    await start();
    await time.until("the first shard", () => (entry()?.shards.length ?? 0) > 0);
  }).finally(realTurns);
});
