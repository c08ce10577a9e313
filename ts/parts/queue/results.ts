/** Waiting for a job's result. */

import { forgetAborted, onceAborted } from "../../base/flow/abort-signals.ts";
import { pause } from "../../base/flow/deadline.ts";
import { optionError } from "../../base/validation.ts";
import { RaftKVError } from "../../node/core-api.ts";
import { HEAD_KEY } from "./archive/keys.ts";
import type { EndedJobs } from "./ended-jobs.ts";
import type { HeadView } from "./head-queries.ts";
import { type JobRecord, readRecord } from "./record.ts";
import type { QueueStore } from "./store.ts";

/** The rejection of `Queue.waitForResult` for a job that failed permanently. */
export class JobFailedError extends Error {
  override readonly name: string = "JobFailedError";
  /** The job's id. */
  readonly id: string;

  /** @internal Created by `Queue.waitForResult`. */
  constructor(id: string, error: string) {
    super(`The job ${id} failed: ${error}`);
    this.id = id;
  }
}

/** Ends a waiter's pause. It then looks its job up again, unless the queue cannot be read. */
type Wake = (failure?: { readonly error: unknown }) => void;

/** The polling interval while the queue has no head. */
const BLIND_POLL_MS = 100;

/** A process's waits for results. They share one wait on the head (`ended-jobs.ts`). */
export class ResultWaiters {
  private readonly store: QueueStore;
  private readonly waiting = new Map<string, Set<Wake>>();
  /** Jobs that end after `ready` has resolved wake their waiters. */
  private following:
    | { readonly ready: Promise<unknown>; readonly stop: AbortController }
    | undefined;

  constructor(store: QueueStore) {
    this.store = store;
  }

  /** Waits until a job has completed and returns its result. */
  async wait(id: string, signal: AbortSignal | undefined): Promise<unknown> {
    let wake: Wake = () => {};
    const listener: Wake = (failure) => wake(failure);
    const listeners = this.waiting.get(id) ?? new Set();
    this.waiting.set(id, listeners.add(listener));
    if (signal !== undefined) onceAborted(signal, listener);
    try {
      for (;;) {
        const woken = new Promise<Parameters<Wake>[0]>((resolve) => {
          wake = resolve;
        });
        await this.follow();
        const result = await this.resultOf(id);
        if (result !== undefined) return readRecord(result).data;
        const failure = signal?.aborted ? undefined : await woken;
        if (signal?.aborted) throw aborted(this.store.keyspace.name, id, signal.reason);
        if (failure !== undefined) throw failure.error;
      }
    } finally {
      if (signal !== undefined) forgetAborted(signal, listener);
      listeners.delete(listener);
      if (listeners.size === 0) this.waiting.delete(id);
      if (this.waiting.size === 0) this.stopFollowing();
    }
  }

  /** Returns `undefined` if the result is yet to come, and throws if it cannot. */
  private async resultOf(id: string): Promise<JobRecord | undefined> {
    const found = await this.store.locate(id);
    if (found === undefined) throw notFound(this.store.keyspace.name, id);
    const { state, records, result, error = "" } = found.job;
    if (state === "completed") return result;
    if (state === "dead") throw new JobFailedError(id, error);
    if (readRecord(records[0] as JobRecord).settings.keepResult !== undefined) return undefined;
    throw optionError(`The job ${id} will have no result. Add it with the option keepResult.`);
  }

  private follow(): Promise<unknown> {
    if (this.following !== undefined) return this.following.ready;
    const stop = new AbortController();
    const ready = this.store.view({ view: "ended", after: null });
    this.following = { ready, stop };
    ready
      .then((view) => this.wakeEnded(view?.ended?.position ?? null, stop.signal))
      .catch((error: unknown) => {
        if (stop.signal.aborted) return;
        this.stopFollowing();
        this.wake(this.waiting.keys(), { error });
      });
    return ready;
  }

  private stopFollowing(): void {
    this.following?.stop.abort("over");
    this.following = undefined;
  }

  private async wakeEnded(start: number | null, signal: AbortSignal): Promise<void> {
    const { keyspace } = this.store;
    const endedIn = (view: unknown): EndedJobs | undefined => (view as HeadView | undefined)?.ended;
    for (let after = start; !signal.aborted;) {
      const query = { view: "ended", after, dead: 0 } as const;
      const hasNews = (view: unknown) => endedIn(view)?.ids?.length !== 0;
      const ended = endedIn(await keyspace.waitFor(HEAD_KEY, query, hasNews, { signal }));
      if (ended === undefined) await pause(BLIND_POLL_MS, signal);
      after = ended?.position ?? null;
      this.wake(ended?.ids ?? this.waiting.keys());
    }
  }

  private wake(ids: Iterable<string>, failure?: Parameters<Wake>[0]): void {
    for (const id of ids) for (const listener of this.waiting.get(id) ?? []) listener(failure);
  }
}

function aborted(keyspace: string, id: string, cause: unknown): RaftKVError {
  const message = `The wait for the result of the job ${id} was aborted.`;
  return new RaftKVError("ABORTED", message, { keyspace, cause, outcome: "not applied" });
}

function notFound(keyspace: string, id: string): RaftKVError {
  const message = `The queue ${keyspace} has no job ${id}. It was never added, was removed or drained, or has completed and is not kept (see the option keepResult).`;
  return new RaftKVError("NOT_FOUND", message, { keyspace, outcome: "not applied" });
}
