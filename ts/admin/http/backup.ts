/**
 * Backup and restore routes, private to the CLI of this release and of 0.5.0. The CLI owns the
 * files, and the node reads or writes a bounded amount of entries per request. A restore sends them
 * as base64 in JSON. A backup gets them in binary, since base64 would dominate its event-loop time.
 */

import { isSavedGroup } from "../../backup/group-names.ts";
import type { IdQuery } from "../../backup/id-store.ts";
import type {
  BackupSource,
  HeldKeyspace,
  KeyspaceDescription,
  Registration,
  RestoreStep,
  RestoreTarget,
  ScannedKeyspace,
  SnapshotHandle,
} from "../../backup/ports.ts";
import { HASH_END } from "../../base/limits.ts";
import { isRecord } from "../../base/validation.ts";
import type { Spool } from "../../calls/rpc/spool.ts";
import { outdatedError } from "../../cluster/placement/feature-level.ts";
import { unpackIds } from "../../shard/protocol/command-id.ts";
import { invalidInput } from "../input.ts";
import type { Json } from "../types.ts";
import type { Route } from "./route.ts";

/** Body size of an admin request that uploads a backup piece. */
const RESTORE_BODY_BYTES_MAX = 32 * 1024 * 1024;

type Body = { readonly [name: string]: Json };

/** The `/v1/backup/` and `/v1/restore/` routes. */
export function backupRoutes(
  source: () => Required<BackupSource>,
  target: () => RestoreTarget & { abandon(): Promise<string[]> },
  spool: () => Spool,
): Route[] {
  const entries = (body: Body) =>
    body.upload === undefined ? bytes(body, "entries") : spool().take(text(body, "upload"));
  return [
    post("/v1/backup/describe", async (body) => {
      // Every CLI from 0.5.0 on sends this.
      if (body.withGroups === undefined) throw outdatedError("this CLI");
      const cluster = await source().describe();
      const keyspaces = cluster.keyspaces.filter(
        ({ name }) => body.withGroups === true || !isSavedGroup(name),
      );
      return { ...cluster, keyspaces };
    }),
    route("/v1/backup/ids", async ({ body }) => ({
      value: await source().ids.list(registration(body), idQuery(body)),
    })),
    postEntries("/v1/restore/ids", async (body) => {
      await source().ids.write(registration(body), unpackIds(bytes(body, "ids")));
      return {};
    }),
    post("/v1/backup/open", (body) => source().open(registration(body), number(body, "from"))),
    post("/v1/backup/cut", (body) => source().snapshots.take(scannedKeyspaces(body))),
    post("/v1/backup/renew", async (body) => {
      await source().snapshots.renew(snapshotHandle(body));
      return {};
    }),
    post("/v1/backup/release", async (body) => {
      await source().snapshots.release(snapshotHandle(body));
      return {};
    }),
    route("/v1/backup/next", async ({ body }) => ({
      value: await source().next(text(body, "reading"), number(body, "pieces")),
    })),
    post("/v1/backup/close", async (body) => {
      await source().close(text(body, "reading"));
      return {};
    }),
    ...(["inspect", "begin"] as const).map((step) =>
      post(`/v1/restore/${step}`, async (body) => ({
        keyspaces: await target()[step](keyspaces(body)),
      })),
    ),
    // A node of 0.5.0 lacks "block", and would take it for a hold that blocks nothing.
    ...(["hold", "block", "release"] as const).map((path) =>
      post(`/v1/restore/${path}`, async (body) => {
        const step = path === "release" ? path : "hold";
        await target()[step](registrations(body), body.by === "import" ? "import" : "restore");
        return {};
      }),
    ),
    post("/v1/restore/abandon", async () => ({ keyspaces: await target().abandon() })),
    post("/v1/restore/mark", async (body) => {
      await target().mark(registration(body), text(body, "step") as RestoreStep);
      return {};
    }),
    postEntries("/v1/restore/upload", async (body) => {
      spool().write({
        id: text(body, "id"),
        length: number(body, "length"),
        offset: number(body, "offset"),
        bytes: bytes(body, "bytes"),
      });
      return {};
    }),
    ...(["check", "place"] as const).map((step) =>
      postEntries(`/v1/restore/${step}`, (body) =>
        target()[step](registration(body), entries(body), {
          overwrite: body.overwrite === true,
          keepExisting: body.keepExisting === true,
          exact: body.exact === true,
          ...(body.isImport === true && { isImport: true }),
        }),
      ),
    ),
    postEntries("/v1/restore/convert", async (body) => {
      const converted = await target().convert(registration(body), entries(body));
      return { entries: Buffer.from(converted).toString("base64") };
    }),
    postEntries("/v1/restore/swap", async (body) => {
      await target().swap(registration(body), entries(body));
      return {};
    }),
  ];
}

function route(path: string, answer: Route["answer"]): Route {
  return { method: "POST", path, access: "operators", answer };
}

function post(path: string, run: (body: Body) => Promise<unknown>): Route {
  return route(path, async ({ body }) => ({ json: (await run(body)) as Json }));
}

function postEntries(path: string, run: (body: Body) => Promise<unknown>): Route {
  return { ...post(path, run), bodyBytesMax: RESTORE_BODY_BYTES_MAX };
}

function bytes(body: Body, name: string): Uint8Array {
  return new Uint8Array(Buffer.from(text(body, name), "base64"));
}

function text(body: Body, name: string): string {
  const value = body[name];
  if (typeof value === "string") return value;
  throw invalidInput(`${name} must be a string`);
}

function number(body: Body, name: string): number {
  const value = body[name];
  if (typeof value === "number") return value;
  throw invalidInput(`${name} must be a number`);
}

function registration(body: Body): Registration {
  const name = text(body, "keyspace");
  return {
    name,
    ...(body.number !== undefined && { number: number(body, "number") }),
    ...(body.owner !== undefined && { owner: text(body, "owner") }),
  };
}

function records(body: Body, name: string): readonly Body[] {
  const value = body[name];
  if (Array.isArray(value) && value.every(isRecord)) return value as Body[];
  throw invalidInput(`${name} must be an array of objects`);
}

function registrations(body: Body): readonly HeldKeyspace[] {
  return records(body, "keyspaces").map((keyspace) => ({
    blocks: keyspace.blocks === undefined ? undefined : text(keyspace, "blocks"),
    point: keyspace.point === undefined ? undefined : time(keyspace, "point"),
    adds: keyspace.adds === undefined ? undefined : text(keyspace, "adds"),
    owner: keyspace.owner === undefined ? undefined : text(keyspace, "owner"),
    hasHookCalls: keyspace.hasHookCalls === true,
    name: text(keyspace, "name"),
    number: keyspace.number === undefined ? undefined : number(keyspace, "number"),
  }));
}

function scannedKeyspaces(body: Body): readonly ScannedKeyspace[] {
  return records(body, "keyspaces").map((keyspace) => ({
    name: text(keyspace, "name"),
    number: keyspace.number === undefined ? undefined : number(keyspace, "number"),
    scope: keyspace.scope === undefined ? undefined : text(keyspace, "scope"),
    lost: records(keyspace, "lost").map((range) => ({
      start: hash(range, "start"),
      end: hash(range, "end"),
    })),
  }));
}

function time(body: Body, name: string): number {
  const value = number(body, name);
  if (!Number.isNaN(new Date(value).getTime())) return value;
  throw invalidInput(`${name} must be a time in Unix milliseconds`);
}

function hash(body: Body, name: string): number {
  const value = number(body, name);
  if (Number.isInteger(value) && value >= 0 && value <= HASH_END) return value;
  throw invalidInput(`${name} must be an integer from 0 to ${HASH_END}`);
}

function idQuery({ query }: Body): IdQuery {
  if (!isRecord(query)) throw invalidInput("query must be an object");
  return { ...query, start: hash(query as Body, "start"), end: hash(query as Body, "end") };
}

function snapshotHandle(body: Body): SnapshotHandle {
  const { nodes } = body;
  if (Array.isArray(nodes) && nodes.every(Number.isSafeInteger)) {
    return { id: text(body, "id"), nodes: nodes as number[] };
  }
  throw invalidInput("nodes must be an array of node IDs");
}

function keyspaces(body: Body): readonly KeyspaceDescription[] {
  const value = body.keyspaces;
  const isOne = (one: unknown) => typeof Object(one).name === "string";
  if (Array.isArray(value) && value.every(isOne)) return value as KeyspaceDescription[];
  throw invalidInput("keyspaces must be an array of { name, policy, replicas }");
}
