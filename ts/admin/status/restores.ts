/** The status problem of an unfinished restore or import. */

import { ABANDON_ADVICE } from "../../backup/common.ts";
import type { DirectoryState, RestoreClaim, RestoreHold } from "../../cluster/directory/state.ts";

/** How many keyspaces a message names. */
const NAMES_MAX = 5;

/** Whether a restore has begun to write and has not finished. */
export function isRestoring({ keyspaces }: DirectoryState): boolean {
  return [...keyspaces.values()].some(({ settings }) => settings.hold?.by === "restore");
}

/**
 * Describes each restore or import that holds keyspaces, with the remedy. `only` selects holds by
 * `since`. The text is shareable, so it names neither a prefix nor a backup's location.
 */
export function describeHolds(
  directory: DirectoryState | undefined,
  only?: ReadonlySet<number>,
): string[] {
  const held = [...(directory?.keyspaces.values() ?? [])].flatMap(
    ({ name, settings: { hold } }) => {
      if (!hold || only?.has(hold.since) === false) return [];
      const { by, since, claims = [{ since }] } = hold;
      return claims.map((claim): Held => ({ ...claim, name, by }));
    },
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
  const work = overwrites ? `writes, snapshots, backups, ${jobs} in the restored keys` : jobs;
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
