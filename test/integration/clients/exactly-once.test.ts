/** The eviction fence as a connected client sees it. */
import { expect, it, vi } from "vitest";
import { StampClock } from "../../../ts/calls/write/stamps.ts";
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
