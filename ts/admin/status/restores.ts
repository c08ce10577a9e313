/** The status problem of an unfinished restore or import. */
import type { DirectoryState } from "../../cluster/directory/state.ts";
import { ABANDON_ADVICE } from "../backup-file/common.ts";

/** How many keyspaces a message names. */
const NAMES_MAX = 5;

/** Whether a restore has begun to write and has not finished. */
export function isRestoring({ keyspaces }: DirectoryState): boolean {
  return [...keyspaces.values()].some(({ settings }) => settings.hold?.by === "restore");
}

/** Describes the keyspaces that a restore or an import holds, with the remedy. `only` selects holds by `since`. */
export function describeHolds(
  directory: DirectoryState | undefined,
  only?: ReadonlySet<number>,
): string[] {
  const keyspaces = [...(directory?.keyspaces.values() ?? [])].filter(
    ({ settings: { hold } }) => hold && (only?.has(hold.since) ?? true),
  );
  return (["restore", "import"] as const).flatMap((by) => {
    const held = keyspaces.filter(({ settings }) => settings.hold?.by === by);
    const since = held[0]?.settings.hold?.since;
    if (since === undefined) return [];
    const names = held.slice(0, NAMES_MAX).map(({ name }) => name);
    if (held.length > NAMES_MAX) names.push(`${held.length - NAMES_MAX} more`);
    const blocks = held.some(({ settings }) => settings.hold?.blocks);
    const jobs =
      by === "restore" ? "jobs, schedules, alarms and hooks" : "jobs, schedules and alarms";
    const work = blocks ? `writes, snapshots, backups, ${jobs} in the restored keys` : jobs;
    return [
      `the ${work} of ${names.join(", ")} wait for the ${by} that began at ` +
        `${new Date(since).toISOString()}. If it was interrupted, run it again, or ${ABANDON_ADVICE}`,
    ];
  });
}
