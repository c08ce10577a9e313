/** Reads stored schedules directly, so the node does not need their code. */
import { RaftKVError } from "../../base/errors.ts";
import type { Schedule } from "../../calls/schedules/module.ts";
import { readScheduleStatuses, type ScheduleStanding } from "../../calls/schedules/status.ts";
import type { AdminPorts } from "../ports.ts";
import { get, keys } from "./data.ts";

/** The status of each schedule in a keyspace. */
export async function schedules(ports: AdminPorts, keyspace: string): Promise<ScheduleStanding[]> {
  const all = await keys(ports, keyspace, { limit: Number.POSITIVE_INFINITY });
  return readScheduleStatuses(all.keys as string[], async (name) => {
    const { found, value } = await get(ports, keyspace, name);
    if (!found) return undefined;
    if (isSchedule(value)) return value;
    const message = `the keyspace ${keyspace} holds values other than schedules; specify one opened with openSchedules`;
    throw new RaftKVError("INVALID_ARGUMENT", message, { keyspace });
  });
}

/** Whether a stored value is a schedule. */
export function isSchedule(value: unknown): value is Schedule {
  return typeof value === "object" && value !== null && "timing" in value && "token" in value;
}

/**
 * Marks a keyspace in the directory as holding schedules, so that `status` can find them. Runs on
 * every open, which also covers keyspaces created before 0.3.0.
 */
export async function markSchedules(ports: AdminPorts, keyspace: string): Promise<void> {
  if (ports.directory().keyspaces.get(keyspace)?.settings.holds === "schedules") return;
  const options = { holds: "schedules" } as const;
  try {
    await ports.directoryCommand({ type: "setKeyspaceOptions", name: keyspace, options });
  } catch {
    // Schedules work without the mark, and the next open retries.
  }
}
