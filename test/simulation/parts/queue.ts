/**
 * Every added job eventually completes or is dead-lettered, has one worker at a time, and is
 * deduplicated by id. Rejected jobs never run. This includes jobs that pass through the archive or
 * are added by transactions (docs/recipes/queues.md).
 */
import { preparedJobs } from "../../../ts/calls/transactions/jobs.ts";
import { type Job, openQueue, type Queue, type QueueWorker } from "../../../ts/parts/index.ts";
import type { Task, TaskProcess } from "../tasks/runner.ts";
import type { Owner } from "../virtual-time.ts";
import { LEASE_MS, Part } from "./part.ts";

const FAILED = 0.2;
/** Four jobs of this size make the head evict. */
const BALLAST = " ".repeat(700_000);
/** How long the last jobs may take, in milliseconds. */
const LAST_MS_MAX = 80_000;

export class QueueTasks extends Part<Queue<string>> {
  readonly name = "queue";
  private readonly added = new Set<string>();
  private readonly notAdded = new Set<string>();
  /** Jobs of transactions that may not have reached the head, where ids are compared. */
  private readonly inInbox = new Set<string>();
  /** The data of the jobs with generated ids. */
  private readonly names = new Map<string, string>();
  private readonly begun = new Set<string>();
  private readonly done = new Set<string>();
  private readonly workers = new Map<Owner, QueueWorker<string>>();
  private count = 0;

  private readonly work: Task = this.task("work", 1_000, async (queue, site) => {
    if (this.workers.has(site.owner)) return;
    const concurrency = this.tasks.chance.pick([1, 4, 20])!;
    const worker = queue.work((job) => this.handle(site, job), { concurrency });
    this.workers.set(site.owner, worker);
  });

  all(): Task[] {
    return [
      this.work,
      this.task("add", 300, (queue) => this.add(queue)),
      this.task("add large jobs", 6_000, (queue) => this.add(queue, BALLAST)),
      this.task("add in a transaction", 1_000, (queue, site) => this.addAtomically(queue, site)),
      this.task("add without an id", 1_000, (queue, site) => this.addWithoutId(queue, site)),
      this.task("get", 1_000, (queue) => this.get(queue)),
      this.task("retry all", 10_000, (queue) => queue.retryDead()),
      this.task("add again", 1_000, (queue) => this.addAgain(queue)),
      this.task("close a worker", 4_000, (_queue, { owner }) => this.close(owner)),
      this.task("retry", 3_000, async (queue) => {
        for (const { id } of await queue.dead(2)) await queue.retry(id);
      }),
    ];
  }

  async finish(): Promise<void> {
    const { tasks, time } = this;
    await tasks.succeed(this.work);
    await tasks.succeed(this.task("last look", 0, (queue, site) => this.check(queue, site)));
    for (const owner of this.workers.keys()) void time.as(owner, () => this.close(owner));
  }

  protected open({ kv }: TaskProcess): Promise<Queue<string>> {
    return openQueue(this.name, { kv, lease: LEASE_MS });
  }

  private newJob(padding = "") {
    const id = `job ${++this.count}`;
    const options = this.tasks.chance.pick([{}, { delay: 500 }, { priority: 1 }, { attempts: 1 }])!;
    return { data: id + padding, id, backoff: 100, ...options };
  }

  private add(queue: Queue<string>, padding = ""): Promise<void> {
    const length = padding === "" ? this.tasks.chance.pick([1, 1, 3])! : 5;
    const jobs = Array.from({ length }, () => this.newJob(padding));
    return this.record(jobs, async () => {
      const answers = await queue.addMany(jobs);
      if (answers.some(({ added }) => !added))
        throw new Error(`${jobs[0]?.id} is said to be there`);
    });
  }

  private addAtomically(queue: Queue<string>, { kv }: TaskProcess): Promise<void> {
    const { data, id, ...options } = this.newJob();
    const operation = kv.atomic().command(...queue.addCommand(data, { id, ...options }));
    this.inInbox.add(id);
    return this.record([{ id }], () => operation.commit());
  }

  /** Without a custom id, a job goes to the head unless that is full or the inbox has an earlier one. */
  private addWithoutId(queue: Queue<string>, { kv }: TaskProcess): Promise<void> {
    const { data, id: name, ...options } = this.newJob(this.tasks.chance.pick(["", "", BALLAST]));
    const command = queue.addCommand(data, options);
    const id = preparedJobs.get(command[2])!.id;
    this.names.set(id, name);
    this.inInbox.add(id);
    return this.record([{ id }], async () => {
      const result = this.tasks.chance.chance(0.5)
        ? (
            await kv
              .atomic()
              .command(...command)
              .commit()
          )[0]
        : await kv.transaction((tx) => tx.command(...command));
      if (result !== id) throw new Error(`${name} has the id ${id}, not ${result}`);
    });
  }

  private async record(
    jobs: readonly { id: string }[],
    add: () => Promise<unknown>,
  ): Promise<void> {
    try {
      await add();
      for (const { id } of jobs) this.added.add(id);
    } catch (error) {
      const isRefused = (error as { outcome?: string }).outcome === "not applied";
      if (isRefused) for (const { id } of jobs) this.notAdded.add(id);
      throw error;
    }
  }

  private async get(queue: Queue<string>): Promise<void> {
    const id = this.tasks.chance.pick([...this.added].filter((id) => !this.begun.has(id)));
    if (id === undefined || (await queue.get(id)) !== undefined || this.begun.has(id)) return;
    throw new Error(`${id} has not begun, but cannot be found`);
  }

  private async addAgain(queue: Queue<string>): Promise<void> {
    const id = this.tasks.chance.pick([...this.added]);
    if (id === undefined || this.inInbox.has(id) || !(await queue.add(id, { id })).added) return;
    // An id is remembered for an hour, by a clock that may jump.
    if (this.tasks.haveClocksAgreed) throw new Error(`${id} is added twice`);
  }

  private async close(owner: Owner): Promise<void> {
    const worker = this.workers.get(owner);
    this.workers.delete(owner);
    await worker?.close();
  }

  private async handle(site: TaskProcess, job: Job<string>): Promise<void> {
    const { id, data, signal } = job;
    if (data.trimEnd() !== (this.names.get(id) ?? id))
      this.time.fail(new Error(`${id} has the data of ${data.trimEnd()}`));
    this.begun.add(id);
    this.inInbox.delete(id);
    await this.hold(site, id, job);
    if (this.tasks.isRunning && this.tasks.chance.chance(FAILED)) throw new Error("this job fails");
    if (!signal.aborted) this.done.add(id);
  }

  private async check(queue: Queue<string>, { owner }: TaskProcess): Promise<void> {
    for (const end = this.time.now + LAST_MS_MAX; ; await this.time.pause(owner, 500)) {
      const counts = await queue.counts();
      if (counts.waiting + counts.delayed + counts.active === 0) break;
      if (this.time.now > end) throw new Error(`jobs are left: ${JSON.stringify(counts)}`);
    }
    const dead: string[] = [];
    let cursor: string | undefined;
    do {
      const page = await queue.list("dead", { cursor });
      dead.push(...page.jobs.map(({ id }) => id));
      ({ cursor } = page);
    } while (cursor !== undefined);
    const lost = [...this.added].find((id) => !this.done.has(id) && !dead.includes(id));
    if (lost !== undefined) throw new Error(`${lost} is neither done nor dead`);
    const phantom = [...this.notAdded].find((id) => this.begun.has(id));
    if (phantom !== undefined) throw new Error(`${phantom} was reported as not added`);
  }
}
