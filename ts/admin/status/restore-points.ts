/** The status of continuous restore points, from the fleet's record and the members' options. */

import { ABANDON_ADVICE } from "../../backup/common.ts";
import type {
  PointFailure,
  RestorePointsRecord,
  WrittenPoint,
} from "../../cluster/placement/restore-points.ts";
import { type FleetState, heldGroups } from "../../cluster/placement/state.ts";
import type { RestorePointSettings } from "../../config/options/backup-options.ts";
import { spanText } from "../format.ts";
import type { BackupReport, DeploymentFindings } from "../reports/deployment.ts";
import type { RestorePointsView } from "../types.ts";

/** Allows for a slow point and a takeover. The recommended alert has the same threshold. */
const OVERDUE_GRACE_MS = 300_000;
/** How long an incident is a problem. It is then a warning, until the affected points would have expired. */
const INCIDENT_PROBLEM_MS = 3_600_000;

/** What the status is derived from. */
export interface RestorePointFacts {
  readonly fleet: FleetState;
  /** By member name. */
  readonly reports: ReadonlyMap<string, BackupReport>;
  /** Whether every member has answered, so that `reports` has all with the option. */
  readonly isComplete: boolean;
  /** Whether a restore holds a keyspace or group. */
  readonly isRestoring: boolean;
  /** Set while no point can be written. The fleet then cannot record failures either. */
  readonly outage?: PointFailure | undefined;
  readonly now: number;
}

/** The view is absent in a cluster that has never had the option. */
export function restorePointFindings(
  facts: RestorePointFacts,
): DeploymentFindings & { readonly view?: RestorePointsView } {
  const { fleet, reports, now } = facts;
  const record = fleet.restorePoints;
  if (record === undefined && reports.size === 0) return { problems: [], warnings: [] };
  const writer = fleet.nodes.get(record?.writer ?? 0)?.name;
  const settings = reports.get(writer ?? "") ?? [...reports.values()][0];
  const last = record?.last;
  const lastFailure = facts.outage ?? record?.lastFailure;
  const view: RestorePointsView = {
    state: stateOf(facts, settings),
    to: settings?.to ?? last?.to ?? null,
    everyMs: settings?.every ?? null,
    keepMs: settings?.keep ?? null,
    last: last ? lastView(last, now) : null,
    failures: record?.failures ?? 0,
    lastFailure: lastFailure ? failureView(lastFailure) : null,
  };
  if (view.state === "off") return { view, problems: [], warnings: [] };
  const problems = view.state === "overdue" && record ? [overdueProblem(record, now)] : [];
  const held = facts.isRestoring ? [] : heldGroups(fleet);
  if (held.length > 0) {
    problems.push(
      `restore points wait for the restore of the consensus group ${held[0]}. If it was interrupted, run it again, or ${ABANDON_ADVICE}`,
    );
  }
  const warnings = [...failureWarnings(record), ...setupWarnings(facts)];
  for (const { name, reason, lastTime } of last?.omitted ?? []) {
    const ageMs = now - (lastTime === undefined ? (record?.since ?? now) : Date.parse(lastTime));
    const saved = lastTime === undefined ? "None has it" : `The last with it is from ${lastTime}`;
    const list = settings !== undefined && isOverdue(ageMs, settings) ? problems : warnings;
    list.push(`restore points leave out ${name}: ${reason}. ${saved}`);
  }
  if (last?.incident !== undefined) {
    const { at, message } = last.incident;
    const text = `found at ${new Date(at).toISOString()}: ${message}`;
    if (now - at < INCIDENT_PROBLEM_MS) problems.push(text);
    else if (now - at < (settings?.keep ?? 0)) warnings.push(text);
  }
  return { view, problems, warnings };
}

function lastView(last: WrittenPoint, now: number): RestorePointsView["last"] {
  const { incident: _, ...point } = last;
  return { ...point, time: new Date(last.time).toISOString(), ageMs: Math.max(0, now - last.time) };
}

function isOverdue(ageMs: number, { every }: RestorePointSettings): boolean {
  return ageMs > 2 * every + OVERDUE_GRACE_MS;
}

function stateOf(
  { fleet, isComplete, isRestoring, outage, now }: RestorePointFacts,
  settings: RestorePointSettings | undefined,
): RestorePointsView["state"] {
  const record = fleet.restorePoints;
  if (settings === undefined) return isComplete ? "off" : "unknown";
  if (isRestoring || heldGroups(fleet).length > 0) return "restoring";
  if (record === undefined) return outage ? "failing" : "starting";
  if (record.isWaitingForData) return "waiting for data";
  const ageMs = now - (record.last?.time ?? record.since);
  if (isOverdue(ageMs, settings)) return "overdue";
  if (record.failures > 0 || outage) return "failing";
  return record.last === null ? "starting" : "ok";
}

function failureView({ at, ...failure }: PointFailure): RestorePointsView["lastFailure"] {
  return { at: new Date(at).toISOString(), ...failure };
}

function overdueProblem({ last, since }: RestorePointsRecord, now: number): string {
  if (last === null) return `no restore point has been written in ${spanText(now - since)}`;
  return `the last restore point is ${spanText(now - last.time)} old`;
}

function failureWarnings(record: RestorePointsRecord | undefined): string[] {
  const text = (what: string, failure: PointFailure | null | undefined) =>
    failure
      ? [
          `${failure.node} could not ${what} at ${new Date(failure.at).toISOString()}: ${failure.message}`,
        ]
      : [];
  return [
    ...text("write a restore point", record?.failures ? record.lastFailure : null),
    ...text("expire old restore points", record?.expiry?.failure),
  ];
}

function setupWarnings({ fleet, reports, isComplete }: RestorePointFacts): string[] {
  const warnings = [...reports].flatMap(([name, { problem }]) =>
    problem === undefined ? [] : [`${name} ${problem}`],
  );
  if (isComplete && reports.size === 1 && fleet.nodes.size > 1) {
    const [name] = reports.keys();
    warnings.push(`only ${name} has the backup option, so restore points stop while it is down`);
  }
  if (reports.size > 0 && ![...reports.values()].some(({ isStarted }) => isStarted))
    warnings.push("restore points begin once a member with the backup option calls RaftKV.init()");
  const variants = new Map<string, string[]>();
  for (const [name, { to, every, keep }] of reports) {
    const text = `${to} every ${spanText(every)} for ${spanText(keep)}`;
    variants.set(text, [...(variants.get(text) ?? []), name]);
  }
  if (variants.size > 1) {
    const list = [...variants].map(([text, names]) => `${text} on ${names.join(", ")}`).join("; ");
    warnings.push(
      `members have different backup options (${list}). The member that writes a point uses its own`,
    );
  }
  return warnings;
}
