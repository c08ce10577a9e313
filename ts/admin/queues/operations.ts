/** The queue operations of the CLI and the dashboard. */
import { ENDED, within } from "../../base/flow/deadline.ts";
import { invalidInput, requireString } from "../input.ts";
import { withKeyspace } from "../lookup.ts";
import type { Json } from "../types.ts";
import { type QueuePorts, readStatus } from "./monitor.ts";
import type { ManagedQueue, StoredJob } from "./ports.ts";
import {
  JOB_STATES,
  type JobAction,
  type JobState,
  type JobsDrained,
  type JobsView,
  type JobView,
  type QueueView,
} from "./types.ts";

/** Jobs on a page by default, and at most. */
const JOBS_PAGE_DEFAULT = 100;
const JOBS_PAGE_MAX = 1_000;
/** Shorter than the CLI's timeout, so that one unavailable queue does not hide the others. */
const STATUS_WAIT_MS = 5_000;

/** The unchecked arguments that select a page of jobs. */
export interface JobsSelection {
  readonly keyspace?: Json | undefined;
  readonly state?: Json | undefined;
  readonly limit?: Json | undefined;
  readonly cursor?: Json | undefined;
}

/** The current status of one queue, or of all. */
export async function queueViews(
  ports: QueuePorts,
  keyspace: Json | undefined,
): Promise<QueueView[]> {
  ports.checkInitialized();
  const { source } = ports.queues;
  const names = keyspace === undefined ? source.names() : [await findQueue(ports, keyspace)];
  const views = names.map(async (name): Promise<QueueView> => {
    const view = await within(readStatus(source, name), STATUS_WAIT_MS, undefined);
    return view === ENDED ? { keyspace: name, status: null, error: "TIMEOUT" } : view;
  });
  return Promise.all(views);
}

/** One page of the jobs in a state, by default of the dead ones. */
export async function listJobs(
  ports: QueuePorts,
  { keyspace, state: wanted = "dead", limit = JOBS_PAGE_DEFAULT, cursor }: JobsSelection,
): Promise<JobsView<StoredJob>> {
  const queue = ports.queues.source.open(await findQueue(ports, keyspace));
  const state = requireState(wanted);
  if (typeof limit !== "number" || !Number.isInteger(limit) || limit < 1 || limit > JOBS_PAGE_MAX) {
    throw invalidInput(`limit must be an integer from 1 to ${JOBS_PAGE_MAX}`);
  }
  const from = cursor === undefined ? {} : { cursor: requireString("cursor", cursor) };
  const page = await queue.list(state, { limit, ...from });
  return { jobs: page.jobs, cursor: page.cursor ?? null };
}

function requireState(given: Json | undefined): JobState {
  const state = JOB_STATES.find((one) => one === given);
  if (state === undefined) throw invalidInput(`state must be one of ${JOB_STATES.join(", ")}`);
  return state;
}

/** Changes one job. With `state`, and optionally `addedAt`, only if the job still has them. */
export function editJob(
  queue: ManagedQueue,
  action: JobAction,
  { id, state, addedAt }: { readonly [Name in "id" | "state" | "addedAt"]?: Json | undefined },
): Promise<boolean> {
  if (state === undefined && addedAt === undefined) return queue[action](requireString("id", id));
  return queue.editAsSeen(action, requireString("id", id), {
    state: requireState(state),
    addedAt: addedAt === undefined ? undefined : requireString("addedAt", addedAt),
  });
}

/** Looks a job up by its id. */
export async function findJob(
  ports: QueuePorts,
  keyspace: Json | undefined,
  id: Json | undefined,
): Promise<StoredJob | undefined> {
  return ports.queues.source.open(await findQueue(ports, keyspace)).get(requireString("id", id));
}

/** Runs an operation that changes a queue. The monitor then reads its status again. */
export async function changeQueue<T>(
  ports: QueuePorts,
  keyspace: Json | undefined,
  change: (queue: ManagedQueue) => Promise<T>,
): Promise<T> {
  const name = await findQueue(ports, keyspace);
  try {
    return await change(ports.queues.source.open(name));
  } finally {
    ports.queues.invalidate(name);
  }
}

/** Removes waiting and delayed jobs: all of them, or for about `duration` milliseconds. */
export async function drainQueue(
  ports: QueuePorts,
  args: { readonly [Name in "keyspace" | "duration" | "cursor"]?: Json | undefined },
): Promise<JobsDrained> {
  const duration = optionalCount("duration", args.duration) ?? Number.POSITIVE_INFINITY;
  const from = optionalCount("cursor", args.cursor);
  const { removed, cursor } = await changeQueue(ports, args.keyspace, (queue) =>
    queue.drainFor(duration, from),
  );
  return { changed: removed, cursor };
}

function optionalCount(name: string, value: Json | undefined): number | undefined {
  if (value === undefined) return undefined;
  if (typeof value === "number" && Number.isSafeInteger(value) && value >= 0) return value;
  throw invalidInput(`${name} must be an integer from 0`);
}

/** Converts a job to JSON. `show` converts the application's values. */
export function jobView<Value>(job: StoredJob, show: (value: unknown) => Value): JobView<Value> {
  const { id, state, attempts, priority, addedAt, runAt, startedAt, finishedAt, error, stack } =
    job;
  return {
    ...{ id, state, attempts },
    ...(priority !== undefined && { priority }),
    ...(addedAt !== undefined && { addedAt: addedAt.toJSON() }),
    ...(runAt !== undefined && { runAt: runAt.toJSON() }),
    ...(startedAt !== undefined && { startedAt: startedAt.toJSON() }),
    ...(finishedAt !== undefined && { finishedAt: finishedAt.toJSON() }),
    ...(error !== undefined && { error }),
    ...(stack !== undefined && { stack }),
    data: show(job.data),
    ...(job.progress !== undefined && { progress: show(job.progress) }),
    ...(job.result !== undefined && { result: show(job.result) }),
  };
}

/** Another module would misread the queue's commands. @throws `NO_SUCH_KEYSPACE` */
async function findQueue(ports: QueuePorts, keyspace: Json | undefined): Promise<string> {
  const { name } = await withKeyspace(ports, requireString("keyspace", keyspace), (it) => it);
  if (ports.queues.source.names().includes(name)) return name;
  throw invalidInput(`the keyspace ${name} is not a queue; name one opened with openQueue`);
}
