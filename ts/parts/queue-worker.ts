/**
 * Works on the jobs of a queue in this process.
 *
 * What became of jobs, and how many others it wants, it says in one command for all that came together. Of
 * jobs that take no time it has some more at hand than it works on, or the way to the queue would set its
 * pace; those that it does not come to soon it gives back.
 */
import { AsyncResource } from "node:async_hooks";
import { type DelayCloseOptions, RaftKVError } from "../index.ts";
import type { TakenJob } from "./queue-changes.ts";
import { NewEnds } from "./queue-ends.ts";
import { type Held, HeldJob, Holdings, type Job } from "./queue-held.ts";
import { delayAfter, textOf } from "./queue-job.ts";
import type { Ends, QueueCommand, WorkAnswer } from "./queue-module.ts";

/** What is done with a job. It may be async; a job for which it throws or rejects has failed. */
export type JobHandler<Data> = (job: Job<Data>) => unknown;

/** What a worker acts through. */
export interface WorkerPorts {
  /** For how long others leave its jobs alone without word of it, in milliseconds. */
  readonly lease: number;
  command<Answer>(command: QueueCommand): Promise<Answer>;
  /** Resolves once there may be work. */
  untilWork(signal: AbortSignal): Promise<void>;
  /** Brings jobs nearer that wait behind many others. */
  bring(...pages: string[]): Promise<void>;
  /** Makes room for these. */
  makeRoom(): Promise<void>;
  /** Tells people that there is none to be made. */
  warn(): void;
  delayClose(options: DelayCloseOptions): () => void;
  /** It takes no jobs any more. */
  closed(worker: { wake(): void }): void;
}

/** How many jobs it has at hand: those that it can do within this time. */
const AHEAD_MS = 10;
const AHEAD_MAX = 1_000;
/** After so long it gives back what it has not begun. */
const BACK_MS = 100;
/** How many commands are under way at a time: with more of them each would say less. */
const FLIGHTS_MAX = 2;
const RETRY_MS = 250;
/** For so long it wants no word of jobs after it has asked: in a busy queue all workers would race for each. */
const BUSY_MS = 5;
/** After these the node takes no commands any more. */
const OVER: ReadonlySet<string> = new Set(["CLOSED", "NOT_ACTIVE", "NO_SUCH_KEYSPACE"]);

/** See the head of this file. Made by `Queue.work`. */
export class QueueWorker<Data = unknown> implements AsyncDisposable {
  private readonly ports: WorkerPorts;
  private readonly handler: JobHandler<Data>;
  private readonly concurrency: number;
  private readonly holdings: Holdings;
  /** Jobs that it has not begun. */
  private line: (readonly [job: TakenJob, held: Held])[] = [];
  private ends = new NewEnds();
  private running = 0;
  /** Jobs that it has asked for in commands under way. */
  private asked = 0;
  private flights = 0;
  /** About how many milliseconds a job takes. */
  private pace = Number.POSITIVE_INFINITY;
  /** May there be jobs for it? */
  private isHungry = true;
  private wakes = 0;
  /** Since when it waits for the event loop's turn. */
  private scheduledAt: number | undefined;
  /** Ends its wait for jobs. */
  private resting: (() => void) | undefined;
  private leaving: NodeJS.Timeout | undefined;
  /** Since when no command has arrived. */
  private failingSince: number | undefined;
  private isOver = false;
  private closing: Promise<void> | undefined;
  private hasClosed: (() => void) | undefined;
  /** Its node need not wait for it any more. */
  private readonly done: (() => void) | undefined;
  private nodeCloses = false;

  /** @internal made by `Queue.work` */
  constructor(ports: WorkerPorts, handler: JobHandler<Data>, concurrency: number) {
    this.ports = ports;
    // Else it would run in the context of whichever request has last added a job.
    this.handler = AsyncResource.bind(handler);
    this.concurrency = concurrency;
    this.holdings = new Holdings(ports.lease, (tokens) => this.renew(tokens));
    const finish = () => {
      this.nodeCloses = true;
      void this.close();
    };
    try {
      this.done = ports.delayClose({ finish, stop: () => this.holdings.lose() });
      this.schedule();
    } catch {
      this.end();
    }
  }

  /** Takes no more jobs, and resolves when those are over that it works on. Repeated calls are harmless. */
  close(): Promise<void> {
    this.closing ??= new Promise((resolve) => {
      this.hasClosed = resolve;
      this.ports.closed(this);
      this.endRest();
      this.giveBack();
      this.schedule();
      this.settle();
    });
    return this.closing;
  }

  /** Closes the worker: for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** @internal There may be jobs: it asks now, and so in one write with what was sent before. */
  wake(): void {
    this.endRest();
    this.wakes++;
    this.isHungry = true;
    this.turn();
  }

  /** How many jobs it would take. */
  private get room(): number {
    if (this.closing !== undefined) return 0;
    const ahead = Math.min(AHEAD_MAX, Math.floor((this.concurrency * AHEAD_MS) / this.pace));
    const has = this.running + this.line.length + this.asked;
    return Math.max(0, this.concurrency + ahead - has);
  }

  /** Has a command sent once all is known that this turn of the event loop brings. */
  private schedule(): void {
    if (this.scheduledAt !== undefined || this.isOver) return;
    this.scheduledAt = performance.now();
    setImmediate(() => {
      this.scheduledAt = undefined;
      this.turn();
      this.begin();
    });
  }

  private turn(): void {
    const { room: want, ends } = this;
    const hasNews = !ends.isEmpty || (want > 0 && this.isHungry);
    if (hasNews && this.flights < FLIGHTS_MAX && !this.isOver) void this.send(want);
  }

  private async send(want: number): Promise<void> {
    const { ends, wakes } = this;
    const { lease } = this.ports;
    this.ends = new NewEnds();
    this.asked += want;
    this.flights++;
    // The answer tells as much; and a query beside a command has the leader keep a second copy of the queue.
    this.endRest();
    const askedAt = performance.now();
    let answer: WorkAnswer | undefined;
    try {
      const said = { done: ends.done, failed: ends.failed, back: ends.back };
      const command = { type: "work", ends: said, want, lease } as const;
      answer = await this.ports.command<WorkAnswer>(command);
      this.failingSince = undefined;
    } catch (error) {
      this.fail(error, ends);
    }
    this.flights--;
    this.asked -= want;
    if (answer !== undefined) {
      if (answer.jobs.length > 0) this.take(answer, askedAt);
      const { page, more = [] } = answer;
      if (page !== null) void this.wakeAfter(this.ports.bring(page, ...more));
      if (answer.noRoom === "relieve") void this.wakeAfter(this.ports.makeRoom());
      if (answer.noRoom === "warn") this.ports.warn();
      if (want > 0 && answer.jobs.length < want && answer.wait > 0 && wakes === this.wakes) {
        this.isHungry = false;
      }
      this.schedule();
    }
    if (!this.isHungry && this.flights === 0) this.rest(BUSY_MS);
    this.settle();
  }

  private take({ token, jobs }: WorkAnswer, askedAt: number): void {
    const held = this.holdings.add(token, jobs.length, askedAt);
    for (const job of jobs) this.line.push([job, held]);
    // By an answer that took so long they are about to be lost.
    if (this.closing !== undefined || performance.now() > held.until) this.giveBack();
    this.begin();
    this.leaveLater();
  }

  private async wakeAfter(paging: Promise<void>): Promise<void> {
    try {
      await paging;
      this.wake();
    } catch (error) {
      // Whoever asks next, in a second, is told of the page again.
      this.afterError(error);
    }
  }

  private begin(): void {
    while (this.running < this.concurrency) {
      const [, first] = this.line[0] ?? [];
      if (first === undefined) return;
      const now = performance.now();
      // Jobs that wait for nothing would follow one another without end.
      if (now - (this.scheduledAt ?? now) > AHEAD_MS) return;
      // After a handler that held up the event loop no timer has yet found that jobs are lost.
      if (now > first.until) this.giveBack();
      const next = this.line.shift();
      if (next === undefined) return;
      if (next[1].isLost) continue;
      this.running++;
      void this.work(...next);
    }
  }

  private async work(taken: TakenJob, held: Held): Promise<void> {
    const begunAt = performance.now();
    const job = new HeldJob<Data>(taken, held);
    const { handler } = this;
    let failure: { readonly thrown: unknown } | undefined;
    try {
      await handler(job);
    } catch (thrown) {
      failure = { thrown };
    }
    this.note(taken, job, held.token, failure);
    HeldJob.end(job);
    const took = performance.now() - begunAt;
    this.pace = this.pace === Number.POSITIVE_INFINITY ? took : this.pace + (took - this.pace) / 16;
    this.running--;
    this.begin();
    this.schedule();
    this.settle();
  }

  /** Has the next command say what became of a job. */
  private note(
    [number, failures, record]: TakenJob,
    job: HeldJob<Data>,
    token: number,
    failure: { readonly thrown: unknown } | undefined,
  ): void {
    const { done, failed, back } = this.ends;
    // Who may have stopped at the signal has neither done the job nor failed: it comes again after its lease.
    const wasStopped = HeldJob.wasStopped(job);
    if (failure === undefined && !wasStopped) {
      done.push(job.id === String(number) ? [number, token] : [number, token, job.id]);
    } else if (this.nodeCloses) {
      // In a process that shuts down much fails that is not the job's fault.
      back.push([number, token]);
    } else if (failure !== undefined && !wasStopped) {
      const { thrown } = failure;
      failed.push([number, token, textOf(thrown), delayAfter(thrown, failures + 1, record)]);
    }
  }

  private leaveLater(): void {
    if (this.line.length === 0 || this.leaving !== undefined) return;
    this.leaving = setTimeout(() => {
      this.leaving = undefined;
      this.leave();
    }, BACK_MS / 2).unref();
  }

  /** Gives back what has waited here for too long: others may have time for it. */
  private leave(): void {
    const [, oldest] = this.line[0] ?? [];
    if (oldest !== undefined && performance.now() - oldest.since > BACK_MS) {
      this.pace = Math.max(this.pace, BACK_MS);
      // Jobs that are on their way would overtake them.
      if (this.asked === 0) this.giveBack();
    }
    this.leaveLater();
  }

  /** Gives back all that it has not begun. */
  private giveBack(): void {
    for (const [[number], held] of this.line) {
      this.ends.back.push([number, held.token]);
      held.end();
    }
    if (this.line.length > 0) this.schedule();
    this.line = [];
  }

  private async renew(tokens: readonly number[]): Promise<readonly number[] | undefined> {
    const { command, lease } = this.ports;
    try {
      return await command<readonly number[]>({ type: "renew", tokens, lease });
    } catch (error) {
      // The next one may reach the cluster in time.
      this.afterError(error);
      return undefined;
    }
  }

  /** Wakes it once there may be jobs, after so many milliseconds at the earliest. */
  private rest(pause: number): void {
    if (this.resting !== undefined || this.closing !== undefined || this.isOver) return;
    const timer = setTimeout(() => void this.awaitWork(), pause).unref();
    this.resting = () => clearTimeout(timer);
  }

  private async awaitWork(): Promise<void> {
    const waiting = new AbortController();
    this.resting = () => waiting.abort("over");
    try {
      await this.ports.untilWork(waiting.signal);
      this.wake();
    } catch (error) {
      if (waiting.signal.aborted) return;
      this.endRest();
      this.rest(this.afterError(error));
    }
  }

  private endRest(): void {
    this.resting?.();
    this.resting = undefined;
  }

  /** What it had to say was not heard, or nobody knows. */
  private fail(error: unknown, ends: Ends): void {
    this.failingSince ??= performance.now();
    // Applied all the same, it does nothing the second time. After a lease the jobs are nobody's any more.
    if (performance.now() - this.failingSince < this.ports.lease) this.ends.add(ends);
    if (this.afterError(error) > 0) setTimeout(() => this.schedule(), RETRY_MS).unref();
  }

  /** When to try again, in milliseconds; below 0: never. */
  private afterError(error: unknown): number {
    if (!(error instanceof RaftKVError && OVER.has(error.code))) return RETRY_MS;
    this.end();
    return -1;
  }

  /** The node takes no commands any more: others will get the jobs. */
  private end(): void {
    this.isOver = true;
    this.endRest();
    this.line = [];
    this.holdings.lose();
    this.settle();
  }

  private settle(): void {
    const isIdle = this.running === 0 && this.flights === 0 && this.ends.isEmpty;
    if (this.running > 0 || !(isIdle || this.isOver)) return;
    if (!this.isOver && this.hasClosed === undefined) return;
    this.holdings.close();
    this.done?.();
    this.hasClosed?.();
  }
}
