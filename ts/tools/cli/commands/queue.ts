/** `raft-kv queue`: inspects and manages job queues. */

import {
  describeLimits,
  JOB_STATES,
  type JobsChanged,
  type JobsDrained,
  type JobsView,
  type JobView,
  type QueueLimits,
  type QueueView,
} from "../../../admin/queues/types.ts";
import { toPrintableJson } from "../../../base/escape.ts";
import { type Action, runAction } from "../actions.ts";
import { type CliCommand, EXIT, type ExitCode, type Invocation, UsageError } from "../command.ts";
import { withOutcome } from "../connection.ts";
import { count, duration, pluralize } from "../format.ts";
import { StreamProgress } from "../progress.ts";
import type { Column } from "../screen.ts";
import { readCount } from "../words.ts";

/** Jobs that `queue jobs` lists by default, and that it requests at a time. */
const JOBS_DEFAULT = 100;
const JOBS_PAGE = 1_000;
/** The table shows this much of a job's data and error. */
const CELL_CHARACTERS_MAX = 120;
/** How long each request of `queue drain` works before it reports progress. */
const DRAIN_STEP_MS = 250;

const ACTIONS: ReadonlyMap<string, Action> = new Map<string, Action>([
  ["status", { usage: "[QUEUE]", run: showStatus }],
  ["jobs", { usage: "QUEUE", options: ["state", "limit"], run: showJobs }],
  ["show", { usage: "QUEUE ID", run: showJob }],
  ["retry", changeOfJobs("retry")],
  ["remove", changeOfJobs("remove")],
  ["cancel", { usage: "QUEUE ID", run: cancelJob }],
  ["drain", { usage: "QUEUE", run: drainQueue }],
  ["limit", { usage: "QUEUE", options: ["concurrency", "rate"], run: limitQueue }],
  ["pause", changeOfQueue("pause")],
  ["resume", changeOfQueue("resume")],
]);

const OPTIONS = {
  state: { type: "string", help: "STATE: the jobs to list (default dead)" },
  limit: { type: "string", help: `N: maximum number of jobs (default ${JOBS_DEFAULT})` },
  "all-dead": { type: "boolean", help: "retry or remove every dead job" },
  concurrency: { type: "string", help: "N: the most jobs that run at a time, or none" },
  rate: { type: "string", help: "N/MS: the most jobs that start in MS milliseconds, or none" },
} as const;

export const queue: CliCommand = {
  name: "queue",
  parameters: "ACTION [QUEUE] [ID]",
  summary: "inspect and manage job queues",
  details: [
    "status [QUEUE] shows job counts and the age of the oldest waiting job.",
    `jobs QUEUE lists the jobs in one state: ${JOB_STATES.join(", ")}. A dead job has failed its last attempt.`,
    "show QUEUE ID prints a job as JSON, and the stack of its last failure as text on standard error.",
    "retry QUEUE ID requeues a dead job. remove QUEUE ID deletes a job that is not active. Both take --all-dead in place of ID.",
    "cancel QUEUE ID stops a waiting, delayed or active job and makes it dead. drain QUEUE removes all waiting and delayed jobs.",
    "limit QUEUE sets the limits of all workers together, such as --concurrency 5 --rate 100/60000.",
    "pause QUEUE stops all workers from taking jobs, until resume QUEUE.",
  ].join("\n\n"),
  options: OPTIONS,
  run: async (invocation) => runAction(queue, ACTIONS, invocation),
};

const STATUS_COLUMNS: readonly Column<QueueView>[] = [
  { title: "QUEUE", value: ({ keyspace }) => keyspace },
  {
    title: "STATE",
    value: ({ status, error }) => {
      if (status === null) return `unavailable (${error})`;
      return status.paused ? "paused" : "running";
    },
    colour: ({ status }) => {
      if (status === null) return "red";
      return status.paused ? "yellow" : "green";
    },
  },
  ...(["waiting", "delayed", "active", "dead"] as const).map(
    (state): Column<QueueView> => ({
      title: state.toUpperCase(),
      right: true,
      value: ({ status }) => (status === null ? "-" : count(status[state])),
    }),
  ),
  {
    title: "OLDEST WAITING",
    right: true,
    value: ({ status }) => {
      const age = status?.oldestWaitingAge ?? null;
      return age === null ? "-" : duration(age / 1000);
    },
  },
];

const LIMITS_COLUMN: Column<QueueView> = {
  title: "LIMITS",
  value: ({ status }) => describeLimits(status?.limits) ?? "-",
};

async function showStatus(
  { server, screen, json }: Invocation,
  keyspace: string | undefined,
): Promise<ExitCode> {
  const views = await server.read<QueueView[]>("queues", { keyspace });
  if (json) screen.json(views);
  else {
    const isLimited = views.some(({ status }) => status?.limits !== undefined);
    screen.table(
      isLimited ? [...STATUS_COLUMNS, LIMITS_COLUMN] : STATUS_COLUMNS,
      views,
      "no queues",
    );
  }
  return views.some(({ status }) => status === null) ? EXIT.degraded : EXIT.good;
}

function jobColumns(state: string, jobs: readonly JobView[]): Column<JobView>[] {
  const columns: Column<JobView>[] = [
    { title: "ID", value: ({ id }) => id, noTruncate: true },
    { title: "ATTEMPTS", value: ({ attempts }) => count(attempts), right: true },
  ];
  if (state === "delayed") columns.push({ title: "DUE", value: ({ runAt }) => runAt ?? "-" });
  else if (state === "dead" || state === "completed") {
    columns.push({ title: "FINISHED", value: ({ finishedAt }) => finishedAt ?? "-" });
  } else if (state === "active") {
    columns.push({ title: "STARTED", value: ({ startedAt }) => startedAt ?? "-" });
  } else columns.push({ title: "ADDED", value: ({ addedAt }) => addedAt ?? "-" });
  if (jobs.some(({ error }) => error !== undefined)) {
    columns.push({ title: "ERROR", value: ({ error = "-" }) => shorten(error) });
  }
  return [...columns, { title: "DATA", value: ({ data }) => shorten(toPrintableJson(data)) }];
}

async function showJobs(
  { server, screen, errors, json, options }: Invocation,
  keyspace: string | undefined,
): Promise<ExitCode> {
  // The dashboard and other queue libraries call dead jobs failed.
  const state = options.state === "failed" ? "dead" : String(options.state ?? "dead");
  if (!JOB_STATES.some((one) => one === state)) {
    throw new UsageError(`--state takes one of ${JOB_STATES.join(", ")}`);
  }
  const limit = readCount("limit", options.limit) ?? JOBS_DEFAULT;
  const jobs: JobView[] = [];
  let cursor: string | undefined;
  do {
    const wanted = { keyspace, state, cursor, limit: Math.min(JOBS_PAGE, limit - jobs.length) };
    const page = await server.call<JobsView>("queue/jobs", wanted);
    jobs.push(...page.jobs);
    cursor = page.cursor ?? undefined;
  } while (cursor !== undefined && jobs.length < limit);
  if (json) screen.json(jobs);
  else {
    screen.table(jobColumns(state, jobs), jobs, `no ${state} jobs`);
    if (cursor !== undefined) errors.line("There may be more jobs: raise --limit to list them.");
  }
  return EXIT.good;
}

async function showJob(
  { server, screen, errors, json }: Invocation,
  keyspace: string | undefined,
  id?: string,
): Promise<ExitCode> {
  const job = await server.read<JobView | null>("queue/job", { keyspace, id });
  if (json || job !== null) screen.json(job);
  else errors.line(`raft-kv: there is no job ${id} in ${keyspace}`);
  // Standard output stays JSON, in which a stack is one long line.
  for (const line of json ? [] : (job?.stack?.split("\n") ?? [])) errors.line(line);
  return job === null ? EXIT.failed : EXIT.good;
}

async function cancelJob(
  { server, screen, errors, json, confirm }: Invocation,
  keyspace: string | undefined,
  id?: string,
): Promise<ExitCode> {
  await confirm(`Cancel job ${id} of ${keyspace}?`);
  const result = await server
    .call<JobsChanged>("queue/cancel", { keyspace, id })
    .catch(withOutcome);
  if (json) screen.json(result);
  else if (result.changed > 0) screen.line("Cancelled 1 job.");
  else errors.line(`raft-kv: ${keyspace} has no job ${id} that is waiting, delayed or active`);
  return result.changed > 0 ? EXIT.good : EXIT.failed;
}

async function drainQueue(
  { server, screen, errors, json, confirm }: Invocation,
  keyspace: string | undefined,
): Promise<ExitCode> {
  await confirm(`Remove all waiting and delayed jobs of ${keyspace}?`);
  const progress = new StreamProgress(errors, json);
  // The data token may drain, but cannot read the counts.
  const [view] = await server.read<QueueView[]>("queues", { keyspace }).catch(() => []);
  const total = view?.status ? view.status.waiting + view.status.delayed : 0;
  let changed = 0;
  let cursor: number | undefined;
  try {
    do {
      progress.update(
        total > 0 ? changed / total : undefined,
        `${pluralize(changed, "job")} removed`,
      );
      const step = await server
        .call<JobsDrained>("queue/drain", { keyspace, duration: DRAIN_STEP_MS, cursor })
        .catch(withOutcome);
      changed += step.changed;
      cursor = step.cursor ?? undefined;
    } while (cursor !== undefined);
  } finally {
    progress.clear();
    if (cursor !== undefined) errors.line(`Stopped after removing ${pluralize(changed, "job")}.`);
  }
  if (json) screen.json({ changed } satisfies JobsChanged);
  else screen.line(`Removed ${pluralize(changed, "job")}.`);
  return EXIT.good;
}

async function limitQueue(
  { server, screen, json, options, confirm }: Invocation,
  keyspace: string | undefined,
): Promise<ExitCode> {
  const concurrency = parseLimit("concurrency", options.concurrency, /^([1-9]\d*)$/, "5");
  const rate = parseLimit("rate", options.rate, /^([1-9]\d*)\/([1-9]\d*)$/, "100/60000");
  if (concurrency === undefined && rate === undefined) {
    throw new UsageError("pass --concurrency or --rate. raft-kv queue status shows the limits");
  }
  await confirm(`Change the limits of the queue ${keyspace}?`);
  const changes = {
    concurrency: concurrency === null ? null : concurrency?.[0],
    rate: rate && { max: rate[0], duration: rate[1] },
  };
  const limits = await server
    .call<QueueLimits>("queue/limit", { keyspace, ...changes })
    .catch(withOutcome);
  if (json) screen.json(limits);
  else screen.line(`Limits of ${keyspace}: ${describeLimits(limits) ?? "none"}.`);
  return EXIT.good;
}

/** Returns the numbers in a limit's option, `null` for none, or `undefined` if it is absent. */
function parseLimit(
  name: string,
  text: string | boolean | undefined,
  pattern: RegExp,
  example: string,
): number[] | null | undefined {
  if (text === undefined) return undefined;
  if (text === "none") return null;
  const numbers = pattern.exec(String(text))?.slice(1).map(Number);
  if (numbers !== undefined) return numbers;
  throw new UsageError(`--${name} takes a value such as ${example}, or none`);
}

function changeOfJobs(name: "retry" | "remove"): Action {
  const [verb, done, eligible] =
    name === "retry"
      ? ["Retry", "Requeued", "dead"]
      : ["Remove", "Removed", "waiting, delayed, dead or completed"];
  return {
    usage: "QUEUE [ID]",
    options: ["all-dead"],
    async run({ server, screen, errors, json, options, confirm }, keyspace, id) {
      const isAll = options["all-dead"] === true;
      if (isAll === (id !== undefined)) {
        throw new UsageError(`pass either an ID or --all-dead: raft-kv queue ${name} QUEUE ID`);
      }
      await confirm(`${verb} ${isAll ? "all dead jobs" : `job ${id}`} of ${keyspace}?`);
      const result = await server
        .call<JobsChanged>(isAll ? `queue/${name}-dead` : `queue/${name}`, { keyspace, id })
        .catch(withOutcome);
      const isMissing = !isAll && result.changed === 0;
      if (json) screen.json(result);
      else if (isMissing) errors.line(`raft-kv: ${keyspace} has no job ${id} that is ${eligible}`);
      else screen.line(`${done} ${pluralize(result.changed, "job")}.`);
      return isMissing ? EXIT.failed : EXIT.good;
    },
  };
}

function changeOfQueue(name: "pause" | "resume"): Action {
  return {
    usage: "QUEUE",
    async run({ server, screen, json, confirm }, keyspace) {
      await confirm(`${name === "pause" ? "Pause" : "Resume"} the queue ${keyspace}?`);
      const result = await server.call(`queue/${name}`, { keyspace }).catch(withOutcome);
      if (json) screen.json(result);
      else screen.line(`${keyspace} is ${name === "pause" ? "paused" : "running"}.`);
      return EXIT.good;
    },
  };
}

function shorten(text: string): string {
  return text.length > CELL_CHARACTERS_MAX ? `${text.slice(0, CELL_CHARACTERS_MAX)}…` : text;
}
