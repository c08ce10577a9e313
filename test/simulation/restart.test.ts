/** The time until a group serves again, if its majority restarts beside a frozen seed. */
import { expect, test } from "vitest";
import { FLEET_GROUP } from "../../ts/cluster/placement/state.ts";
import { SEED_WAIT_MS } from "./engine-core.ts";
import { runIn } from "./harness.ts";
import { idleCluster } from "./idle-cluster.ts";
import { AvailabilityChecker } from "./invariants/availability.ts";
import { simulateTurns } from "./patch.ts";
import type { Instance } from "./turnover/instance.ts";

test("the outage is one timeout of the seed, and then no longer than a failover", async () => {
  const { time, world, nodes } = idleCluster("a", "b", "c");
  const [seed, ...others] = nodes as [Instance, ...Instance[]];
  const areOpen = () => nodes.every(({ fleet }) => fleet !== undefined);

  const realTurns = simulateTurns(time, false);
  await runIn(world, "npx vitest run test/simulation/restart.test.ts", async () => {
    for (const node of nodes) node.start();
    await time.until("a cluster", areOpen);
    await time.run(10_000);
    for (const node of others) node.kill();
    world.pause(world.engine(seed.id)!, 60_000);
    const restartedAt = time.now;
    for (const node of others) node.start();

    const checker = new AvailabilityChecker();
    const groups = [...world.groups.values()];
    await time.until("service", () => {
      checker.poll(groups, time.now, () => false);
      return groups.every(({ isServed }) => isServed) && areOpen();
    });
    const { majoritySince } = world.groups.get(FLEET_GROUP)!;
    expect(Math.abs(majoritySince - restartedAt - SEED_WAIT_MS)).toBeLessThan(50);
  }).finally(realTurns);
});
