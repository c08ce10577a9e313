/** The rules of a schedule, on a clock that the tests set. */
import { expect, it } from "vitest";
import {
  type Schedule,
  type ScheduleCommand,
  scheduleModule,
} from "../../../../ts/calls/schedules/module.ts";
import type { CommandContext } from "../../../../ts/index.ts";

const START = Date.UTC(2030, 0, 1);
const DAY = 86_400_000;

/** Runs the schedule module on one value, as a shard would. */
class ScheduleHarness {
  schedule: Schedule | undefined;
  now = START;

  send(command: ScheduleCommand) {
    const context = { now: this.now } as CommandContext;
    const [answer, , next] = scheduleModule.command(this.schedule, 1, "tidy", command, context);
    this.schedule = next;
    return answer;
  }

  begin(node: string) {
    return this.send({ type: "begin", node, lease: 1_000 });
  }
}

it("makes others poll at the next run time if that precedes the lease expiry", () => {
  const harness = new ScheduleHarness();
  harness.send({ type: "set", timing: { every: 300 } });
  harness.now += 300;
  harness.begin("one");
  expect(harness.begin("other")).toEqual({ run: null, wait: 300 });
  harness.now += 300;
  expect(harness.begin("other")).toEqual({ run: null, wait: 700 });
});

it("makes others poll at the lease expiry if the next run is later", () => {
  const harness = new ScheduleHarness();
  harness.send({ type: "set", timing: { every: DAY } });
  expect(harness.begin("one")).toEqual({ run: null, wait: DAY });
  harness.now += DAY;
  const { run } = harness.begin("one");
  expect(run?.due).toBe(harness.now);
  harness.now += 400;
  expect(harness.begin("other")).toEqual({ run: null, wait: 600 });
  harness.now += 600;
  expect(harness.begin("other").run).toMatchObject({ due: run?.due, token: harness.now });
});

const SET = { type: "set", timing: { every: 10 } } as const;

/** A schedule that was removed just as a run had begun. */
function removed() {
  const harness = new ScheduleHarness();
  harness.send(SET);
  harness.now += 10;
  const { token } = harness.begin("one").run!;
  harness.send({ type: "remove" });
  return { kept: harness, token };
}

it("keeps a run's lease across repeated removal and recreation", () => {
  const { kept: harness, token } = removed();
  harness.send({ type: "remove" });
  harness.send(SET);
  harness.send({ type: "remove" });
  harness.send({ type: "set", timing: { every: 20 } });
  harness.send(SET);
  const due = harness.now + 10;
  harness.now += 400;
  expect(harness.send({ type: "renew", token, lease: 1_000 }).run).toBeNull();
  expect(harness.begin("other")).toEqual({ run: null, wait: 600 });
  harness.now += 600;
  expect(harness.begin("other").run).toMatchObject({ due, token: harness.now });
  expect(harness.schedule?.last).toBeNull();
});

it("deletes a removed schedule when its crashed run's lease expires", () => {
  const { kept: harness } = removed();
  expect(harness.begin("other")).toEqual({ run: null, wait: 1_000 });
  harness.now += 1_000;
  expect(harness.begin("other")).toEqual({ run: null, wait: null, isGone: true });
  expect(harness.schedule).toBeUndefined();
});

it("deletes a removed schedule when its run is returned", () => {
  const { kept: harness, token } = removed();
  harness.send({ type: "renew", token, lease: 0 });
  expect(harness.schedule).toBeUndefined();
});

it.each([
  { timing: { every: 60_000 }, late: 300, isRun: true },
  { timing: { every: 60_000 }, late: 5_000, isRun: true },
  { timing: { every: 60_000 }, late: 5_001, isRun: false },
  { timing: { cron: "* * * * *" }, late: 5_000, isRun: true },
  { timing: { cron: "* * * * *" }, late: 5_001, isRun: false },
])("skips missed runs but not a run that is still on time: %j", ({ timing, late, isRun }) => {
  const harness = new ScheduleHarness();
  harness.send({ type: "set", timing: { ...timing, missed: "skip" } });
  harness.now += DAY + late;
  expect(harness.begin("one").run?.due).toBe(isRun ? START + DAY : undefined);
  expect(harness.schedule?.next).toBe(START + DAY + 60_000);
});
