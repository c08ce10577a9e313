/** Model-based tests of the queue module. */
import { expect, it } from "vitest";
import { LEASE, QueueHarness, type TestJob } from "./queue-harness.ts";

/** Applies random operations to a queue and compares it with a simple list. */
class QueueModel {
  readonly queue = new QueueHarness();
  /** The waiting and delayed jobs. */
  readonly waiting = new Map<number, { priority: number; from: number }>();
  private readonly priorities = new Map<number, number>();
  private active: TestJob[] = [];
  private seed = 5;

  random(below: number): number {
    this.seed = (this.seed * 48_271) % 2_147_483_647;
    return this.seed % below;
  }

  add(): void {
    const priority = this.random(9) === 0 ? this.random(5) - 2 : 0;
    const delay = this.random(9) === 0 ? this.random(200) : 0;
    const job = this.queue.add("x", { priority, delay });
    this.priorities.set(job, priority);
    this.waiting.set(job, { priority, from: this.queue.now + delay });
  }

  take(): void {
    const { queue, waiting } = this;
    const want = this.random(6);
    const due = [...waiting].filter(([, { from }]) => from <= queue.now);
    due.sort(([a, x], [b, y]) => y.priority - x.priority || a - b);
    const given = due.slice(0, want);
    const got = queue.take(want);
    expect(got.map(({ job }) => job)).toEqual(given.map(([job]) => job));
    for (const { job } of got) waiting.delete(job);
    this.active.push(...got);
  }

  end(): void {
    const [one] = this.active.splice(this.random(this.active.length), 1);
    if (one === undefined) return;
    const outcome = this.random(6);
    const delay = this.random(2) * this.random(100);
    if (outcome === 0) this.queue.back(one);
    else if (outcome === 1) this.queue.fail(one, delay);
    else this.queue.done(one);
    if (outcome > 1) return;
    const from = this.queue.now + (outcome === 0 ? 0 : delay);
    this.waiting.set(one.job, { priority: this.priorities.get(one.job)!, from });
  }

  remove(): void {
    const { queue, waiting } = this;
    const job = [...waiting.keys()][this.random(waiting.size)];
    if (job === undefined) return;
    expect(queue.send({ type: "remove", id: `${job}` })).toBe(true);
    waiting.delete(job);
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
    do {
      for (const one of this.active) this.queue.done(one);
      this.active = this.queue.take(100);
      for (const { job } of this.active) expect(this.waiting.delete(job)).toBe(true);
    } while (this.active.length > 0);
    expect(this.waiting.size).toBe(0);
    expect(this.queue.footprint).toEqual([0, 0]);
  }
}

it("matches the model under random operations", () => {
  const model = new QueueModel();
  for (let step = 0; step < 6_000; step++) {
    model.queue.now += model.random(3);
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
