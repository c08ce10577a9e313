/** Sends the call counters of a client or a shared process to the members. */
import { hostname } from "node:os";
import { VERSION } from "../../base/version.ts";
import { asError } from "../../calls/call.ts";
import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import type { ClientProcess } from "../types.ts";
import {
  addCounts,
  type CallCounts,
  callsView,
  countsSince,
  isEmpty,
  parseCount,
} from "./counts.ts";
import {
  type CallReport,
  REPORT_CALL,
  REPORT_INTERVAL_MS,
  REPORT_INTERVAL_MS_MAX,
} from "./registry.ts";

const REPORT_TIMEOUT_MS = 2_000;
/** The longest that the last report delays closing or exiting. */
const LAST_REPORT_TIMEOUT_MS = 500;
/** The interval at which a member is asked again to confirm a report. */
export const REPORT_RETRY_MS = 5_000;

/** The dependencies of `CallReporter`. */
export interface ReporterPorts {
  readonly calls: Pick<NodeRpc, "call">;
  /** The members that take reports from this process. */
  members(): readonly number[];
  isReachable(member: number): boolean;
  /** This process's counters since it connected. */
  counts(): CallCounts;
  inFlight(): number;
}

interface Unconfirmed {
  readonly report: CallReport;
  /** When to send it again, by `performance.now()`. Infinite while it is in flight. */
  retryAt: number;
}

/** The open reporters. They share one listener, since Node.js warns of more than ten. */
const awaitingExit = new Set<CallReporter>();

/** Each reporter takes part once, so this delays the exit by at most `LAST_REPORT_TIMEOUT_MS`. */
function reportBeforeExit(): void {
  const reporters = [...awaitingExit];
  awaitingExit.clear();
  // An unreferenced engine would let the process exit before the report has left.
  const hold = setTimeout(() => undefined, LAST_REPORT_TIMEOUT_MS);
  void Promise.all(reporters.map((reporter) => reporter.flush())).then(() => clearTimeout(hold));
}

/**
 * Reports the increase of the counters to one member, at most once a second and never while idle.
 *
 * Each call is counted by at most one member. A report that may have arrived is repeated only to
 * the same member, which recognizes it, until that member confirms it or leaves the cluster. Later
 * counts go to another member meanwhile, or add up here until one answers.
 */
export class CallReporter {
  /** This process as of the last second. It accompanies reports and the polls for metadata. */
  process: ClientProcess;
  private readonly ports: ReporterPorts;
  private readonly timer: NodeJS.Timeout;
  private readonly host = hostname();
  private readonly startedAt = performance.now();
  private sampledAt = this.startedAt;
  private sampled: CallCounts = {};
  private unsent: CallCounts = {};
  /** By member. */
  private readonly unconfirmed = new Map<number, Unconfirmed>();
  private sequence = 0;
  /** The earliest time of the next report, if a member has asked for fewer. */
  private nextAt = 0;
  /** Starts at random, which spreads clients over the members, and advances after a failure. */
  private rotation = Math.floor(Math.random() * 2 ** 16);

  constructor(ports: ReporterPorts) {
    this.ports = ports;
    this.process = this.describe(0);
    this.timer = setInterval(() => this.tick(), REPORT_INTERVAL_MS).unref();
    if (awaitingExit.size === 0) process.once("beforeExit", reportBeforeExit);
    awaitingExit.add(this);
  }

  /** Stops reporting, after a last `flush`. */
  close(): Promise<void> {
    clearInterval(this.timer);
    awaitingExit.delete(this);
    if (awaitingExit.size === 0) process.off("beforeExit", reportBeforeExit);
    return this.flush();
  }

  /** Sends the remaining counts once, synchronously, and resolves soon. Never rejects. */
  async flush(): Promise<void> {
    this.sample();
    const members = this.members();
    const member = members.find((it) => !this.unconfirmed.has(it)) ?? members[0];
    if (member === undefined || isEmpty(this.unsent)) return;
    const message = { type: REPORT_CALL, ...this.takeReport() };
    await this.ports.calls.call(member, message, LAST_REPORT_TIMEOUT_MS).catch(() => undefined);
  }

  private tick(): void {
    this.sample();
    const { unconfirmed, sampledAt: now } = this;
    const members = this.members();
    for (const [member, pending] of unconfirmed) {
      if (!members.includes(member)) unconfirmed.delete(member);
      else if (now >= pending.retryAt) void this.send(member, pending.report, true);
    }
    const member = members.find((it) => !unconfirmed.has(it));
    if (member === undefined || isEmpty(this.unsent) || now < this.nextAt) return;
    void this.send(member, this.takeReport(), false);
  }

  private sample(): void {
    const [counts, now] = [this.ports.counts(), performance.now()];
    const increase = countsSince(counts, this.sampled);
    const { commands, queries, transactions } = callsView(increase);
    const seconds = Math.max(now - this.sampledAt, REPORT_INTERVAL_MS) / 1000;
    this.unsent = addCounts(this.unsent, increase);
    this.sampled = counts;
    this.sampledAt = now;
    this.process = this.describe((commands + queries + transactions) / seconds);
  }

  private describe(callsPerSecond: number): ClientProcess {
    return {
      host: this.host,
      pid: process.pid,
      version: VERSION,
      uptimeSeconds: Math.round(this.sampledAt - this.startedAt) / 1000,
      callsPerSecond: Math.round(callsPerSecond),
      inFlight: this.ports.inFlight(),
      ...callsView(this.sampled),
    };
  }

  /** The members in order of preference. */
  private members(): number[] {
    const ids = [...this.ports.members()];
    ids.push(...ids.splice(0, this.rotation % ids.length));
    const rank = (id: number) => (this.ports.isReachable(id) ? 0 : 1);
    return ids.sort((a, b) => rank(a) - rank(b));
  }

  private takeReport(): CallReport {
    const report = { sequence: ++this.sequence, counts: this.unsent, process: this.process };
    this.unsent = {};
    return report;
  }

  private async send(member: number, report: CallReport, isRetry: boolean): Promise<void> {
    const pending: Unconfirmed = { report, retryAt: Number.POSITIVE_INFINITY };
    const { sampledAt } = this;
    this.unconfirmed.set(member, pending);
    try {
      const message = { type: REPORT_CALL, ...report };
      const interval = parseCount(await this.ports.calls.call(member, message, REPORT_TIMEOUT_MS));
      // Half a tick less, so that a timer's jitter does not skip one.
      this.nextAt = sampledAt + Math.min(interval, REPORT_INTERVAL_MS_MAX) - REPORT_INTERVAL_MS / 2;
    } catch (error) {
      if (!isRetry) this.rotation++;
      const { code, outcome } = asError(error);
      if (isRetry || (code !== "NO_LEADER" && outcome !== "not applied")) {
        pending.retryAt = performance.now() + REPORT_RETRY_MS;
        return;
      }
      this.unsent = addCounts(this.unsent, report.counts);
    }
    this.unconfirmed.delete(member);
  }
}
