/** The queue view's table of jobs, and the dialog for one job. */
import type { JobAction, JobState } from "../../queues/types.ts";
import type { ListedJob } from "../types.ts";
import { showDetail } from "./detail.ts";
import { createElement, setAttribute } from "./dom.ts";
import { count, moment, previewText, stateName } from "./format.ts";
import type { JobRow } from "./job-rows.ts";
import { type Column, fillButton, Table } from "./table.ts";

/** Receives the job as the operator saw it. */
type Act = (action: JobAction, job: ListedJob) => void;

const ACTIONS: Readonly<Record<JobState, readonly JobAction[]>> = {
  dead: ["retry", "remove"],
  waiting: ["cancel", "remove"],
  delayed: ["cancel", "remove"],
  active: ["cancel"],
  completed: ["remove"],
};
const ACTION_NAMES = { retry: "Retry", remove: "Remove", cancel: "Cancel" } as const;
/** Precedes each cause in a job's stack. */
const CAUSED_BY = "\nCaused by: ";
const TIME_NAMES = {
  addedAt: "Added",
  runAt: "Due",
  startedAt: "Started",
  finishedAt: "Finished",
} as const;
const TIME_OF_STATE = {
  dead: "finishedAt",
  completed: "finishedAt",
  delayed: "runAt",
  waiting: "addedAt",
  active: "startedAt",
} as const;

/** A table with the columns that matter in one state. */
export function jobTable(state: JobState, act: Act): Table<JobRow> {
  const time = TIME_OF_STATE[state];
  const columns: Column<JobRow>[] = [
    {
      title: "Job",
      kind: "key",
      fill: (cell, { job }) => fillButton(cell, job.id, () => showJob(job)),
    },
  ];
  if (state === "dead" || state === "delayed") {
    const title = state === "dead" ? "Error" : "Last error";
    columns.push({ title, kind: "value", text: ({ job }) => firstLine(job.error ?? "") });
  }
  if (state === "active") {
    columns.push({ title: "Progress", kind: "value", text: ({ job }) => progressText(job) });
  }
  columns.push(
    { title: "Data", kind: "value", text: ({ job }) => previewText(job.summary) },
    { title: "Failed attempts", kind: "number", text: ({ job }) => count(job.attempts) },
    { title: TIME_NAMES[time], kind: "secondary", text: ({ job }) => timeText(job[time]) },
  );
  const fill = (cell: HTMLElement, { job, isSpent }: JobRow) => {
    cell.parentElement?.classList.toggle("spent", isSpent);
    for (const [at, action] of ACTIONS[state].entries()) {
      const button = cell.querySelectorAll("button")[at] ?? cell.appendChild(actionButton(action));
      setAttribute(button, "aria-label", `${ACTION_NAMES[action]} job ${job.id}`);
      button.disabled = isSpent;
      button.onclick = () => act(action, job);
    }
  };
  columns.push({ title: "Actions", kind: "actions", fill });
  return new Table("Jobs", columns);
}

function actionButton(action: JobAction): HTMLButtonElement {
  return createElement("button", {
    text: ACTION_NAMES[action],
    class: action === "retry" ? "retry" : "remove",
    attributes: { type: "button" },
  });
}

function showJob(job: ListedJob): void {
  // A job that waits for a retry carries the details of its previous attempt.
  const isPending = job.state === "waiting" || job.state === "delayed";
  const timeNames = isPending ? { ...TIME_NAMES, startedAt: "Last started" } : TIME_NAMES;
  const facts: [string, string][] = [
    ["State", stateName(job.state)],
    ["Failed attempts", count(job.attempts)],
  ];
  if (job.priority !== undefined) facts.push(["Priority", String(job.priority)]);
  for (const time of ["addedAt", "startedAt", "finishedAt", "runAt"] as const) {
    if (job[time] !== undefined) facts.push([timeNames[time], timeText(job[time])]);
  }
  const values = Object.entries({
    [job.state === "active" ? "Progress" : "Last progress"]: job.progress,
    Data: job.data,
    Result: job.result,
  });
  const blocks = values.flatMap(([name, value]): [string, string][] =>
    value === undefined ? [] : [[name, previewText(value)]],
  );
  blocks.unshift(...failureBlocks(job, job.state === "dead" ? "Error" : "Last error"));
  const isTruncated = values.some(([, value]) => value?.isTruncated);
  const note = "A value is truncated. `npx raft-kv queue show QUEUE ID` prints all of it.";
  showDetail({ title: `Job ${job.id}`, facts, blocks, note: isTruncated ? note : undefined });
}

/** Each cause gets its own block, so that a long stack does not bury it. */
function failureBlocks({ error, stack }: ListedJob, title: string): [string, string][] {
  // The stack begins with the error, unless the job was cancelled after it had failed.
  const isInStack = error !== undefined && stack?.startsWith(error) === true;
  const first = isInStack ? title : "Last failure";
  const blocks = (stack === undefined ? [] : stack.split(CAUSED_BY)).map(
    (text, at): [string, string] => [at === 0 ? first : "Caused by", text],
  );
  return error === undefined || isInStack ? blocks : [[title, error], ...blocks];
}

/** The progress on one line. Line breaks within its strings are already escaped. */
function progressText({ progress }: ListedJob): string {
  return progress === undefined ? "–" : previewText(progress).replace(/\n */g, " ");
}

function timeText(time: string | undefined): string {
  return time ? moment(Date.parse(time), Date.now()) : "–";
}

function firstLine(text: string): string {
  const end = text.indexOf("\n");
  return end < 0 ? text : `${text.slice(0, end)} …`;
}
