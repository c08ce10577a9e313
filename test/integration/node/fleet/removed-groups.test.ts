/** Removing a group ends its in-flight calls and frees its state. */
import { expect, it, onTestFinished, vi } from "vitest";
import type { DataModule } from "../../../../ts/index.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { collectGarbage } from "../../../garbage.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { openNode } from "../support/nodes.ts";
import { sumModule } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

it("the state of a removed group is garbage-collected", async () => {
  const states: WeakRef<object>[] = [];
  const module: DataModule<object, null, null> = {
    init: () => ({}),
    command: (state) => [null, state],
    query(state) {
      states.push(new WeakRef(state));
      return null;
    },
  };
  const { fleet } = await openNode();
  for (const name of ["a", "b", "c", "d", "e"]) {
    await fleet.addConsensusGroup(name, 1, { module });
    await fleet.command(name, null);
    await fleet.query(name, null);
    await fleet.removeConsensusGroup(name);
  }
  // The node retains the most recently used key.
  await eventually("the states to be gone", () => {
    collectGarbage();
    return states.filter((state) => state.deref() !== undefined).length <= 1;
  });
});

it("removing a group releases the leader's pending commands so that the engine does not wait", async () => {
  const node = await openNode();
  await node.fleet.addConsensusGroup("sum", 1, { module: sumModule });
  const { engine } = coreOf(node);
  // Keep entries from reaching the log.
  const proposed = vi.spyOn(engine, "propose").mockImplementation(() => undefined);
  const ran = vi.spyOn(engine, "completeRun");
  const ended = vi.spyOn(NativeShard.prototype, "end");
  onTestFinished(() => ended.mockRestore());
  const commanded = expectCode(() => node.fleet.command("sum", "add"), "NOT_FOUND");
  await eventually("the command to run", () => proposed.mock.calls.length > 0);
  await node.fleet.removeConsensusGroup("sum");
  await eventually("the group to end", () => ended.mock.calls.length > 0);
  expect(ran).toHaveBeenCalled();
  expect(await commanded).toMatchObject({ outcome: "unknown", group: "sum" });
});

it("calls fail with NOT_FOUND while an unavailable member delays the group's removal", async () => {
  await using cluster = await createTestCluster();
  const [caller, member] = cluster.nodes as readonly [TestNode, TestNode];
  await member.fleet.addConsensusGroup("sum", 1, { module: sumModule });
  await cluster.settled();
  await cluster.kill(member);
  const patient = { timeout: 2_000, retry: 5, retryInterval: 50 };
  const ended = [
    expectCode(() => caller.fleet.command("sum", "add", patient), "NOT_FOUND"),
    expectCode(() => caller.fleet.query("sum", "get", patient), "NOT_FOUND"),
  ];
  await Promise.all([...ended, caller.fleet.removeConsensusGroup("sum")]);
});

it.each(["CLOSED", "NOT_FOUND"] as const)(
  "addConsensusGroup fails with %s when it is interrupted while the group opens",
  async (code) => {
    const node = await openNode();
    const core = coreOf(node);
    const { openIfLocal } = core.groups;
    vi.spyOn(core.groups, "openIfLocal").mockImplementation(async (group) => {
      const replica = (await openIfLocal.call(core.groups, group))!;
      vi.spyOn(replica, "isServed", "get").mockReturnValue(false);
      if (code === "CLOSED") await node.close();
      else await node.fleet.removeConsensusGroup("sum");
      await eventually(
        "the group to be removed",
        () => code === "CLOSED" || !core.fleet.groups.get("sum"),
      );
      return replica;
    });
    await expectCode(() => node.fleet.addConsensusGroup("sum", 1, { module: sumModule }), code);
  },
);
