/** Model-based tests of the queue module. */
import { expect, it } from "vitest";
import { LEASE, QueueHarness, type TestJob } from "./queue-harness.ts";

/** A job's id is its first number. `due` is set while it is delayed. */
interface ModelJob {
  readonly id: number;
  readonly priority: number;
  due?: { readonly at: number; readonly isRetry: boolean } | undefined;
}

/** Applies random operations to a queue and compares it with a simple list. */
class QueueModel {
  readonly queue = new QueueHarness();
  /** The waiting and delayed jobs, by their current number. */
  readonly waiting = new Map<number, ModelJob>();
  private readonly leased = new Map<number, ModelJob>();
  private lastNumber = 0;
  private active: TestJob[] = [];
  private seed = 5;

  random(below: number): number {
    this.seed = (this.seed * 48_271) % 2_147_483_647;
    return this.seed % below;
  }

  /** Lets time pass, and queues the jobs that become due. */
  advance(): void {
    const { queue, waiting } = this;
    queue.now += this.random(3);
    const due = [...waiting].filter(([, job]) => job.due !== undefined && job.due.at <= queue.now);
    if (due.length === 0) return;
    queue.send({ type: "expire" });
    due.sort(([a, x], [b, y]) => x.due!.at - y.due!.at || a - b);
    for (const [number, job] of due) {
      waiting.delete(number);
      this.enqueue(number, job, job.due!.isRetry);
    }
  }

  /** A retry goes to the end of the line, with a new number if that takes one. */
  private enqueue(number: number, job: ModelJob, isRetry: boolean): void {
    const hasOthers = this.waiting.values().some(({ due }) => due === undefined);
    const isRenumbered = isRetry && hasOthers && number < this.lastNumber;
    this.waiting.set(isRenumbered ? ++this.lastNumber : number, { ...job, due: undefined });
  }

  add(): void {
    const priority = this.random(9) === 0 ? this.random(5) - 2 : 0;
    const delay = this.random(9) === 0 ? this.random(200) : 0;
    const id = this.queue.add("x", { priority, delay });
    expect(id).toBe(++this.lastNumber);
    const due = delay === 0 ? undefined : { at: this.queue.now + delay, isRetry: false };
    this.waiting.set(id, { id, priority, due });
  }

  take(): void {
    const { queue, waiting } = this;
    const want = this.random(6);
    const ready = [...waiting].filter(([, { due }]) => due === undefined);
    ready.sort(([a, x], [b, y]) => y.priority - x.priority || a - b);
    const given = ready.slice(0, want);
    const got = queue.take(want);
    expect(got.map(({ job }) => job)).toEqual(given.map(([job]) => job));
    for (const [number, job] of given) {
      waiting.delete(number);
      this.leased.set(number, job);
    }
    this.active.push(...got);
  }

  end(): void {
    const [one] = this.active.splice(this.random(this.active.length), 1);
    if (one === undefined) return;
    const outcome = this.random(6);
    const delay = this.random(2) * this.random(100);
    if (outcome === 0) this.queue.back(one);
    else if (outcome === 1) this.queue.fail(one, delay);
    else this.complete(one);
    if (outcome > 1) return;
    const job = this.leased.get(one.job)!;
    if (outcome === 0 || delay === 0) this.enqueue(one.job, job, outcome === 1);
    else this.waiting.set(one.job, { ...job, due: { at: this.queue.now + delay, isRetry: true } });
  }

  /** Like a worker, it reports the id that a renumbered job has in its record. */
  private complete(one: TestJob): void {
    const { id } = this.leased.get(one.job)!;
    this.queue.done(one, id === one.job ? undefined : `${id}`);
  }

  remove(): void {
    const { queue, waiting } = this;
    const [number, job] = [...waiting][this.random(waiting.size)] ?? [];
    if (number === undefined) return;
    expect(queue.send({ type: "remove", id: `${job!.id}` })).toBe(true);
    waiting.delete(number);
  }

  check(): void {
    const { active, delayed, waiting } = this.queue.counts;
    expect([active, delayed + waiting]).toEqual([this.active.length, this.waiting.size]);
    // No lease expires in this model.
    const tokens = [...new Set(this.active.map(({ token }) => token))];
    expect(this.queue.send({ type: "renew", tokens, lease: LEASE })).toEqual([]);
  }

  /** Completes all remaining jobs. */
  finish(): void {
    this.queue.now += 1_000;
    this.advance();
    while (this.waiting.size + this.active.length > 0) {
      this.take();
      for (const one of this.active.splice(0)) this.complete(one);
    }
    expect(this.queue.take(1)).toEqual([]);
    expect(this.queue.footprint).toEqual([0, 0]);
  }
}

it("matches the model under random operations", () => {
  const model = new QueueModel();
  for (let step = 0; step < 6_000; step++) {
    model.advance();
    // The backlog alternately grows and shrinks.
    const isGrowing = step % 3_000 < 1_500;
    const what = model.random(20);
    if (what < (isGrowing ? 12 : 3)) model.add();
    else if (what < 14) model.take();
    else if (what < 18) model.end();
    else if (what < 19) model.remove();
    if (step % 20 === 0) model.check();
  }
  model.finish();
});
