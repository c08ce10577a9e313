/** The routes by which the page reads keys, values and jobs. */

import { type PreviewOptions, previewOf } from "../../base/codec/preview.ts";
import { RaftKVError } from "../../base/errors.ts";
import type { AdminRequest, AdminResponse, Route } from "../http/route.ts";
import { browse, IN_TABLE, inspectKey } from "../operations/browse.ts";
import type { QueuePorts } from "../queues/monitor.ts";
import { jobView, listJobs } from "../queues/operations.ts";
import type { Json } from "../types.ts";
import { DATA_PATHS, type ListedJob } from "./types.ts";

/** Jobs on a page of the queue view. */
const JOBS_PAGE = 50;
/** Smaller than for a key, because a page carries the details of all its jobs. */
const OF_JOB: PreviewOptions = { charactersMax: 8_192, isIndented: true };

/** They require the same access as the CLI's `keys` and `get`. POST keeps keys out of URLs. */
export function dataRoutes(ports: () => QueuePorts): Route[] {
  const route = (path: string, read: (body: AdminRequest["body"]) => Promise<unknown>): Route => ({
    method: "POST",
    path,
    access: "data",
    right: "read",
    answer: async ({ body }) => ({ json: (await read(body)) as Json }),
  });
  return [
    route(DATA_PATHS.keys, ({ keyspace, prefix = "", index, cursor }) =>
      browse(ports(), requireText("keyspace", keyspace), {
        prefix: requireText("prefix", prefix),
        index: index === undefined ? undefined : requireText("index", index),
        cursor: cursor === undefined ? undefined : requireText("cursor", cursor),
      }),
    ),
    route(DATA_PATHS.value, ({ keyspace, key = null }) =>
      inspectKey(ports(), requireText("keyspace", keyspace), key),
    ),
    route(DATA_PATHS.jobs, async ({ keyspace, state, cursor }) => {
      const page = await listJobs(ports(), { keyspace, state, cursor, limit: JOBS_PAGE });
      const jobs = page.jobs.map(
        (job): ListedJob => ({
          ...jobView(job, (value) => previewOf(value, OF_JOB)),
          summary: previewOf(job.data, IN_TABLE),
        }),
      );
      return { ...page, jobs };
    }),
  ];
}

/** For a server that offers monitoring only: answers each data route with the remedy. */
export function disabledDataRoutes(remedy: string): Route[] {
  const answer = () => forbidden(`this dashboard does not show or change data: ${remedy}`);
  return Object.values(DATA_PATHS).map((path) => ({
    method: "POST",
    path,
    access: "readers",
    answer,
  }));
}

/** A denial that no token can lift. After a 401, the page would prompt for one. */
export function forbidden(message: string): AdminResponse {
  const error = { code: "ACCESS_DENIED", message, action: "fix", outcome: "not applied" };
  return { status: 403, json: { error } };
}

function requireText(name: string, value: Json | undefined): string {
  if (typeof value === "string") return value;
  throw new RaftKVError("INVALID_ARGUMENT", `${name} must be a string`, { outcome: "not applied" });
}
