/** `raft-kv restore-points [LOCATION]` */

import type { StatusView } from "../../../admin/types.ts";
import { listPoints, type RestorePoint } from "../../../backup/points/catalog.ts";
import { openStorage } from "../../../backup/storage/open.ts";
import { type CliCommand, EXIT, UsageError } from "../command.ts";
import type { Connection } from "../connection.ts";
import { bytes, count, duration, pluralize } from "../format.ts";
import type { Column, Screen } from "../screen.ts";
import { readCount } from "../words.ts";

const ROWS_DEFAULT = 10;
const TIMELINE_WIDTH = 60;
/** A wait counts as a gap from this many times the usual one. */
const GAP_FACTOR = 3;

const timeOf = ({ time }: RestorePoint): string => new Date(time).toISOString();
const ageOf = (point: RestorePoint): string => duration((Date.now() - point.time) / 1000);

const COLUMNS: readonly Column<RestorePoint>[] = [
  { title: "TIME", value: timeOf, noTruncate: true },
  { title: "AGE", right: true, value: ageOf },
  { title: "KEYS", right: true, value: ({ keys }) => count(keys) },
  { title: "SIZE", right: true, value: (point) => bytes(point.bytes) },
  { title: "UPLOADED", right: true, value: ({ uploadedBytes }) => bytes(uploadedBytes) },
  { title: "KIND", value: ({ isFull }) => (isFull ? "full" : "incremental") },
];
const LACKS: Column<RestorePoint> = {
  title: "LACKS",
  value: ({ omitted = [] }) => omitted.join(", "),
};

export const restorePoints: CliCommand = {
  name: "restore-points",
  parameters: "[LOCATION]",
  summary: "list the restore points, also offline",
  details:
    "Lists the points that the backup option has written to a directory or s3://bucket/prefix, " +
    "by cluster and oldest first. With LOCATION it needs no cluster. Otherwise it asks the cluster " +
    "for its destination. Pass a point's TIME to raft-kv restore --time.",
  options: {
    limit: {
      type: "string",
      help: `N: points per cluster (default ${ROWS_DEFAULT}; all with --json)`,
    },
  },
  async run({ server, screen, json, positionals, options }) {
    const limit = readCount("limit", options.limit) ?? (json ? Infinity : ROWS_DEFAULT);
    const storage = await openStorage(positionals[0] ?? (await destinationOf(server)));
    const points = await listPoints(storage).finally(() => storage.close());
    const clusters = Map.groupBy(points, ({ location }) => location);
    if (json) {
      const shown = new Set([...clusters.values()].flatMap((own) => own.slice(-limit)));
      screen.json(points.filter((point) => shown.has(point)));
    } else if (points.length === 0) screen.line(`${storage.location} has no restore points`);
    else {
      for (const [at, own] of [...clusters.values()].entries()) {
        if (at > 0) screen.line();
        show(screen, own, limit);
        if (clusters.size > 1) screen.line(`restore these from ${own[0]?.location}`);
      }
    }
    return EXIT.good;
  },
};

async function destinationOf(server: Connection): Promise<string> {
  const to = (await server.read<StatusView>("status")).restorePoints?.to;
  if (typeof to === "string") return to;
  throw new UsageError("no member has the backup option: name the LOCATION of the points");
}

function show(screen: Screen, points: readonly RestorePoint[], limit: number): void {
  const [first, last] = [points[0], points.at(-1)] as [RestorePoint, RestorePoint];
  screen.line(
    `cluster ${last.clusterName} `,
    screen.paint(`(${last.clusterId})`, "dim"),
    `: ${pluralize(points.length, "point")} since ${timeOf(first)}`,
  );
  if (points.length > limit) {
    screen.line(
      `${ageOf(first)} ago `,
      screen.paint(timeline(points.map(({ time }) => time)), "green"),
      " now",
    );
    screen.line(screen.paint(`the newest ${count(limit)} follow; --limit N lists more`, "dim"));
  }
  const rows = points.slice(-limit);
  screen.table(rows.some(({ omitted }) => omitted) ? [...COLUMNS, LACKS] : COLUMNS, rows, "");
}

/** Draws the time from the first point until now, with dots where points were missed. */
function timeline(times: readonly number[], now = Date.now()): string {
  const waits = times.slice(1).map((time, at) => time - (times[at] as number));
  const usualMs = waits.sort((a, b) => a - b)[waits.length >> 1] ?? 0;
  const start = times[0] ?? now;
  const cellOf = (time: number) =>
    Math.min(
      TIMELINE_WIDTH - 1,
      Math.floor((TIMELINE_WIDTH * (time - start)) / (now - start || 1)),
    );
  const cells = Array.from({ length: TIMELINE_WIDTH }, () => "█");
  for (const [at, time] of times.entries()) {
    const next = times[at + 1];
    if ((next ?? now) - time <= GAP_FACTOR * usualMs) continue;
    cells.fill("·", cellOf(time) + 1, next === undefined ? TIMELINE_WIDTH : cellOf(next));
  }
  return cells.join("");
}
