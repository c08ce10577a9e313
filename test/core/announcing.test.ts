/** A node that the fleet has dropped, and that does not know it yet, binds code or begins to leave. */
import { expect, onTestFinished, test, vi } from "vitest";
import { announceModules } from "../../ts/core/announcing.ts";
import type { CoreView } from "../../ts/core/core-view.ts";
import { REJOIN_WAIT_MS } from "../../ts/limits.ts";
import { Fleet } from "../fleet/harness.ts";

/** Node 3 announces to a fleet that has it from a moment on. How that has ended, and whether its code is known. */
async function announced(backAt: number, isLeaving = false): Promise<[string, boolean]> {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const [without, back, begun] = [Fleet.of(1, 2), Fleet.of(1, 2, 3), Date.now()];
  const fleetRequest: CoreView["fleetRequest"] = async (command) =>
    (Date.now() - begun < backAt ? without : back).send(command);
  const end = announceModules({ nodeId: 3, fleetRequest }, ["carts"], () => isLeaving).then(
    () => "done",
    ({ code }) => code,
  );
  await vi.runAllTimersAsync();
  return [await end, back.state.nodes.get(3)?.modules.includes("carts") === true];
}

test("it waits until it has joined again, but not for ever, and not where it leaves", async () => {
  expect(await announced(REJOIN_WAIT_MS / 2)).toEqual(["done", true]);
  expect(await announced(2 * REJOIN_WAIT_MS)).toEqual(["TIMEOUT", false]);
  expect(await announced(REJOIN_WAIT_MS / 2, true)).toEqual(["done", false]);
});
