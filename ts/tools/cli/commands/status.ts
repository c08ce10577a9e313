/** `raft-kv status` */

import {
  groupText,
  restorePointsText,
  snapshotText,
  spanText,
  transferText,
  upgradeText,
} from "../../../admin/format.ts";
import { describeProgress } from "../../../admin/indexes/types.ts";
import type {
  CallsView,
  ClientsView,
  ClientView,
  RestorePointsView,
  SchedulesView,
  ScheduleView,
  StatusView,
} from "../../../admin/types.ts";
import { outdatedError } from "../../../cluster/placement/feature-level.ts";
import { type CliCommand, EXIT } from "../command.ts";
import type { Connection } from "../connection.ts";
import { bytes, compact, count, duration, pluralize, shortName, storedBytes } from "../format.ts";
import type { Column, Line, Screen } from "../screen.ts";
import { printStreams } from "./streams.ts";

/** The clients that the text lists. */
const CLIENT_ROWS_MAX = 10;
/** The shared groups that the text lists. */
const SHARED_ROWS_MAX = 5;
/** The groups without a leader that the text names. */
const LEADERLESS_NAMED_MAX = 3;

export const status: CliCommand = {
  name: "status",
  parameters: "",
  summary: "show cluster health and problems",
  details:
    "Exits with 3 if there is a problem, such as an unreachable node or a group without a leader. " +
    "Failed, lost and overdue schedules are listed first and do not affect the exit code.",
  async run({ server, screen, json }) {
    const view = await readStatus(server);
    const code = view.healthy ? EXIT.good : EXIT.degraded;
    if (json) {
      screen.json(view);
      return code;
    }
    const { nodes, groups } = view;
    const problems = summarize(view.problems);
    const health = view.healthy
      ? screen.paint("healthy", "green")
      : screen.paint(
          outageOf(groups) ?? `degraded: ${pluralize(problems.length, "problem")}`,
          "red",
        );
    const moving = groups.moving === 0 ? "" : `, ${groups.moving} changing membership`;
    const rows: (readonly [string, ...Line])[] = [
      ["cluster", `${view.clusterName} `, screen.paint(`(${view.clusterId})`, "dim")],
      ["health", health],
      ["nodes", `${nodes.reachable} of ${nodes.total} reachable`],
      [
        "groups",
        `${groups.total - groups.withoutLeader} of ${groups.total} have a leader${moving}`,
      ],
      [
        "keyspaces",
        `${pluralize(view.keyspaces, "keyspace")} in ${pluralize(view.shards, "shard")}`,
      ],
      ["keys", `${count(view.keys)}, load ${compact(view.load)}`],
      ["served by", `${view.node}, raft-kv ${view.version}`],
      ["storage", storageSummary(view.storage)],
    ];
    rows.push(...sharingRows(view));
    if (view.upgrade !== undefined) rows.push(["upgrade", upgradeText(view.upgrade)]);
    if (view.fullestShard !== undefined) {
      const { name, ...stored } = view.fullestShard;
      rows.push(["fullest", `${name} stores ${storedBytes(stored)}, and splits above that`]);
    }
    if (view.restorePoints !== undefined) rows.push(...pointRows(screen, view.restorePoints));
    rows.push(["calls", callsSummary(view.calls)]);
    if (view.clients.total > 0) rows.push(["clients", `${count(view.clients.total)} connected`]);
    const schedules = schedulesSummary(view.schedules);
    if (schedules !== null) {
      const { text, isTroubled } = schedules;
      rows.push(["schedules", screen.paint(text, isTroubled ? "red" : undefined)]);
    }
    const hooks = Object.entries(view.hookCallsWaiting);
    if (hooks.length > 0) {
      const text = hooks.map(([keyspace, calls]) => `${keyspace} ${count(calls)}`).join(", ");
      rows.push(["hooks", `pending calls: ${text}`]);
    }
    if (view.transactions !== undefined) {
      const { commits, conflicts, retries, lockedKeys, oldestLockMs } = view.transactions;
      const oldest = lockedKeys > 0 ? `, oldest for ${count(oldestLockMs)} ms` : "";
      const totals = `${count(commits)} transactions, ${count(conflicts)} conflicts, ${count(retries)} retries`;
      rows.push(["commits", `${totals}; ${pluralize(lockedKeys, "key")} locked${oldest}`]);
    }
    for (const [name, ...text] of rows) screen.line(`${name.padEnd(10)} `, ...text);
    for (const problem of problems) screen.line(screen.paint(`! ${problem}`, "red"));
    for (const warning of view.warnings) screen.line(screen.paint(`! ${warning}`, "yellow"));
    const work = [...view.transfers.map(transferText), ...view.snapshots.map(snapshotText)];
    for (const text of work) screen.line(screen.paint(`~ ${text}`, "yellow"));
    for (const [keyspace, progress] of Object.entries(view.indexing)) {
      const text = `~ ordered index of ${keyspace}: ${Math.floor(100 * progress)} %`;
      screen.line(screen.paint(text, "yellow"));
    }
    for (const index of view.indexes) {
      if (index.progress === null || index.isReady) continue;
      const text = `~ index ${index.name} of ${index.keyspace}: ${describeProgress(index)}`;
      screen.line(screen.paint(text, "yellow"));
    }
    for (const { shard, reason } of view.busyShards) {
      screen.line(screen.paint(`= ${shard} stays as it is: ${reason}`, "yellow"));
    }
    printClients(screen, view.clients);
    for (const { at, text } of view.decisions) {
      screen.line(screen.paint(`${at.slice(0, 19)}Z `, "dim"), text);
    }
    printSchedules(screen, view.schedules);
    if (view.streams !== undefined) {
      screen.line();
      printStreams(screen, view.streams);
    }
    return code;
  },
};

/** @throws `CLUSTER_MISMATCH` if the node runs a release before 0.5.0, which lists no indexes */
export async function readStatus(server: Connection): Promise<StatusView> {
  const view = await server.read<StatusView>("status");
  if (view.indexes === undefined) throw outdatedError(server.address);
  return view;
}

/** Describes a state in which calls fail, or returns `undefined`. */
function outageOf({ total, withoutLeader }: StatusView["groups"]): string | undefined {
  if (withoutLeader === 0) return undefined;
  if (withoutLeader === total) return "unavailable: no group has a leader";
  return `partly unavailable: no leader in ${withoutLeader} of ${total} groups`;
}

/** Joins the lines for groups without a leader, which would otherwise bury their cause. */
function summarize(problems: readonly string[]): readonly string[] {
  const groupOf = (problem: string) => /^group (.+) has no leader$/.exec(problem)?.[1];
  const names = problems.flatMap((problem) => groupOf(problem) ?? []);
  if (names.length <= LEADERLESS_NAMED_MAX) return problems;
  const some = names.slice(0, LEADERLESS_NAMED_MAX).join(", ");
  return [
    ...problems.filter((problem) => groupOf(problem) === undefined),
    `${count(names.length)} groups have no leader, such as ${some}; raft-kv groups lists them`,
  ];
}

function sharingRows({ sharedGroups = [] }: StatusView): (readonly [string, string])[] {
  const texts = sharedGroups.slice(0, SHARED_ROWS_MAX).map(groupText);
  const left = sharedGroups.length - texts.length;
  if (left > 0) texts.push(`${count(left)} more: raft-kv groups lists them`);
  return texts.map((text, at) => [at === 0 ? "shared" : "", text]);
}

function pointRows(screen: Screen, view: RestorePointsView): (readonly [string, ...Line])[] {
  const { state, to, everyMs, failures, lastFailure } = view;
  const colour = state === "failing" || state === "overdue" ? "red" : undefined;
  const schedule = everyMs === null ? "" : ` (every ${spanText(everyMs)} to ${to})`;
  const row = ["backup", screen.paint(restorePointsText(view), colour), schedule] as const;
  // A current failure is among the warnings.
  if (lastFailure === null || failures > 0) return [row];
  const { at, node, message } = lastFailure;
  return [row, ["", screen.paint(`last failure at ${at} on ${node}: ${message}`, "dim")]];
}

function callsSummary({ commands, queries, failures }: CallsView): string {
  const asked = `${count(queries)} ${queries === 1 ? "query" : "queries"}`;
  return `${pluralize(commands, "command")}, ${asked}, ${pluralize(failures, "failure")}`;
}

const CLIENT_COLUMNS: readonly Column<ClientView>[] = [
  { title: "CLIENT", value: ({ host, name }) => host || name },
  { title: "PID", right: true, value: ({ pid }) => String(pid) },
  { title: "KIND", value: ({ kind }) => kind },
  { title: "CALLS/S", right: true, value: ({ callsPerSecond }) => compact(callsPerSecond) },
  { title: "COMMANDS", right: true, value: ({ commands }) => compact(commands) },
  { title: "QUERIES", right: true, value: ({ queries }) => compact(queries) },
  { title: "COMMITS", right: true, value: ({ transactions }) => compact(transactions) },
  {
    title: "FAILURES",
    right: true,
    value: ({ failures }) => compact(failures),
    colour: ({ failures }) => (failures ? "red" : undefined),
  },
];

/** Prints the busiest clients. */
function printClients(screen: Screen, view: ClientsView): void {
  if (view.total === 0) return;
  const rows = view.shown.slice(0, CLIENT_ROWS_MAX);
  screen.line();
  screen.table(CLIENT_COLUMNS, rows, "");
  const left = view.total - rows.length;
  if (left > 0) screen.line(screen.paint(`${count(left)} more: --json lists up to 100`, "dim"));
}

function storageSummary({
  memoryBytes,
  diskBytes,
  cacheHits,
}: NonNullable<StatusView["storage"]>): string {
  const hits = cacheHits === null ? "" : `, cache hits ${Math.floor(100 * cacheHits)} %`;
  return `memory ${bytes(memoryBytes)}, disk ${bytes(diskBytes)}${hits}`;
}

/** Summarises the schedule counts, or returns `null` if there are no schedules. */
function schedulesSummary(
  view: SchedulesView,
): { readonly text: string; readonly isTroubled: boolean } | null {
  if (view.total === 0) return null;
  const { total, lookedAt, inTrouble } = view;
  const parts = [
    count(total),
    ...(lookedAt < total ? [`${count(lookedAt)} inspected`] : []),
    ...(inTrouble > 0 ? [`${count(inTrouble)} unhealthy`] : []),
  ];
  return { text: parts.join(", "), isTroubled: inTrouble > 0 };
}

/** Prints the schedule table and warnings. */
function printSchedules(screen: Screen, view: SchedulesView | undefined): void {
  if (view === undefined) return;
  for (const keyspace of view.unreadable) {
    const problem = `the schedules of ${keyspace} cannot be read: has a running node opened them?`;
    screen.line(screen.paint(`! ${problem}`, "yellow"));
  }
  if (view.shown.length === 0) return;
  screen.line();
  screen.table(columns(Date.parse(view.at)), view.shown, "");
  const left = view.total - view.shown.length;
  if (left === 0) return;
  const more = `${count(left)} more: raft-kv schedules KEYSPACE lists them`;
  screen.line(screen.paint(more, "dim"));
}

function columns(now: number): Column<ScheduleView>[] {
  return [
    { title: "KEYSPACE", value: ({ keyspace }) => keyspace },
    { title: "SCHEDULE", value: ({ name }) => name },
    { title: "NEXT RUN", value: ({ next }) => (next === null ? "never" : fromNow(next, now)) },
    { title: "LAST RUN", value: ({ last }) => (last === null ? "-" : fromNow(last.begunAt, now)) },
    {
      title: "STATE",
      value: stateOf,
      colour: ({ trouble }) => (trouble === null ? "green" : "red"),
    },
  ];
}

function stateOf({ trouble, runsAt, last }: ScheduleView): string {
  const running = runsAt === null ? null : `running on ${shortName(runsAt)}`;
  if (trouble !== null) return [trouble, running].filter((part) => part !== null).join(", ");
  return running ?? last?.outcome ?? "waiting";
}

/** Formats a relative time. */
function fromNow(time: string, now: number): string {
  const seconds = (Date.parse(time) - now) / 1000;
  return seconds < 0 ? `${duration(-seconds)} ago` : `in ${duration(seconds)}`;
}
