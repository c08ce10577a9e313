/** The queue routes. Counts are monitoring data; jobs and changes need the rights of `command`. */

import type { Right } from "../../base/roles.ts";
import { toJson } from "../json.ts";
import type { QueuePorts } from "../queues/monitor.ts";
import {
  changeQueue,
  drainQueue,
  editJob,
  findJob,
  jobView,
  listJobs,
  queueViews,
} from "../queues/operations.ts";
import type { ManagedQueue } from "../queues/ports.ts";
import { type Arguments, type Operation, routesOf } from "./operations.ts";
import type { Route } from "./route.ts";

const OPERATIONS: readonly Operation<QueuePorts>[] = [
  {
    name: "queues",
    isReadOnly: true,
    parameters: ["keyspace"],
    run: (ports, { keyspace }) => queueViews(ports, keyspace),
  },
  onData("jobs", "read", ["state", "limit", "cursor"], async (ports, selection) => {
    const { jobs, cursor } = await listJobs(ports, selection);
    return { jobs: jobs.map((job) => jobView(job, toJson)), cursor };
  }),
  onData("job", "read", ["id"], async (ports, { keyspace, id }) => {
    const job = await findJob(ports, keyspace, id);
    return job === undefined ? null : jobView(job, toJson);
  }),
  ...(["retry", "remove", "cancel"] as const).map((action) =>
    onJobs(action, ["id", "state", "addedAt"], (queue, args) => editJob(queue, action, args)),
  ),
  onData("drain", "write", ["duration", "cursor"], drainQueue),
  onData("limit", "write", ["concurrency", "rate"], (ports, { keyspace, concurrency, rate }) =>
    changeQueue(ports, keyspace, (queue) => queue.setLimits({ concurrency, rate })),
  ),
  // Separate routes, so that a forgotten id never selects all jobs.
  onJobs("retry-dead", [], (queue) => queue.retryDead()),
  onJobs("remove-dead", [], (queue) => queue.removeDead()),
  ...(["pause", "resume"] as const).map((name) =>
    onData(name, "write", [], async (ports, { keyspace }) => {
      await changeQueue(ports, keyspace, (queue) => queue[name]());
      return { paused: name === "pause" };
    }),
  ),
];

/** `ports` throws `NOT_ACTIVE` while the node is not active. */
export function queueRoutes(ports: () => QueuePorts): Route[] {
  return routesOf(OPERATIONS, ports);
}

function onData(
  name: string,
  right: Right,
  parameters: readonly string[],
  run: Operation<QueuePorts>["run"],
): Operation<QueuePorts> {
  const all = ["keyspace", ...parameters];
  return { name: `queue/${name}`, isReadOnly: false, access: "data", right, parameters: all, run };
}

/** An operation whose result is the number of jobs that it changed. */
function onJobs(
  name: string,
  parameters: readonly string[],
  change: (queue: ManagedQueue, args: Arguments) => Promise<boolean | number>,
): Operation<QueuePorts> {
  return onData(name, "write", parameters, async (ports, args) => ({
    changed: Number(await changeQueue(ports, args.keyspace, (queue) => change(queue, args))),
  }));
}
