/** When a shard's leader allows puts, and how it becomes the only writer. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { PUT_PAUSE_MS, PutGate } from "../../../../ts/shard/leader/write/put-gate.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

function createGate() {
  const world = {
    ...{ isAllowed: false, reported: 0, isEligible: true, isBusy: false },
    ...{ barriers: [] as (() => void)[] },
  };
  const gate = new PutGate({
    engine: {
      allowPuts: (_group, isAllowed) => {
        world.isAllowed = isAllowed;
        return world.reported;
      },
    },
    group: 1,
    isEligible: () => world.isEligible,
    isBusy: () => world.isBusy,
    barrier: (onApplied) => void world.barriers.push(onApplied),
  });
  return { gate, world };
}

it("opens with the first write after the shard has become eligible", () => {
  const { gate, world } = createGate();
  world.isEligible = false;
  gate.hostWrote();
  expect(world.isAllowed).toBe(false);
  world.isEligible = true;
  gate.hostWrote();
  expect(world.isAllowed).toBe(true);
});

it("needs no barrier if the host has seen every put", () => {
  const { gate, world } = createGate();
  gate.update();
  gate.applied(7);
  world.reported = 7;
  expect([gate.excludes(), world.isAllowed, world.barriers]).toEqual([true, false, []]);
});

it.each([8, Infinity])("waits for one barrier if the engine reports %d", (reported) => {
  const { gate, world } = createGate();
  gate.update();
  gate.applied(7);
  world.reported = reported;
  const resumed = vi.fn();
  expect([gate.excludes(resumed), gate.excludes(resumed)]).toEqual([false, false]);
  vi.advanceTimersByTime(10 * PUT_PAUSE_MS);
  expect([world.isAllowed, world.barriers.length]).toEqual([false, 1]);
  world.barriers[0]!();
  expect([resumed.mock.calls.length, gate.excludes()]).toEqual([2, true]);
});

it("proposes another barrier if the first may have been lost", () => {
  const { gate, world } = createGate();
  gate.update();
  world.reported = Infinity;
  gate.excludes();
  gate.reset();
  expect([gate.excludes(), world.barriers.length]).toEqual([false, 2]);
});

it("stays closed during a transaction that began before puts were possible, and reopens by itself", () => {
  const { gate, world } = createGate();
  [world.isEligible, world.isBusy] = [false, true];
  expect(gate.excludes()).toBe(true);
  world.isEligible = true;
  gate.update();
  vi.advanceTimersByTime(10 * PUT_PAUSE_MS);
  expect(world.isAllowed).toBe(false);
  world.isBusy = false;
  vi.advanceTimersByTime(PUT_PAUSE_MS);
  expect([world.isAllowed, vi.getTimerCount()]).toEqual([true, 0]);
});

it.each([
  { insertions: 30, isAllowed: true },
  { insertions: 60, isAllowed: false },
])("allows puts: $isAllowed, if $insertions of 100 insert a term", ({ insertions, isAllowed }) => {
  const { gate, world } = createGate();
  gate.update();
  gate.countWrites(1_000_000);
  for (let round = 0; round < 50; round++) {
    gate.countWrites(100);
    for (let left = insertions; left > 0; left--) {
      gate.countInsertion();
      gate.countWrites(1);
    }
  }
  expect(world.isAllowed).toBe(isAllowed);
  vi.advanceTimersByTime(2 * PUT_PAUSE_MS);
  expect(world.isAllowed).toBe(true);
});
