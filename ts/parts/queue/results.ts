/** Waiting for a job's result. */

import { optionError } from "../../base/validation.ts";
import { RaftKVError } from "../../node/core-api.ts";
import { HEAD_KEY } from "./archive/keys.ts";
import type { HeadView } from "./head-queries.ts";
import { type JobRecord, readRecord } from "./job.ts";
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

/** Waits until a job has completed and returns its result. */
export async function waitForResult(
  store: QueueStore,
  id: string,
  signal: AbortSignal | undefined,
): Promise<unknown> {
  for (;;) {
    const found = await store.locate(id);
    if (found === undefined) throw notFound(store.keyspace.name, id);
    const { state, records, result, error = "" } = found.job;
    if (state === "completed") return readRecord(result as JobRecord).data;
    if (state === "dead") throw new JobFailedError(id, error);
    if (readRecord(records[0] as JobRecord).settings.keepResult === undefined) {
      throw optionError(`The job ${id} will have no result. Add it with the option keepResult.`);
    }
    // An archived job can change only through a move.
    const version = found.archived?.view.version;
    const hasChanged = (answer: unknown) => {
      const view = answer as HeadView | undefined;
      if (view?.state === undefined) return version === undefined || view?.version !== version;
      return view.state === "completed" || view.state === "dead";
    };
    await store.keyspace.waitFor(HEAD_KEY, { view: "state", id, dead: 0 }, hasChanged, { signal });
  }
}

function notFound(keyspace: string, id: string): RaftKVError {
  const message = `The queue ${keyspace} has no job ${id}. A completed job exists only for the time given by its option keepResult.`;
  return new RaftKVError("NOT_FOUND", message, { keyspace, outcome: "not applied" });
}
