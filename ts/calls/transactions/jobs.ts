/** Decides whether a transaction's jobs go to the heads of their queues (docs/internals/queues.md). */

import type { Key } from "../../base/codec/key.ts";
import type { CallOutcome } from "../../base/errors.ts";
import { TRANSACTION_BYTES_MAX } from "../../base/limits.ts";
import type { Coordinator } from "./coordinator.ts";
import { bytesOf, Plan, type PlannedKey } from "./plan.ts";

/** Leaves room for what a head writes besides its jobs. */
const BYTES_MAX: number = TRANSACTION_BYTES_MAX / 2;

/**
 * How a job enters its queue. `"inbox"`: the head cannot take it. `"behind"`: it goes to the inbox
 * only so that it overtakes no job there.
 */
export type JobRoute = "head" | "inbox" | "behind";

/** A job's way into its queue, from just before a commit. */
export interface JobDispatch {
  /** Reports the commit's outcome. Returns what its caller should wait for, which never rejects. */
  end(outcome: CallOutcome, waitMsMax: number): Promise<void> | undefined;
}

/**
 * A job that a queue has prepared as a command on a key of its inbox. The same command adds it on
 * the queue's head, unless that refuses it. On either key, the result is the job's id.
 */
export interface PreparedJob {
  /** The handle of the queue's keyspace. */
  readonly keyspace: unknown;
  readonly headKey: Key;
  readonly id: string;
  /** The route that it would take now. */
  readonly route: JobRoute;
  dispatch(route: JobRoute): JobDispatch;
}

/** The jobs by their commands, which stay plain data. */
export const preparedJobs: WeakMap<object, PreparedJob> = new WeakMap();

/** Returns the job that a command adds, if a queue has prepared it for this keyspace. */
export function preparedJobOf(keyspace: unknown, command: unknown): PreparedJob | undefined {
  const job = preparedJobs.get(command as object);
  return job?.keyspace === keyspace ? job : undefined;
}

/** A job, and its key in the inbox. */
export type PlannedJob = readonly [job: PreparedJob, key: PlannedKey];

/** An operation, by its key and its index there. */
export type Slot = readonly [key: PlannedKey, at: number];

/** The jobs of one commit. They all take the same route, which keeps their order. */
export class CommitJobs {
  private readonly jobs: readonly PlannedJob[];
  private dispatches: JobDispatch[] = [];
  /** While the jobs go to the heads: their commands there, by inbox key. */
  private readonly onHeads = new Map<PlannedKey, Slot>();

  constructor(jobs: readonly PlannedJob[]) {
    this.jobs = jobs;
  }

  get isEmpty(): boolean {
    return this.jobs.length === 0;
  }

  /** Whether a head has refused a job. */
  get isRefused(): boolean {
    return this.onHeads.values().some(([head]) => head.thrownBy !== undefined);
  }

  /** Returns where a planned operation runs. */
  locate(slot: Slot): Slot {
    return this.onHeads.get(slot[0]) ?? slot;
  }

  /**
   * Returns a commit's keys with the heads in place of the inbox keys, or `undefined` if the jobs go
   * to the inbox. A commit across groups would lock the heads for several rounds.
   */
  dispatch(keys: readonly PlannedKey[], coordinator: Coordinator): PlannedKey[] | undefined {
    const routes = this.jobs.map(([{ route }]) => route);
    const mayUseHeads = !routes.includes("inbox") && coordinator.hasSharedGroups;
    const replaced = mayUseHeads ? this.withHeads(keys, coordinator) : undefined;
    if (replaced === undefined || !coordinator.areInOneGroup(replaced)) this.take("inbox");
    else if (routes.includes("behind")) this.take("behind");
    else {
      this.take("head");
      return replaced;
    }
    return undefined;
  }

  /** Sends the jobs to the inbox, also if they were meant for the heads. */
  divert(): void {
    this.take("inbox");
  }

  /** As `JobDispatch.end`. */
  end(outcome: CallOutcome, waitMsMax = 0): Promise<unknown> | undefined {
    const waits = this.dispatches.splice(0).flatMap((it) => it.end(outcome, waitMsMax) ?? []);
    return waits.length === 0 ? undefined : Promise.all(waits);
  }

  private take(route: JobRoute): void {
    void this.end("not applied");
    if (route !== "head") this.onHeads.clear();
    this.dispatches = this.jobs.map(([job]) => job.dispatch(route));
  }

  private withHeads(
    keys: readonly PlannedKey[],
    { engine }: Coordinator,
  ): PlannedKey[] | undefined {
    if (bytesOf(keys) > BYTES_MAX) return undefined;
    const heads = new Plan();
    const others = new Set(keys);
    for (const [{ headKey }, key] of this.jobs) {
      if (key.read !== undefined || key.operations.length > 1) return undefined;
      const head = heads.key(engine, key.keyspace, headKey);
      this.onHeads.set(key, [head, head.operations.push(...key.operations) - 1]);
      others.delete(key);
    }
    if (others.values().some((key) => heads.find(key) !== undefined)) return undefined;
    return [...heads.keys, ...others];
  }
}
