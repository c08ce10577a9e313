/** The renewal of a scheduled run's lease. */
import { expect, it, onTestFinished, vi } from "vitest";
import {
  type Schedule,
  type ScheduleCommand,
  scheduleModule,
} from "../../../ts/calls/schedules/module.ts";
import { Runner } from "../../../ts/calls/schedules/runner.ts";

const LEASE = 10_000;

it("keeps a run's lease after renewals have failed for most of it", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  let schedule: Schedule | undefined;
  const apply = (command: ScheduleCommand) => {
    const context = { now: Date.now(), random: Math.random };
    const [result, , next] = scheduleModule.command(schedule, 1, "report", command, context);
    schedule = next as Schedule;
    return result;
  };
  apply({ type: "set", timing: { every: 1_000, missed: "run" } });
  await vi.advanceTimersByTimeAsync(1_000);
  const reachableAt = Date.now() + 0.8 * LEASE;
  const command = async (sent: ScheduleCommand) => {
    if (sent.type === "renew" && Date.now() < reachableAt) {
      await new Promise((resolve) => setTimeout(resolve, reachableAt - Date.now()));
    }
    return apply(sent);
  };
  const ports = { name: "report", node: "one", lease: LEASE, command, failed: () => {} };
  const work = () => new Promise((resolve) => setTimeout(resolve, 5 * LEASE));
  new Runner({ ...ports, delayClose: () => () => {} }, work, undefined);
  await vi.advanceTimersByTimeAsync(4 * LEASE);
  expect(schedule?.running?.node).toBe("one");
  expect(apply({ type: "begin", node: "two", lease: LEASE }).run).toBeNull();
});
