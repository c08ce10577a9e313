/** Model-based tests of the queue module. */
import { expect, it } from "vitest";
import type { NewPage } from "../../../ts/parts/queue/legacy/pages.ts";
import { storedBytes } from "../../../ts/parts/queue/state.ts";
import { LEASE, QueueHarness, type TestJob } from "./queue-harness.ts";

/** Applies random operations to a queue and compares it with a simple list. */
class QueueModel {
  readonly queue = new QueueHarness();
  /** The waiting and delayed jobs. */
  readonly waiting = new Map<number, { priority: number; from: number }>();
  readonly pages: { name: string; page: NewPage }[] = [];
  private readonly priorities = new Map<number, number>();
  private active: TestJob[] = [];
  private seed: number;
  private readonly text: string;

  constructor(seed: number, bytes: number) {
    this.seed = seed;
    this.text = "x".repeat(bytes);
  }

  random(below: number): number {
    this.seed = (this.seed * 48_271) % 2_147_483_647;
    return this.seed % below;
  }

  add(): void {
    const priority = this.random(9) === 0 ? this.random(5) - 2 : 0;
    const delay = this.random(9) === 0 ? this.random(200) : 0;
    const job = this.queue.add(this.text, { priority, delay });
    this.priorities.set(job, priority);
    this.waiting.set(job, { priority, from: this.queue.now + delay });
  }

  take(): void {
    const { queue, waiting } = this;
    const want = this.random(6);
    const due = [...waiting].filter(([, { from }]) => from <= queue.now);
    due.sort(([a, x], [b, y]) => y.priority - x.priority || a - b);
    const activeMax = Math.ceil((6 * 1024 * 1024) / storedBytes(JSON.stringify([this.text])));
    const expected = due.slice(0, Math.min(want, activeMax - this.active.length));
    // Jobs ordered after a paged-out job wait until its page is loaded.
    const stop = this.pages[0]?.page.from ?? Number.POSITIVE_INFINITY;
    const isBehind = ([job, { priority }]: (typeof due)[0]) =>
      this.pages.length > 0 && (priority < 0 || (priority === 0 && job >= stop));
    const end = expected.findIndex(isBehind);
    const given = end < 0 ? expected : expected.slice(0, end);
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
    const id = `${job}`;
    const found = queue.send({ type: "remove", id });
    waiting.delete(job);
    if (found === true) return;
    const [number, page] = found as [number, string];
    const { jobs } = this.pages.find(({ name }) => name === page)!.page;
    expect(jobs.some(([other]) => other === job)).toBe(true);
    expect(number).toBe(job);
    const command = { type: "remove from page", id, job, page } as const;
    expect(queue.send(command)).toBe(true);
    expect(queue.send(command)).toBe(false);
  }

  /** Writes a page, possibly interleaved with other operations. */
  pageOut(): void {
    const page = this.queue.query("next page") as NewPage | null;
    if (page === null) return;
    if (this.random(3) === 0) this.remove();
    if (this.random(3) === 0) this.take();
    const name = `page ${this.random(1e9)}`;
    const command = { type: "release", name, page, writtenAt: this.queue.now } as const;
    expect(this.queue.send({ ...command, writtenAt: this.queue.now - 3_600_000 })).toBe(false);
    if (this.queue.send(command)) this.pages.push({ name, page });
  }

  pageIn(): void {
    const [first, second] = this.pages;
    const bring = ({ name, page }: { name: string; page: NewPage }) =>
      this.queue.send({ type: "bring", name, jobs: page.jobs });
    if (second !== undefined) expect(bring(second)).toBe(false);
    if (first === undefined) return;
    expect(bring(first)).toBe(true);
    expect(bring(first)).toBe(false);
    this.pages.shift();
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
      if (this.active.length === 0 && this.pages.length > 0) {
        this.pageIn();
        this.active = this.queue.take(100);
      }
      for (const { job } of this.active) expect(this.waiting.delete(job)).toBe(true);
    } while (this.active.length > 0 || this.pages.length > 0);
    expect(this.waiting.size).toBe(0);
    expect(this.queue.footprint).toEqual([0, 0]);
  }
}

it.each([
  ["few jobs", 1, 6_000],
  ["with paging", 20_000, 6_000],
])("matches the model under random operations: %s", (_, bytes, steps) => {
  const model = new QueueModel(5, bytes);
  let written = 0;
  for (let step = 0; step < steps; step++) {
    model.queue.now += model.random(3);
    // The backlog alternately grows and shrinks.
    const isGrowing = step % 3_000 < 1_500;
    const what = model.random(20);
    if (what < (isGrowing ? 12 : 3)) model.add();
    else if (what < 14) model.take();
    else if (what < 18) model.end();
    else if (what < 19) model.remove();
    else if (model.random(2) === 0) model.pageOut();
    else if (model.random(4) === 0) model.pageIn();
    written = Math.max(written, model.pages.length);
    if (step % 20 === 0) model.check();
  }
  expect(written).toBeGreaterThan(bytes > 1 ? 2 : -1);
  model.finish();
});
