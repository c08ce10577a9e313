/** `raft-kv schedules KEYSPACE` */
import type { ScheduleStanding } from "../../../calls/schedules/status.ts";
import { type CliCommand, EXIT } from "../command.ts";
import { shortName } from "../format.ts";
import type { Column } from "../screen.ts";

const COLUMNS: readonly Column<ScheduleStanding>[] = [
  { title: "SCHEDULE", value: ({ name }) => name },
  {
    title: "TIMING",
    value: ({ timing }) =>
      "every" in timing ? `every ${timing.every} ms` : `${timing.cron} ${timing.timeZone ?? ""}`,
  },
  { title: "NEXT", value: ({ next }) => next ?? "never" },
  {
    title: "RUNNING ON",
    value: ({ running }) => (running === null ? "-" : shortName(running.node)),
  },
  { title: "LAST", value: ({ last }) => last?.begunAt ?? "-" },
  {
    title: "OUTCOME",
    value: ({ last }) => last?.outcome ?? "-",
    colour: ({ last }) => (last === null || last.outcome === "done" ? "green" : "red"),
  },
  { title: "ERROR", value: ({ last }) => last?.error ?? "" },
];

export const schedules: CliCommand = {
  name: "schedules",
  parameters: "KEYSPACE",
  summary: "list schedules with their next and last runs",
  async run({ server, screen, json, positionals: [keyspace] }) {
    const views = await server.read<ScheduleStanding[]>("schedules", { keyspace });
    if (json) screen.json(views);
    else screen.table(COLUMNS, views, "no schedules");
    return EXIT.good;
  },
};
