/** Schedule runners under late or lost replies, removal and shutdown. */
import { expect, it, onTestFinished } from "vitest";
import {
  type Schedule,
  type ScheduleCommand,
  type ScheduleResult,
  scheduleModule,
} from "../../../../ts/calls/schedules/module.ts";
import type { ScheduledRun } from "../../../../ts/calls/schedules/runner.ts";
import { Schedules } from "../../../../ts/calls/schedules/schedules.ts";
import { checkTiming } from "../../../../ts/calls/schedules/timing.ts";
import { type CommandContext, RaftKVError } from "../../../../ts/index.ts";
import { eventually, sleep } from "../../../integration/node/support/waiting.ts";

const LEASE = 1_000;
const OFTEN = { every: 10 };

/** Carries a command and its reply, and may delay or drop either. */
type Transport = (command: ScheduleCommand, apply: () => ScheduleResult) => Promise<ScheduleResult>;

/** Runs the schedule module on one value, as a shard would. */
class ScheduleHarness {
  schedule: Schedule | undefined;

  /** Opens the schedules of another process. */
  open(transport: Transport = async (_command, apply) => apply(), lease = LEASE): Schedules {
    const schedules = new Schedules({
      ...{ node: "node", lease },
      command: (_name, command) => transport(command, () => this.apply(command)),
      query: async () => this.schedule,
      async *names() {
        yield "tidy";
      },
      failed: () => {},
      delayClose: () => () => {},
    });
    onTestFinished(() => void schedules.close());
    return schedules;
  }

  private apply(command: ScheduleCommand): ScheduleResult {
    const context = { now: Date.now() } as CommandContext;
    const [answer, , next] = scheduleModule.command(this.schedule, 1, "tidy", command, context);
    this.schedule = next;
    return answer;
  }
}

function aborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => signal.addEventListener("abort", resolve));
}

function fail(): never {
  throw new Error("aborted");
}

it("returns a run granted after close without starting it", async () => {
  const harness = new ScheduleHarness();
  let closing: Promise<void> | undefined;
  let due: number | undefined;
  const jobs = harness.open(async (_command, apply) => {
    const answer = apply();
    due ??= answer.run?.due;
    if (due !== undefined) closing ??= jobs.close();
    return answer;
  }, 60_000);
  let runs = 0;
  await jobs.run("tidy", OFTEN, () => runs++);
  await eventually("a run", () => closing !== undefined);
  await closing;
  expect(runs).toBe(0);
  expect(harness.schedule).toMatchObject({ next: due, running: null, last: null });
  const times: number[] = [];
  await harness.open().run("tidy", OFTEN, (run) => times.push(run.due.getTime()));
  expect(await eventually("the run elsewhere", () => times[0])).toBe(due);
});

it.each([
  ["returns on its signal", "run", "lost", (run: ScheduledRun) => aborted(run.signal)],
  ["throws on its signal", "run", "lost", (run: ScheduledRun) => aborted(run.signal).then(fail)],
  ["returns on its signal", "skip", "lost", (run: ScheduledRun) => aborted(run.signal)],
  ["ignores its signal", "run", "done", (_: ScheduledRun, closed: Promise<void>) => closed],
] as const)("closes during a run that %s, with missed: %s", async (_, missed, outcome, work) => {
  const harness = new ScheduleHarness();
  const timing = { every: 3_600_000, missed };
  const due = Date.now();
  harness.schedule = {
    timing: checkTiming(timing),
    next: due,
    token: 1,
    running: null,
    last: null,
  };
  // The lease outlasts the test, so only a lease that was given up lets the run be repeated.
  const jobs = harness.open(undefined, 600_000);
  let finish = () => {};
  const closed = new Promise<void>((resolve) => {
    finish = resolve;
  });
  await jobs.run("tidy", timing, (run) => work(run, closed));
  await eventually("a run", () => harness.schedule?.running?.token);
  const closing = jobs.close();
  finish();
  await closing;
  const repeats: number[] = [];
  await harness.open().run("tidy", timing, (run) => {
    repeats.push(run.due.getTime());
    return aborted(run.signal);
  });
  expect(await eventually("an outcome", () => harness.schedule?.last?.outcome)).toBe(outcome);
  expect(repeats).toEqual(outcome === "lost" && missed === "run" ? [due] : []);
});

it("does not start a run that was taken over before the reply arrived", async () => {
  const harness = new ScheduleHarness();
  const tokens: number[] = [];
  let [isGiven, isAnswered] = [false, false];
  const slow = harness.open(async (_command, apply) => {
    const answer = apply();
    if (answer.run === null) return answer;
    isGiven = true;
    await eventually("the run elsewhere", () => tokens.length > 0);
    isAnswered = true;
    return answer;
  });
  await slow.run("tidy", OFTEN, ({ token, signal }) => signal.aborted || tokens.push(token));
  await eventually("a run", () => isGiven);
  await harness.open().run("tidy", OFTEN, ({ token, signal }) => {
    tokens.push(token);
    return aborted(signal);
  });
  await eventually("the answer", () => isAnswered);
  await sleep(50);
  expect(tokens).toHaveLength(1);
});

it("aborts the signal well before the lease expires", async () => {
  const harness = new ScheduleHarness();
  const lease = 4_000;
  const cutOff: Transport = async (command, apply) =>
    command.type === "renew" ? new Promise(() => {}) : apply();
  let left: number | undefined;
  await harness.open(cutOff, lease).run("tidy", OFTEN, async ({ signal }) => {
    await aborted(signal);
    left ??= (harness.schedule?.running?.until ?? 0) - Date.now();
  });
  expect(await eventually("the signal", () => left)).toBeGreaterThan(lease / 20);
});

/** Applies renewals but drops their replies. */
const dropRenewalReplies: Transport = async (command, apply) => {
  const answer = apply();
  if (command.type !== "renew") return answer;
  throw new RaftKVError("TIMEOUT", "no answer", { outcome: "unknown" });
};

it("repeats a run whose callback stopped on abort", async () => {
  const harness = new ScheduleHarness();
  const times: number[] = [];
  await harness.open(dropRenewalReplies).run("tidy", OFTEN, ({ due, signal }) => {
    times.push(due.getTime());
    return aborted(signal);
  });
  await eventually("two runs", () => times.length > 1);
  expect(times[1]).toBe(times[0]);
  expect(harness.schedule?.last?.outcome).toBe("lost");
});

it("completes an overdue run whose callback never used its signal", async () => {
  const harness = new ScheduleHarness();
  await harness.open(dropRenewalReplies).run("tidy", OFTEN, () => sleep(LEASE));
  const last = await eventually("an end", () => harness.schedule?.last ?? undefined);
  expect(last.outcome).toBe("done");
});

it("lets a callback remove its own schedule", async () => {
  const jobs = new ScheduleHarness().open();
  let isRemoved = false;
  await jobs.run("tidy", OFTEN, async () => {
    await jobs.remove("tidy");
    isRemoved = true;
  });
  await eventually("the end of remove", () => isRemoved, 3_000);
});

it("waits in remove for a callback that obeys its signal", async () => {
  const jobs = new ScheduleHarness().open();
  let state = "waiting";
  await jobs.run("tidy", OFTEN, async ({ signal }) => {
    state = "working";
    await aborted(signal);
    await sleep(20);
    state = "over";
  });
  await eventually("a run", () => state === "working");
  await jobs.remove("tidy");
  expect(state).toBe("over");
});

it("does not overlap runs when a removed schedule is recreated", async () => {
  const harness = new ScheduleHarness();
  const events: string[] = [];
  await harness.open().run("tidy", OFTEN, async ({ signal }) => {
    if (events.length > 0) return;
    events.push("old begins");
    await aborted(signal);
    await sleep(50);
    events.push("old ends");
  });
  await eventually("a run", () => events.length > 0);
  const other = harness.open();
  await other.remove("tidy");
  expect(await other.list()).toEqual([]);
  await other.run("tidy", OFTEN, () => events.push("new"));
  await eventually("both", () => events.includes("new") && events.includes("old ends"));
  expect(events.slice(0, 3)).toEqual(["old begins", "old ends", "new"]);
});

it("deletes a removed schedule once its run has stopped", async () => {
  const harness = new ScheduleHarness();
  let until: number | undefined;
  await harness.open(undefined, 4_000).run("tidy", OFTEN, ({ signal }) => {
    until = harness.schedule?.running?.until;
    return aborted(signal);
  });
  await eventually("a run", () => until);
  await harness.open().remove("tidy");
  await eventually("its end", () => harness.schedule === undefined);
  expect(Date.now()).toBeLessThan(until!);
});

it.each(["close", "remove"] as const)(
  "waits in close for the callback, even after %s",
  async (before) => {
    const jobs = new ScheduleHarness().open();
    let state = "waiting";
    await jobs.run("tidy", OFTEN, async ({ signal }) => {
      state = "working";
      await aborted(signal);
      state = "stopping";
      await sleep(200);
      state = "over";
    });
    await eventually("a run", () => state === "working");
    void jobs[before]("tidy");
    await eventually("the signal", () => state !== "working");
    await jobs.close();
    expect(state).toBe("over");
  },
);

it("runs a schedule that is redeclared after node reactivation", async () => {
  let isActive = true;
  let isRefused = false;
  const jobs = new ScheduleHarness().open(async (_command, apply) => {
    if (isActive) return apply();
    isRefused = true;
    throw new RaftKVError("NOT_ACTIVE", "closed");
  });
  await jobs.run("tidy", OFTEN, () => {});
  isActive = false;
  await eventually("a refusal", () => isRefused);
  await sleep(50);
  isActive = true;
  let runs = 0;
  await jobs.run("tidy", OFTEN, () => runs++);
  await eventually("a run", () => runs > 0, 3_000);
});

it("stops polling a schedule removed elsewhere until it is redeclared", async () => {
  const harness = new ScheduleHarness();
  let misses = 0;
  const jobs = harness.open(async (_command, apply) => {
    if (harness.schedule === undefined) misses++;
    return { ...apply(), wait: 5 };
  });
  await jobs.run("tidy", { every: 60_000 }, () => {});
  misses = 0;
  await harness.open().remove("tidy");
  await eventually("two looks", () => misses >= 2);
  await sleep(100);
  expect(misses).toBe(2);
  await new Promise((resolve) => jobs.run("tidy", OFTEN, resolve));
});
