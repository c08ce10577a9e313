/**
 * Contention on one queue and one key. Workers get through a backlog that reaches into the archive,
 * while transactions add jobs and callers remove others. `ProgressChecker` watches all of them.
 */
import { preparedJobs } from "../../../ts/calls/transactions/jobs.ts";
import { openStore, type Store } from "../../../ts/index.ts";
import { openQueue, type Queue, type QueueWorker } from "../../../ts/parts/index.ts";
import type { Task, TaskProcess } from "../tasks/runner.ts";
import { isAwake, type Owner } from "../virtual-time.ts";
import { LEASE_MS, Part } from "./part.ts";

/** The backlog is twice what the head holds. */
const BACKLOG = 150;
const DATA = "j".repeat(32_000);
const REFILL = 50;
/** The share of the orders whose job has a custom id. */
const CUSTOM_IDS = 0.1;
const WORK_MS_MAX = 100;
const REMOVED_AT_ONCE = 5;
/** Beyond any jump of a wall clock, so that these jobs never become due. */
const REMOVED_DELAY_MS = 1e9;
/** How long the last jobs may take, in milliseconds. */
const LAST_MS_MAX = 60_000;

interface Shop {
  readonly queue: Queue<string>;
  readonly orders: Store<number>;
}

export class BacklogTasks extends Part<Shop> {
  readonly name = "backlog";
  /** The acknowledged jobs that have not begun. */
  private readonly waiting = new Set<string>();
  private readonly notAdded = new Set<string>();
  private readonly begun = new Set<string>();
  private readonly workers = new Map<Owner, QueueWorker<string>>();
  private count = 0;

  private readonly work: Task = this.task("work", 300, async ({ queue }, site) => {
    if (!this.workers.has(site.owner)) this.workers.set(site.owner, this.startWorker(queue, site));
  });

  all(): Task[] {
    const order = this.task("order", 20, (shop, site) => this.order(shop, site));
    const count = this.task("count", 1, ({ orders }) => orders.increment("hits"));
    const callers = [
      this.task("refill", 200, ({ queue }) => this.refill(queue)),
      ...[order, order, count],
      this.task("add and remove", 200, ({ queue }) => this.addAndRemove(queue)),
      this.task("reset the count", 200, ({ orders }) =>
        orders.transaction(async (tx) => {
          await tx.increment("total", (await tx.get("hits")) ?? 0);
          await tx.set("hits", 0);
        }),
      ),
    ];
    return [this.work, ...callers.map((task): Task => ({ ...task, mustProgress: true }))];
  }

  async finish(): Promise<void> {
    const { tasks, time, waiting } = this;
    await tasks.succeed(this.work);
    if (!(await time.run(LAST_MS_MAX, () => waiting.size === 0)))
      throw new Error(`${waiting.size} jobs never ran, such as ${[...waiting][0]}`);
    const phantom = [...this.notAdded].find((id) => this.begun.has(id));
    if (phantom !== undefined) throw new Error(`${phantom} was reported as not added`);
    for (const [owner, worker] of this.workers) void time.as(owner, () => worker.close());
  }

  protected async open({ kv }: TaskProcess): Promise<Shop> {
    const queue = await openQueue<string>(this.name, { kv, lease: LEASE_MS });
    return { queue, orders: await openStore<number>({ kv, name: `${this.name}-orders` }) };
  }

  private startWorker(queue: Queue<string>, site: TaskProcess): QueueWorker<string> {
    const { tasks, waiting } = this;
    const completed = tasks.progress.track({
      name: `the worker at ${site.name}`,
      isBusy: () =>
        tasks.isRunning &&
        isAwake(site.owner) &&
        site.lifecycle.activeCore() !== undefined &&
        waiting.size >= REFILL,
    });
    return queue.work(async ({ id }) => {
      waiting.delete(id);
      this.begun.add(id);
      await tasks.sleep(site, tasks.isRunning ? WORK_MS_MAX : 0);
      completed();
    });
  }

  private newIds(length: number): string[] {
    return Array.from({ length }, () => `job ${++this.count}`);
  }

  private added(id: string): void {
    if (!this.begun.has(id)) this.waiting.add(id);
  }

  private async refill(queue: Queue<string>): Promise<void> {
    if ((await queue.counts()).waiting >= BACKLOG) return;
    const ids = this.newIds(REFILL);
    await queue.addMany(ids.map((id) => ({ data: DATA, id })));
    for (const id of ids) this.added(id);
  }

  private async order({ queue, orders }: Shop, { kv }: TaskProcess): Promise<void> {
    // Only a job without a custom id can go straight to the head.
    const [custom] = this.newIds(1);
    const isCustom = this.tasks.chance.chance(CUSTOM_IDS);
    const command = queue.addCommand("order", isCustom ? { id: custom } : {});
    const id = preparedJobs.get(command[2])!.id;
    const operation = orders.atomic(kv.atomic().command(...command));
    try {
      await operation.set(["orders", this.count % 8], this.count).commit();
      this.added(id);
    } catch (error) {
      if ((error as { outcome?: string }).outcome === "not applied") this.notAdded.add(id);
      throw error;
    }
  }

  private async addAndRemove(queue: Queue<string>): Promise<void> {
    const ids = this.newIds(REMOVED_AT_ONCE);
    await queue.addMany(ids.map((id) => ({ data: DATA, id, delay: REMOVED_DELAY_MS })));
    await Promise.all(ids.map((id) => queue.remove(id)));
    for (const id of ids)
      if ((await queue.get(id)) !== undefined) throw new Error(`${id} is found after its removal`);
  }
}
