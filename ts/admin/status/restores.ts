/** The status problem of an unfinished restore or import. */

import { ABANDON_ADVICE } from "../../backup/common.ts";
import { isSavedGroup, savedNameOf } from "../../backup/group-names.ts";
import type { RestoreClaim, RestoreHold } from "../../base/restore-hold.ts";
import type { DirectoryState } from "../../cluster/directory/state.ts";
import { type FleetState, groupById } from "../../cluster/placement/state.ts";
import type { ReportsByNode } from "../reports/reports.ts";

/** How many keyspaces a message names. */
const NAMES_MAX = 5;

/** The hold on a keyspace, or on a consensus group under its name in a backup. */
export interface NamedHold extends RestoreHold {
  readonly name: string;
}

export function keyspaceHolds(directory: DirectoryState | undefined): NamedHold[] {
  const keyspaces = [...(directory?.keyspaces.values() ?? [])];
  return keyspaces.flatMap(({ name, settings: { hold } }) => (hold ? { ...hold, name } : []));
}

/** The holds that the groups' leaders report. */
export function groupHolds(fleet: FleetState, reports: ReportsByNode): NamedHold[] {
  const holds = new Map(reports.values().flatMap((report) => report?.holds ?? []));
  return [...holds].flatMap(([id, hold]) => {
    const group = groupById(fleet, id);
    return group?.state === "active" ? { ...hold, name: savedNameOf(group.name) } : [];
  });
}

/** Whether a restore has begun to write and has not finished. */
export function isRestoring(holds: readonly RestoreHold[]): boolean {
  return holds.some(({ by }) => by === "restore");
}

/**
 * Describes each restore or import, with the remedy. The text is shareable, so it names neither a
 * prefix nor a backup's location.
 */
export function describeHolds(holds: readonly NamedHold[]): string[] {
  const held = holds.flatMap(({ name, by, since, claims = [{ since }] }) =>
    claims.map((claim): Held => ({ ...claim, name, by })),
  );
  // Only claims tell runs apart.
  const runs = Map.groupBy(held, ({ by, keys, since, point }) => (keys ? `${since} ${point}` : by));
  return [...runs.values()].map(describeRun);
}

/** A keyspace, and what is known about one run that holds it. */
interface Held extends Partial<RestoreClaim> {
  readonly name: string;
  readonly by: RestoreHold["by"];
  readonly since: number;
}

function describeRun(held: readonly Held[]): string {
  const { by, since, point, keys } = held[0] as Held;
  const names = held.slice(0, NAMES_MAX).map(({ name }) => name);
  if (held.length > NAMES_MAX) names.push(`${held.length - NAMES_MAX} more`);
  const overwrites = held.some((it) => it.overwrites);
  const jobs =
    by === "restore" ? "jobs, schedules, alarms and hooks" : "jobs, schedules and alarms";
  const [blocked, deferred] = held.every(({ name }) => isSavedGroup(name))
    ? ["writes and backups", "backups"]
    : [`writes, snapshots, backups, ${jobs} in the restored keys`, jobs];
  const work = overwrites ? blocked : deferred;
  const scope = keys?.prefix === undefined ? "all keys" : "only the keys with a prefix";
  const what =
    point === undefined
      ? ""
      : ` It restores ${scope} from the backup or point of ${new Date(point).toISOString()}, ` +
        `and ${overwrites ? "overwrites existing keys" : "only adds missing keys"}.`;
  return (
    `the ${work} of ${names.join(", ")} wait for the ${by} that began at ` +
    `${new Date(since).toISOString()}.${what} If it was interrupted, run it again, or ${ABANDON_ADVICE}`
  );
}
