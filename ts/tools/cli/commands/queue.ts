/** `raft-kv queue`: inspects and manages job queues. */

import {
  JOB_STATES,
  type JobsChanged,
  type JobsView,
  type JobView,
  type QueueView,
} from "../../../admin/queues/types.ts";
import { toPrintableJson } from "../../../base/escape.ts";
import { nearestName } from "../../../base/suggestions.ts";
import { type CliCommand, EXIT, type ExitCode, type Invocation, UsageError } from "../command.ts";
import { withOutcome } from "../connection.ts";
import { count, duration, pluralize } from "../format.ts";
import type { Column } from "../screen.ts";

/** Jobs that `queue jobs` lists by default, and that it requests at a time. */
const JOBS_DEFAULT = 100;
const JOBS_PAGE = 1_000;
/** The table shows this much of a job's data and error. */
const CELL_CHARACTERS_MAX = 120;

interface Action {
  /** The words after the action's name. */
  readonly usage: string;
  readonly options?: readonly string[];
  run(invocation: Invocation, keyspace: string | undefined, id?: string): Promise<ExitCode>;
}

const ACTIONS: ReadonlyMap<string, Action> = new Map<string, Action>([
  ["status", { usage: "[QUEUE]", run: showStatus }],
  ["jobs", { usage: "QUEUE", options: ["state", "limit"], run: showJobs }],
  ["show", { usage: "QUEUE ID", run: showJob }],
  ["retry", changeOfJobs("retry")],
  ["remove", changeOfJobs("remove")],
  ["pause", changeOfQueue("pause")],
  ["resume", changeOfQueue("resume")],
]);

const OPTIONS = {
  state: { type: "string", help: "STATE: the jobs to list (default dead)" },
  limit: { type: "string", help: `N: maximum number of jobs (default ${JOBS_DEFAULT})` },
  "all-dead": { type: "boolean", help: "retry or remove every dead job" },
} as const;

export const queue: CliCommand = {
  name: "queue",
  parameters: "ACTION [QUEUE] [ID]",
  summary: "inspect and manage job queues",
  details: [
    "status [QUEUE] shows job counts and the age of the oldest waiting job.",
    `jobs QUEUE lists the jobs in one state: ${JOB_STATES.join(", ")}. A dead job has failed its last attempt.`,
    "show QUEUE ID prints a job with its data and error.",
    "retry QUEUE ID requeues a dead job. remove QUEUE ID deletes a job that is not active. Both take --all-dead in place of ID.",
    "pause QUEUE stops all workers from taking jobs, until resume QUEUE.",
  ].join("\n\n"),
  options: OPTIONS,
  async run(invocation) {
    const [name = "", ...words] = invocation.positionals;
    const action = ACTIONS.get(name);
    if (action === undefined) {
      const near = nearestName(name, [...ACTIONS.keys()]);
      const hint =
        near === null ? `Use ${[...ACTIONS.keys()].join(", ")}` : `Did you mean ${near}?`;
      throw new UsageError(`unknown action ${name}. ${hint}`);
    }
    checkUsage(name, action, words, invocation.options);
    return action.run(invocation, words[0], words[1]);
  },
};

function checkUsage(
  name: string,
  { usage, options: known = [] }: Action,
  words: readonly string[],
  options: Invocation["options"],
): void {
  const fail = (problem: string) => new UsageError(`${problem}: raft-kv queue ${name} ${usage}`);
  const parameters = usage.split(" ");
  const missing = parameters[words.length];
  if (missing?.startsWith("[") === false) throw fail(`${missing} is missing`);
  if (words.length > parameters.length) throw fail(`unexpected argument ${words.at(-1)}`);
  const stray = Object.keys(OPTIONS).find((one) => one in options && !known.includes(one));
  if (stray !== undefined) throw fail(`--${stray} does not apply`);
}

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

async function showStatus(
  { server, screen, json }: Invocation,
  keyspace: string | undefined,
): Promise<ExitCode> {
  const views = await server.read<QueueView[]>("queues", { keyspace });
  if (json) screen.json(views);
  else screen.table(STATUS_COLUMNS, views, "no queues");
  return views.some(({ status }) => status === null) ? EXIT.degraded : EXIT.good;
}

function jobColumns(state: string): Column<JobView>[] {
  const columns: Column<JobView>[] = [
    { title: "ID", value: ({ id }) => id, noTruncate: true },
    { title: "ATTEMPTS", value: ({ attempts }) => count(attempts), right: true },
  ];
  if (state === "delayed") columns.push({ title: "DUE", value: ({ runAt }) => runAt ?? "-" });
  else if (state === "dead" || state === "completed") {
    columns.push({ title: "FINISHED", value: ({ finishedAt }) => finishedAt ?? "-" });
  } else columns.push({ title: "ADDED", value: ({ addedAt }) => addedAt ?? "-" });
  if (state === "dead") columns.push({ title: "ERROR", value: ({ error = "" }) => shorten(error) });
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
  const limit = Number(options.limit ?? JOBS_DEFAULT);
  if (!Number.isInteger(limit) || limit < 1) throw new UsageError("--limit takes a number from 1");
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
    screen.table(jobColumns(state), jobs, `no ${state} jobs`);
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
  return job === null ? EXIT.failed : EXIT.good;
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
