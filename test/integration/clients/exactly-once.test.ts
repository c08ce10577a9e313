/** The eviction fence as a connected client sees it. */
import { expect, it, vi } from "vitest";
import { StampClock } from "../../../ts/calls/write/stamps.ts";
import { coreOf } from "../node/support/internals.ts";
import { eventually } from "../node/support/waiting.ts";
import { newClient, openCounts, startMembers } from "./members.ts";

it("commands from a client whose clock is far ahead run once and in call order", async () => {
  const { seeds } = await startMembers(1);
  const counts = await openCounts(await newClient(seeds));
  const tomorrow = Math.floor(Date.now() / 1000) + 86_400;
  vi.spyOn(StampClock.prototype, "now").mockReturnValueOnce(tomorrow);
  const adopt = vi.spyOn(StampClock.prototype, "adopt");
  const expected = Array.from({ length: 1_000 }, (_, at) => at + 1);
  expect(await Promise.all(expected.map(() => counts.command("key", "add")))).toEqual(expected);
  expect(adopt).toHaveBeenCalled();
});

it("a client can write only while all members support the fence", async () => {
  const { member, seeds } = await startMembers(1);
  const client = await newClient(seeds);
  const counts = await openCounts(client);
  const core = coreOf(member);
  const current = core.fleet.nodes.get(core.nodeId) ?? expect.unreachable();
  const rejoinAs = async (node: typeof current) => {
    await core.fleetCommand({ type: "joinNode", now: Date.now(), node });
    await eventually(
      "the fleet to change",
      () => core.fleet.nodes.get(node.id)?.fencesSessions === node.fencesSessions,
    );
  };
  const { fencesSessions: _, ...older } = current;
  await rejoinAs(older);
  await expect(counts.command("key", "add")).rejects.toMatchObject({
    code: "CLUSTER_MISMATCH",
    outcome: "not applied",
  });
  await expect(openCounts(await newClient(seeds))).rejects.toMatchObject({
    code: "CLUSTER_MISMATCH",
  });
  await rejoinAs(current);
  await openCounts(client);
  expect(await counts.command("key", "add")).toBe(1);
});
