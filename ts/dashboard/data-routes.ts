/** The routes by which the page reads keys and values. */
import { browse, inspectKey } from "../admin/browse.ts";
import type { AdminRequest, AdminResponse, Route } from "../admin/http/route.ts";
import type { AdminPorts } from "../admin/ports.ts";
import type { Json } from "../admin/types.ts";
import { RaftKVError } from "../errors.ts";
import { DATA_PATHS } from "./types.ts";

/** They require the same access as the CLI's `keys` and `get`. POST keeps keys out of URLs. */
export function dataRoutes(ports: () => AdminPorts): Route[] {
  const route = (path: string, read: (body: AdminRequest["body"]) => Promise<unknown>): Route => ({
    method: "POST",
    path,
    access: "data",
    answer: async ({ body }) => ({ json: (await read(body)) as Json }),
  });
  return [
    route(DATA_PATHS.keys, ({ keyspace, prefix = "", cursor }) =>
      browse(ports(), requireText("keyspace", keyspace), {
        prefix: requireText("prefix", prefix),
        cursor: cursor === undefined ? undefined : requireText("cursor", cursor),
      }),
    ),
    route(DATA_PATHS.value, ({ keyspace, key = null }) =>
      inspectKey(ports(), requireText("keyspace", keyspace), key),
    ),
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
