/** The queue view. */
import { escapeControls } from "../../../base/escape.ts";
import {
  describeLimits,
  JOB_STATES,
  type JobAction,
  type JobsChanged,
  type JobsView,
} from "../../queues/types.ts";
import { DATA_PATHS, type ListedJob, type QueueSummary } from "../types.ts";
import { type DataClient, problemOf, RequestFailed } from "./data-client.ts";
import { closeDetail } from "./detail.ts";
import { byId, makeScrollable, setClass, setText } from "./dom.ts";
import { count, pluralize, stateName } from "./format.ts";
import { JOB_ROWS_MAX, JobRows } from "./job-rows.ts";
import { jobTable } from "./job-table.ts";
import { Pager } from "./pager.ts";
import { oldestOf, rateOf, stateOf } from "./queues.ts";
import { type KeyspaceRoute, linkOf } from "./route.ts";
import { fillState } from "./table.ts";

const COUNTED = ["waiting", "delayed", "active", "dead"] as const;
const RESULTS = { retry: "Requeued", remove: "Removed", cancel: "Cancelled" } as const;

/** The outcome of the operator's last action. */
interface Result {
  readonly text: string;
  readonly isProblem?: boolean;
  /** Set if the text is true only while the queue is paused, or only while it is not. */
  readonly whilePaused?: boolean | undefined;
}

const NO_RESULT: Result = { text: "" };

/** A confirmed action runs even if the operator leaves the page. */
const NEVER = new AbortController().signal;

/**
 * Shows a queue's live counts and one page of its jobs, and runs the operator's actions in turn.
 * Rows are rearranged only on request, and an action applies only to the job that its row shows.
 */
export class QueuePanel {
  private readonly client: DataClient;
  private readonly pager = new Pager("jobs");
  private readonly act = (action: JobAction, job: ListedJob) => void this.changeJob(action, job);
  private table = jobTable("dead", this.act);
  private rows = new JobRows();
  private route: KeyspaceRoute | undefined;
  private queue: QueueSummary | undefined;
  /** The listing in flight. */
  private listing: AbortController | undefined;
  /** Whether the last listing succeeded. */
  private isLoaded = false;
  /** Whether the counts suggest that the list has changed since then. */
  private isOutdated = false;
  private actions: Promise<void> = Promise.resolve();
  private result = NO_RESULT;

  constructor(client: DataClient) {
    this.client = client;
    makeScrollable(byId("jobs"), "Page of jobs");
    client.onToken(() => {
      this.report(NO_RESULT);
      void this.load();
    });
    byId("job-state").addEventListener("change", ({ target }) => {
      const state = JOB_STATES.find((one) => one === (target as HTMLInputElement).value) ?? "dead";
      if (this.route !== undefined) location.hash = linkOf(this.route, { state, cursors: [] });
    });
    byId("jobs-refresh").addEventListener("click", () => {
      this.forgetProblem();
      void this.load();
    });
    byId("queue-pause").addEventListener("click", ({ detail: clicks }) => {
      // The button may have become its opposite between the clicks of a double click.
      if (clicks <= 1) void this.togglePause();
    });
    byId("retry-dead").addEventListener("click", () => void this.changeDead("retry"));
    byId("remove-dead").addEventListener("click", () => void this.changeDead("remove"));
    byId("queue-drain").addEventListener("click", () => void this.drain());
  }

  /** Updates the counts, and loads the jobs if the route's page was not shown before. */
  show(queue: QueueSummary, route: KeyspaceRoute): void {
    if (this.queue?.keyspace !== queue.keyspace) this.leave();
    const [before, shown] = [this.queue, this.route];
    [this.queue, this.route] = [queue, route];
    this.showCounts(queue);
    if (queue.status !== null && queue.status.paused !== before?.status?.paused) {
      // The queue is back, or somebody has paused or resumed it.
      this.forgetProblem();
      if (this.result.whilePaused === !queue.status.paused) this.result = NO_RESULT;
    }
    this.report(this.result);
    if (shown === undefined || linkOf(shown) !== linkOf(route)) this.select(route);
    else if (queue !== before && queue.status !== null) this.follow(queue, before, route);
  }

  /** Keeps the failed jobs up to date, and fills an empty list. Other lists change too quickly. */
  private follow(queue: QueueSummary, before: QueueSummary | undefined, { state }: KeyspaceRoute) {
    const hasChanged = state !== "completed" && queue.status?.[state] !== before?.status?.[state];
    const isEmpty = this.rows.all.length === 0;
    if (state === "dead") this.isOutdated ||= hasChanged || Boolean(queue.perSecond?.failed);
    else this.isOutdated ||= hasChanged && isEmpty;
    const isDue = this.isOutdated || this.rows.isSettling;
    // Without a leader the listing has failed too.
    const hasReturned = before?.status === null;
    if (this.listing === undefined && ((isDue && this.isLoaded) || hasReturned))
      void this.load(this.rows);
  }

  private showCounts(queue: QueueSummary): void {
    const { status } = queue;
    fillState(byId("queue-state"), ...stateOf(queue));
    for (const state of COUNTED) {
      setText(byId(`queue-${state}`), status === null ? "–" : count(status[state]));
    }
    setClass(byId("queue-dead"), status?.dead ? "value problem" : "value");
    setText(byId("queue-oldest"), oldestOf(queue));
    setText(byId("queue-completed-rate"), rateOf(queue, "completed"));
    setText(byId("queue-failed-rate"), rateOf(queue, "failed"));
    setClass(byId("queue-failed-rate"), queue.perSecond?.failed ? "value problem" : "value");
    const attempts = `${rateOf(queue, "failedAttempts")} failed attempts / s`;
    setText(byId("queue-attempts-rate"), queue.perSecond?.failedAttempts ? attempts : "");
    const limits = describeLimits(status?.limits);
    setText(byId("queue-limits"), limits === undefined ? "" : `Limit: ${limits}`);
    setText(byId("queue-pause"), status?.paused ? "Resume" : "Pause");
    byId("queue-pause").hidden = status === null;
  }

  /** Discards pending results and clears the table. */
  leave(): void {
    if (this.queue === undefined) return;
    [this.queue, this.route] = [undefined, undefined];
    this.listing?.abort();
    this.client.dismiss();
    this.report(NO_RESULT);
    this.clear("");
    closeDetail();
  }

  private select({ state }: KeyspaceRoute): void {
    for (const input of byId("job-state").querySelectorAll("input")) {
      input.checked = input.value === state;
    }
    this.forgetProblem();
    this.table = jobTable(state, this.act);
    byId("jobs").replaceChildren(this.table.element);
    this.clear("");
    void this.load();
  }

  /** Lists the route's page into `rows`, by default afresh. */
  private async load(rows = new JobRows()): Promise<void> {
    const { route } = this;
    if (route === undefined) return;
    this.listing?.abort();
    const listing = new AbortController();
    [this.listing, this.isOutdated] = [listing, false];
    if (rows !== this.rows) setText(byId("jobs-status"), "Loading…");
    try {
      const { keyspace, state, cursors } = route;
      const [body, readAt] = [{ keyspace, state, cursor: cursors.at(-1) }, performance.now()];
      const { signal } = listing;
      const page = await this.client.post<JobsView<ListedJob>>(DATA_PATHS.jobs, body, signal);
      rows.update(page.jobs, readAt);
      if (rows.all.length === 0 && page.cursor === null && cursors.length > 0) {
        return location.replace(linkOf(route, { cursors: cursors.slice(0, -1) }));
      }
      [this.rows, this.isLoaded] = [rows, true];
      this.pager.loaded(route, page.cursor);
      setText(byId("jobs-problem"), "");
      this.render();
    } catch (error) {
      if (!listing.signal.aborted) this.clear(problemOf(error));
    } finally {
      if (this.listing === listing) this.listing = undefined;
    }
  }

  private clear(problem: string): void {
    [this.rows, this.isLoaded] = [new JobRows(), false];
    this.pager.loaded(this.route, null);
    setText(byId("jobs-problem"), problem);
    this.render();
  }

  private render(): void {
    const { all, current } = this.rows;
    const { state = "dead", cursors = [] } = this.route ?? {};
    byId("jobs").hidden = all.length === 0;
    byId("dead-actions").hidden = all.length === 0 || state !== "dead";
    const isPending = state === "waiting" || state === "delayed";
    byId("pending-actions").hidden = all.length === 0 || !isPending;
    this.table.update(all, ({ job }) => job.id);
    const kind = `${stateName(state)} job`;
    const listed = `Page ${count(cursors.length + 1)}: ${pluralize(current, kind)}.`;
    const hint = state === "completed" ? " Only jobs with the option keepResult are kept." : "";
    const spent = current < all.length ? " Refresh hides the jobs that are struck out." : "";
    const full = all.length === JOB_ROWS_MAX ? " Refresh lists further ones." : "";
    const status = (all.length === 0 ? `No ${kind}s.` : listed) + spent + full + hint;
    setText(byId("jobs-status"), this.isLoaded ? status : "");
  }

  private async togglePause(): Promise<void> {
    const action = this.queue?.status?.paused ? "resume" : "pause";
    const done = action === "pause" ? "Paused. Active jobs still finish." : "Resumed.";
    await this.change(DATA_PATHS[action], {}, () => done, action === "pause");
  }

  private async changeJob(action: JobAction, job: ListedJob): Promise<void> {
    const { id, state, addedAt } = job;
    const named = escapeControls(`job ${id} of ${this.queue?.keyspace}`);
    if (action === "remove" && !confirm(`Remove ${named} permanently?`)) return;
    // The prompt's own Cancel button would read as the answer to "Cancel job?".
    if (action === "cancel" && !confirm(`Stop ${named}? It will count as failed.`)) return;
    const { rows } = this;
    rows.begin(job);
    this.render();
    const body = { id, state, addedAt };
    await this.change<JobsChanged>(DATA_PATHS[action], body, ({ changed }) => {
      if (changed > 0) return `${RESULTS[action]} job ${id}.`;
      return `Nothing was changed: job ${id} is gone, or no longer ${stateName(state)}.`;
    });
    rows.finish(id, performance.now());
  }

  private async changeDead(action: "retry" | "remove"): Promise<void> {
    const jobs = escapeControls(`all failed jobs of ${this.queue?.keyspace}`);
    if (!confirm(action === "remove" ? `Remove ${jobs} permanently?` : `Retry ${jobs}?`)) return;
    await this.changeAll(DATA_PATHS[`${action}Dead`], RESULTS[action]);
  }

  private async drain(): Promise<void> {
    const jobs = escapeControls(`all waiting and delayed jobs of ${this.queue?.keyspace}`);
    if (confirm(`Remove ${jobs} permanently?`)) await this.changeAll(DATA_PATHS.drain, "Removed");
  }

  private async changeAll(path: string, done: string): Promise<void> {
    const describe = ({ changed }: JobsChanged) => `${done} ${pluralize(changed, "job")}.`;
    await this.change(path, {}, describe);
    await this.load();
  }

  /** Runs an action after the earlier ones. Never rejects. */
  private change<T>(
    path: string,
    body: object,
    describe: (result: T) => string,
    whilePaused?: boolean,
  ): Promise<void> {
    const keyspace = this.queue?.keyspace;
    const report = (result: Result) => {
      if (this.queue?.keyspace === keyspace) this.report(result);
    };
    report({ text: "Working…" });
    this.actions = this.actions.then(async () => {
      try {
        const answer = await this.client.post<T>(path, { keyspace, ...body }, NEVER);
        report({ text: describe(answer), whilePaused });
      } catch (error) {
        const isUnknown = error instanceof RequestFailed && error.mayHaveRun;
        const problem = problemOf(error) || "Nothing was changed: enter a token below.";
        const text = isUnknown ? `${problem} The change may have been applied.` : problem;
        report({ text, isProblem: true });
      }
    });
    return this.actions;
  }

  private forgetProblem(): void {
    if (this.result.isProblem) this.report(NO_RESULT);
  }

  private report(result: Result): void {
    this.result = result;
    const { text, isProblem, whilePaused } = result;
    const isTrue = whilePaused === undefined || whilePaused === this.queue?.status?.paused;
    setText(byId("queue-result"), isTrue ? text : "");
    setClass(byId("queue-result"), isProblem ? "note problem" : "note");
  }
}
