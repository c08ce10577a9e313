/** Tasks that start, close and remove a schedule. */
import { scheduleModule } from "../../../ts/calls/schedules/module.ts";
import type { Schedules } from "../../../ts/calls/schedules/schedules.ts";
import type { Owner, VirtualTime } from "../virtual-time.ts";
import type { Task, TaskProcess, TaskRunner } from "./runner.ts";

const KEYSPACE = "jobs";
const NAME = "job";
const LEASE_MS = 2_000;
const EVERY_MS = 300;
const WORK_MS_MAX = 3_000;
const STEP_MS = 20;
const NEXT_RUN_MS_MAX = 30_000;

/**
 * Checks that tokens are unique, that a run is aborted before a later one starts, and that runs
 * resume after faults (docs/recipes/schedules.md).
 */
export class ScheduleTasks {
  private readonly time: VirtualTime;
  private readonly tasks: TaskRunner;
  private readonly opened = new Map<Owner, Schedules>();
  private readonly tokens = new Set<number>();
  private latest = 0;

  constructor(time: VirtualTime, tasks: TaskRunner) {
    this.time = time;
    this.tasks = tasks;
  }

  private readonly join: Task = {
    name: "take a schedule up",
    pause: 500,
    work: async (site) => {
      const schedules = await this.at(site);
      await schedules.run(NAME, { every: EVERY_MS }, (run) => this.work(site, run));
    },
  };

  all(): Task[] {
    const task = (name: string, pause: number, work: (it: Schedules) => Promise<unknown>) => {
      return { name, pause, work: async (site: TaskProcess) => work(await this.at(site)) };
    };
    return [
      this.join,
      task("give schedules up", 3_000, (it) => it.close()),
      task("remove a schedule", 6_000, (it) => it.remove(NAME)),
      task("list schedules", 1_000, (it) => it.list()),
    ];
  }

  /** Binds the module in a starting process. */
  async bind({ kv }: Pick<TaskProcess, "kv">): Promise<void> {
    await kv.bindKeyspace(KEYSPACE, scheduleModule);
  }

  /** Waits for one more run after faults stop, then closes all schedules. */
  async finish(): Promise<void> {
    if (this.opened.size === 0) return;
    const before = this.tokens.size;
    void this.tasks.once(this.join);
    await this.time.until("next run", () => this.tokens.size > before, NEXT_RUN_MS_MAX);
    for (const [owner, schedules] of this.opened) void this.time.as(owner, () => schedules.close());
  }

  private async at({ kv, owner }: TaskProcess): Promise<Schedules> {
    const opened =
      this.opened.get(owner) ?? (await kv.openSchedules(KEYSPACE, { lease: LEASE_MS }));
    if (!this.opened.has(owner)) this.opened.set(owner, opened);
    return this.opened.get(owner)!;
  }

  private async work(
    site: TaskProcess,
    run: { token: number; signal: AbortSignal },
  ): Promise<void> {
    const { time } = this;
    const { token, signal } = run;
    if (this.tokens.has(token)) time.fail(new Error(`two runs have the token ${token}`));
    this.tokens.add(token);
    this.latest = Math.max(this.latest, token);
    const end = time.now + WORK_MS_MAX * this.tasks.chance.random() ** 2;
    while (time.now < end && !signal.aborted) {
      // A resumed process gets one step to observe its abort signal.
      const isOvertaken = this.latest > token;
      await time.pause(site.owner, STEP_MS);
      if (isOvertaken && this.tasks.haveClocksAgreed && !signal.aborted) {
        time.fail(new Error(`run ${token} at ${site.name} goes on beside ${this.latest}`));
      }
    }
  }
}
