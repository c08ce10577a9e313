/** A node binds modules or starts leaving before it learns that it was purged. */
import { expect, onTestFinished, test, vi } from "vitest";
import { REJOIN_WAIT_MS } from "../../../ts/base/limits.ts";
import { announceModules } from "../../../ts/cluster/membership/announce-modules.ts";
import type { NodeContext } from "../../../ts/cluster/node-context.ts";
import { Fleet } from "./placement/harness.ts";

/**
 * Announces a module of node 3, which rejoins at `backAt`. Returns the outcome and whether the
 * fleet has the module.
 */
async function announced(backAt: number, isLeaving = false): Promise<[string, boolean]> {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const [without, back, begun] = [Fleet.of(1, 2), Fleet.of(1, 2, 3), Date.now()];
  const fleetRequest: NodeContext["fleetRequest"] = async (command) =>
    (Date.now() - begun < backAt ? without : back).send(command);
  const end = announceModules({ nodeId: 3, fleetRequest }, ["carts"], () => isLeaving).then(
    () => "done",
    ({ code }) => code,
  );
  await vi.runAllTimersAsync();
  return [await end, back.state.nodes.get(3)?.modules.includes("carts") === true];
}

test("waits for the rejoin up to a timeout, unless the node is leaving", async () => {
  expect(await announced(REJOIN_WAIT_MS / 2)).toEqual(["done", true]);
  expect(await announced(2 * REJOIN_WAIT_MS)).toEqual(["TIMEOUT", false]);
  expect(await announced(REJOIN_WAIT_MS / 2, true)).toEqual(["done", false]);
});
