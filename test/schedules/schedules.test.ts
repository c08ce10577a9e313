/** What a process does about its schedules when answers are late or lost, and when it closes them. */
import { expect, it, onTestFinished } from "vitest";
import type { CommandContext } from "../../ts/index.ts";
import {
  type Schedule,
  type ScheduleAnswer,
  type ScheduleCommand,
  scheduleModule,
} from "../../ts/schedules/module.ts";
import { Schedules } from "../../ts/schedules/schedules.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

const LEASE = 1_000;
const OFTEN = { every: 10 };

/** How a command gets to its schedule, and the answer back. */
type Way = (command: ScheduleCommand, apply: () => ScheduleAnswer) => Promise<ScheduleAnswer>;

/** One schedule as its shard keeps it. */
class Kept {
  schedule: Schedule | undefined;

  /** The schedules of one more process. */
  open(way: Way = async (_command, apply) => apply(), lease = LEASE): Schedules {
    const schedules = new Schedules({
      ...{ node: "node", lease },
      command: (_name, command) => way(command, () => this.apply(command)),
      query: async () => this.schedule,
      names: () => expect.unreachable(),
      failed: () => {},
    });
    onTestFinished(() => void schedules.close());
    return schedules;
  }

  private apply(command: ScheduleCommand): ScheduleAnswer {
    const context = { now: Date.now() } as CommandContext;
    const [answer, , next] = scheduleModule.command(this.schedule, 1, "tidy", command, context);
    this.schedule = next;
    return answer;
  }
}

function aborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => signal.addEventListener("abort", resolve));
}

it("begins no work with a run that comes after close, and leaves it to others at once", async () => {
  const kept = new Kept();
  let closing: Promise<void> | undefined;
  let due: number | undefined;
  const jobs = kept.open(async (_command, apply) => {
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
  expect(kept.schedule).toMatchObject({ next: due, running: null, last: null });
  const times: number[] = [];
  await kept.open().run("tidy", OFTEN, (run) => times.push(run.due.getTime()));
  expect(await eventually("the run elsewhere", () => times[0])).toBe(due);
});

it("begins no work with a run that is another's by the time of the answer", async () => {
  const kept = new Kept();
  const tokens: number[] = [];
  let [isGiven, isAnswered] = [false, false];
  const slow = kept.open(async (_command, apply) => {
    const answer = apply();
    if (answer.run === null) return answer;
    isGiven = true;
    await eventually("the run elsewhere", () => tokens.length > 0);
    isAnswered = true;
    return answer;
  });
  await slow.run("tidy", OFTEN, ({ token, signal }) => signal.aborted || tokens.push(token));
  await eventually("a run", () => isGiven);
  await kept.open().run("tidy", OFTEN, ({ token, signal }) => {
    tokens.push(token);
    return aborted(signal);
  });
  await eventually("the answer", () => isAnswered);
  await sleep(50);
  expect(tokens).toHaveLength(1);
});
