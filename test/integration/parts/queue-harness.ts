/** A queue without a cluster, on a clock that tests set. */
import type { DeadRecord } from "../../../ts/parts/queue/dead-letters.ts";
import type { QueueCounts } from "../../../ts/parts/queue/head-queries.ts";
import { type JobOptions, newJob } from "../../../ts/parts/queue/job.ts";
import {
  type AddResult,
  type QueueCommand,
  type QueueQuery,
  queueModule,
  type WorkResult,
} from "../../../ts/parts/queue/module.ts";
import { readRecord } from "../../../ts/parts/queue/record.ts";
import { entryNumber, KIND, type QueueState } from "../../../ts/parts/queue/state.ts";

export const START = Date.UTC(2030, 0, 1);
export const LEASE = 10_000;
export const NO_OUTCOMES = { done: [], failed: [], back: [] };

/** A leased job. */
export interface TestJob {
  readonly data: unknown;
  readonly job: number;
  readonly token: number;
  readonly failures: number;
}

/** Runs the queue module on one value, as a shard would. */
export class QueueHarness {
  now = START;
  state: QueueState | undefined;

  add(data: unknown, options?: JobOptions): number {
    const answer = this.send({
      type: "add",
      jobs: [newJob(data, options)],
      isAgain: true,
    }) as AddResult;
    return answer.numbers![0]!;
  }

  take(want: number): TestJob[] {
    const { token, jobs } = this.work({ want });
    return jobs.map(([job, failures, record]) => {
      return { data: readRecord(record).data, job, token, failures };
    });
  }

  work(overrides: Partial<Extract<QueueCommand, { type: "work" }>>): WorkResult {
    const command = {
      type: "work",
      worker: "",
      ends: NO_OUTCOMES,
      want: 0,
      lease: LEASE,
      ...overrides,
    } as const;
    return this.send(command) as WorkResult;
  }

  done({ job, token }: TestJob, id?: string): void {
    this.work({
      ends: { ...NO_OUTCOMES, done: [id === undefined ? [job, token] : [job, token, id]] },
    });
  }

  fail({ job, token }: TestJob, delay: number | null, error = "failed"): void {
    this.work({ ends: { ...NO_OUTCOMES, failed: [[job, token, error, delay]] } });
  }

  back({ job, token }: TestJob): void {
    this.work({ ends: { ...NO_OUTCOMES, back: [[job, token]] } });
  }

  get wait(): number {
    return this.query("wait") as number;
  }

  get counts(): QueueCounts {
    return this.query("counts") as QueueCounts;
  }

  get dead(): DeadRecord[] {
    return this.query({ dead: 10_000 }) as DeadRecord[];
  }

  /** The queue's size in bytes and in entries, excluding padding and the ring of ended jobs. */
  get footprint(): [bytes: number, entries: number] {
    const keys = [...(this.state?.entries.keys() ?? [])];
    const used = keys.filter((key) =>
      [KIND.padding, KIND.ended].every((kind) => entryNumber(kind, key) === undefined),
    );
    return [this.state?.bytes ?? 0, used.length];
  }

  send(command: QueueCommand): unknown {
    const context = { now: this.now, random: Math.random };
    const [answer, , next] = queueModule.command(this.state, 1, "queue", command, context);
    this.state = next as QueueState;
    return answer;
  }

  query(query: QueueQuery): unknown {
    const context = { now: this.now, random: Math.random };
    return queueModule.query(this.state!, 1, "queue", query, context)[0];
  }
}
