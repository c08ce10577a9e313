/**
 * The queue workload of a chaos node: a worker behind a backlog that reaches into the archive,
 * transactions that add jobs, and concurrent removals.
 *
 * A line of its history is an event and a job's id: "added", "not added", "ran" or "not removed".
 */
import { openSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { trackProgress } from "./progress.mjs";

/** The backlog is twice what the head holds. */
const BACKLOG = 600;
const DATA = "j".repeat(8_000);
const REFILL = 100;
const WORK_MS = 60;
const CONCURRENCY = 2;
const REMOVED_AT_ONCE = 5;
/** Beyond any jump of a wall clock, so that these jobs never become due. */
const REMOVED_DELAY_MS = 1e9;
const POLL_MS = 200;

export class QueueWork {
  /** `orders` is a keyspace whose module has the `set` command. */
  constructor(history, kv, queue, orders) {
    this.file = openSync(history, "a");
    this.kv = kv;
    this.queue = queue;
    this.orders = orders;
    this.session = `${process.pid}.${Math.floor(Math.random() * 1e6)}`;
    this.count = 0;
    this.loops = [];
    this.isRunning = false;
  }

  start() {
    this.isRunning = true;
    this.loops.push(
      this.work(),
      this.repeat("the producer of the backlog", 500, () => this.refill()),
      this.repeat("the producer with transactions", 60, () => this.order()),
      this.repeat("the remover of jobs", 400, () => this.addAndRemove()),
    );
  }

  async stop() {
    this.isRunning = false;
    await Promise.all(this.loops.splice(0));
  }

  /** Works until no job is left or `limit` milliseconds are over. Returns how many are left. */
  async drain(limit) {
    const worker = this.queue.work(({ id }) => this.write("ran", id), { concurrency: 50 });
    let left = Number.POSITIVE_INFINITY;
    for (const end = performance.now() + limit; left > 0 && performance.now() < end;) {
      await sleep(POLL_MS);
      const { waiting, active } = await this.queue.counts();
      left = waiting + active;
    }
    await worker.close();
    return left;
  }

  write(event, id) {
    writeSync(this.file, `\n${JSON.stringify([event, id])}\n`);
  }

  nextId() {
    return `${this.session}.${this.count++}`;
  }

  async repeat(name, pauseMs, work) {
    const progress = trackProgress(name);
    while (this.isRunning) {
      await work().then(progress.completed, (error) => {
        if (error.code === undefined) throw error;
      });
      await sleep(Math.random() * pauseMs);
    }
    progress.end();
  }

  async work() {
    const progress = trackProgress("the worker");
    const handle = async ({ id }) => {
      this.write("ran", id);
      await sleep(Math.random() * WORK_MS * 2);
      progress.completed();
    };
    const worker = this.queue.work(handle, { concurrency: CONCURRENCY });
    while (this.isRunning) await sleep(POLL_MS);
    progress.end();
    await worker.close();
  }

  async refill() {
    if ((await this.queue.counts()).waiting >= BACKLOG) return;
    const jobs = Array.from({ length: REFILL }, () => ({ data: DATA, id: this.nextId() }));
    await this.queue.addMany(jobs);
    for (const { id } of jobs) this.write("added", id);
  }

  async order() {
    const id = this.nextId();
    const operation = this.kv
      .atomic()
      .command(this.orders, `order-${this.count % 8}`, { name: "set", value: id })
      .command(...this.queue.addCommand(DATA, { id }));
    try {
      await operation.commit();
      this.write("added", id);
    } catch (error) {
      if (error.outcome === "not applied") this.write("not added", id);
      throw error;
    }
  }

  async addAndRemove() {
    const ids = Array.from({ length: REMOVED_AT_ONCE }, () => this.nextId());
    await this.queue.addMany(ids.map((id) => ({ data: DATA, id, delay: REMOVED_DELAY_MS })));
    await Promise.all(ids.map((id) => this.queue.remove(id)));
    for (const id of ids) if (await this.queue.get(id)) this.write("not removed", id);
  }
}
