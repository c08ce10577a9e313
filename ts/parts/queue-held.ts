/** The jobs that a worker has: it has those that it got together for the same time, by the same token. */
import { RaftKVError } from "../index.ts";
import { HELD } from "./part.ts";
import type { TakenJob } from "./queue-changes.ts";
import { readRecord } from "./queue-job.ts";

/** What a handler is told of its job. */
export interface Job<Data = unknown> {
  /** The one that it was added with, or else its number. */
  readonly id: string;
  readonly data: Data;
  /** 1 for the first one. What a process did not survive is the same attempt again. */
  readonly attempt: number;
  /**
   * Greater than that of everybody who had this job before. Hand it to whatever you change, and have that
   * refuse lower ones: a process that stood still may go on with a job that another one has by now.
   */
  readonly token: number;
  /** Aborted before another process can have the job. */
  readonly signal: AbortSignal;
}

/** So many times within a lease it looks whether jobs are to be renewed, or lost. */
const LOOKS = 8;

/** Jobs that came with one answer. */
export class Held {
  readonly token: number;
  /** When they were asked for, and until when they are the worker's, by `performance.now()`. */
  readonly since: number;
  until: number;
  isLost = false;
  /** How many of them have not ended. */
  private left: number;
  /** The signals that somebody has asked for. */
  private readonly heard = new Set<AbortController>();

  constructor(token: number, jobs: number, since: number, until: number) {
    this.token = token;
    this.left = jobs;
    this.since = since;
    this.until = until;
  }

  get isOver(): boolean {
    return this.left === 0 || this.isLost;
  }

  /** Others may have the jobs from now on. */
  lose(): void {
    this.isLost = true;
    for (const controller of this.heard) abort(controller);
    this.heard.clear();
  }

  /** Has a signal tell of that. */
  hear(controller: AbortController): void {
    if (this.isLost) abort(controller);
    else this.heard.add(controller);
  }

  /** A job has ended, whose signal tells of nothing any more. */
  end(controller?: AbortController): void {
    this.left--;
    if (controller !== undefined) this.heard.delete(controller);
  }
}

/** All jobs of a worker: those that take long are renewed, and those that are lost hear of it. */
export class Holdings {
  private readonly lease: number;
  private readonly renew: (tokens: readonly number[]) => Promise<readonly number[] | undefined>;
  private readonly looking: NodeJS.Timeout;
  private ending: NodeJS.Timeout | undefined;
  private all: Held[] = [];

  /** `renew` gives the tokens that are no longer the worker's; `undefined`: nobody knows. */
  constructor(lease: number, renew: Holdings["renew"]) {
    this.lease = lease;
    this.renew = renew;
    // It does not hold the process alive: that is the node's business.
    this.looking = setInterval(() => void this.look(), lease / LOOKS).unref();
  }

  /** Notes jobs that were asked for then. */
  add(token: number, jobs: number, askedAt: number): Held {
    const held = new Held(token, jobs, askedAt, askedAt + this.lease * HELD);
    this.all.push(held);
    return held;
  }

  /** There will be no others. */
  close(): void {
    clearInterval(this.looking);
    clearTimeout(this.ending);
  }

  /** All of them may be others' now. */
  lose(): void {
    for (const held of this.all) if (!held.isOver) held.lose();
  }

  /** Loses those whose time is over, and comes again for the next ones if no look does before. */
  private loseEnded(now: number): void {
    for (const held of this.all) if (now >= held.until && !held.isOver) held.lose();
    this.all = this.all.filter((held) => !held.isOver);
    const left = this.all.reduce((least, { until }) => Math.min(least, until - now), this.lease);
    clearTimeout(this.ending);
    if (left >= this.lease / LOOKS) return;
    this.ending = setTimeout(() => this.loseEnded(performance.now()), Math.ceil(left)).unref();
  }

  private async look(): Promise<void> {
    const now = performance.now();
    this.loseEnded(now);
    const old = this.all.filter(({ until }) => until - now < this.lease / 2);
    if (old.length === 0) return;
    const lost = await this.renew(old.map(({ token }) => token));
    for (const held of old) {
      if (lost?.includes(held.token)) held.lose();
      else if (lost !== undefined) held.until = now + this.lease * HELD;
    }
  }
}

/** A job of a worker, as its handler gets it. */
export class HeldJob<Data> implements Job<Data> {
  readonly id: string;
  readonly data: Data;
  readonly attempt: number;
  readonly token: number;
  readonly #held: Held;
  #controller: AbortController | undefined;

  constructor([number, failures, record]: TakenJob, held: Held) {
    const { data, settings } = readRecord(record);
    this.id = settings.id ?? String(number);
    this.data = data as Data;
    this.attempt = failures + 1;
    this.token = held.token;
    this.#held = held;
  }

  /** Most handlers never ask for it, and it costs more than all the rest. */
  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      this.#held.hear(this.#controller);
    }
    return this.#controller.signal;
  }

  /** Whether its handler has asked for the signal, and that is aborted. */
  static wasStopped(job: HeldJob<unknown>): boolean {
    return job.#controller?.signal.aborted === true;
  }

  /** Its handler is done with a job. */
  static end(job: HeldJob<unknown>): void {
    job.#held.end(job.#controller);
  }
}

function abort(controller: AbortController): void {
  controller.abort(new RaftKVError("TIMEOUT", "The job may be another process's now."));
}
