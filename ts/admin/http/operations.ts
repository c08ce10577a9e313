/**
 * Exposes `RaftFleet.admin` as `POST /v1/NAME`, with named arguments in a JSON object. Read-only
 * operations also accept `GET /v1/NAME?argument=value`.
 */

import { COMMAND_ID_LENGTH_MAX } from "../../base/limits.ts";
import type { Right } from "../../base/roles.ts";
import { nearestName } from "../../base/suggestions.ts";
import { describeInput } from "../../base/validation.ts";
import type { AdminFunctions } from "../admin.ts";
import { invalidInput } from "../input.ts";
import type { Json, RecoverOptions } from "../types.ts";
import type { Access, AdminRequest, Route } from "./route.ts";

/** An operation's arguments, by name. */
export type Arguments = { readonly [name: string]: Json };

/** An operation on `Target`, served at `/v1/NAME`. */
export interface Operation<Target> {
  readonly name: string;
  /** Whether it is also available by GET. */
  readonly isReadOnly: boolean;
  /** Default: `readers` if it is read-only, otherwise `operators`. */
  readonly access?: Access;
  /** See `Route.right`. */
  readonly right?: Right | undefined;
  readonly parameters: readonly string[];
  run(target: Target, args: Arguments, request: AdminRequest): Promise<unknown>;
}

const OPERATIONS: readonly Operation<AdminFunctions>[] = [
  { name: "status", isReadOnly: true, parameters: [], run: (admin) => admin.status() },
  { name: "nodes", isReadOnly: true, parameters: [], run: (admin) => admin.nodes() },
  { name: "groups", isReadOnly: true, parameters: [], run: (admin) => admin.groups() },
  { name: "keyspaces", isReadOnly: true, parameters: [], run: (admin) => admin.keyspaces() },
  {
    name: "shards",
    isReadOnly: true,
    parameters: ["keyspace"],
    run: (admin, { keyspace }) => admin.shards(keyspace as string),
  },
  {
    name: "schedules",
    isReadOnly: true,
    access: "operators",
    parameters: ["keyspace"],
    run: (admin, { keyspace }) => admin.schedules(keyspace as string),
  },
  {
    name: "top",
    isReadOnly: true,
    parameters: ["limit"],
    run: (admin, { limit }) => admin.top(numberOf(limit)),
  },
  {
    name: "safe-to-stop",
    isReadOnly: true,
    parameters: ["node"],
    run: (admin, { node }) => admin.safeToStop(node as string),
  },
  {
    name: "verify",
    isReadOnly: false,
    parameters: ["group"],
    run: (admin, { group }) => admin.verify(group as string | undefined),
  },
  { name: "sysdump", isReadOnly: true, parameters: [], run: (admin) => admin.sysdump() },
  {
    name: "transfer-leader",
    isReadOnly: false,
    parameters: ["group", "node"],
    run: (admin, { group, node }) => admin.transferLeader(group as string, node as string),
  },
  {
    name: "drain",
    isReadOnly: false,
    parameters: ["node", "wait", "undo", "follow"],
    run: (admin, { node, wait, undo, follow }) =>
      admin.drain(node as string, {
        wait: flagOf("wait", wait),
        undo: flagOf("undo", undo),
        follow: flagOf("follow", follow),
      }),
  },
  {
    name: "finalize-upgrade",
    isReadOnly: false,
    parameters: [],
    run: (admin) => admin.finalizeUpgrade(),
  },
  {
    name: "split",
    isReadOnly: false,
    parameters: ["shard"],
    run: (admin, { shard }) => admin.split(shard as string),
  },
  {
    name: "merge",
    isReadOnly: false,
    parameters: ["shard"],
    run: (admin, { shard }) => admin.merge(shard as string),
  },
  {
    name: "recover",
    isReadOnly: false,
    parameters: ["lostNodes", "acceptDataLoss"],
    run: (admin, args) => admin.recover(args as unknown as RecoverOptions),
  },
  {
    name: "get",
    isReadOnly: false,
    access: "data",
    right: "read",
    parameters: ["keyspace", "key"],
    run: (admin, { keyspace, key }) => admin.get(keyspace as string, required("key", key)),
  },
  {
    name: "command",
    isReadOnly: false,
    access: "data",
    right: "write",
    parameters: ["keyspace", "key", "argument"],
    run: (admin, { keyspace, key, argument }, request) =>
      admin.command(keyspace as string, required("key", key), argument, { id: idOf(request) }),
  },
  {
    name: "query",
    isReadOnly: false,
    access: "data",
    right: "read",
    parameters: ["keyspace", "key", "argument"],
    run: (admin, { keyspace, key, argument }) =>
      admin.query(keyspace as string, required("key", key), argument),
  },
  {
    name: "keys",
    isReadOnly: true,
    access: "data",
    right: "read",
    parameters: ["keyspace", "from", "limit"],
    run: (admin, { keyspace, from, limit }) =>
      admin.keys(keyspace as string, { from: numberOf(from), limit: numberOf(limit) }),
  },
];

/** The routes of all operations. */
export function operationRoutes(admin: AdminFunctions): Route[] {
  return routesOf(OPERATIONS, () => admin);
}

/** Routes that check the names of an operation's arguments and run it on the current target. */
export function routesOf<Target>(
  operations: readonly Operation<Target>[],
  target: () => Target,
): Route[] {
  return operations.flatMap((operation) => {
    const path = `/v1/${operation.name}`;
    const answer = async (args: Arguments, request: AdminRequest) => {
      checkNames(operation, args);
      return { json: (await operation.run(target(), args, request)) as Json };
    };
    const { access = operation.isReadOnly ? "readers" : "operators" } = operation;
    const post: Route = {
      method: "POST",
      path,
      access,
      right: operation.right,
      answer: (request) => answer(fromBody(request), request),
    };
    if (!operation.isReadOnly) return [post];
    return [
      post,
      { ...post, method: "GET", answer: (request) => answer(fromQuery(request), request) },
    ];
  });
}

function fromQuery({ query }: AdminRequest): Arguments {
  for (const [name, value] of query) {
    if (value !== query.get(name))
      throw invalidInput(`${describeInput(name)} is repeated: pass one value`);
  }
  return Object.fromEntries(query);
}

/** Ignoring the URL would turn `POST /v1/drain?undo=true` into a drain. */
function fromBody({ query, body }: AdminRequest): Arguments {
  for (const [name, value] of query) {
    if (value === body[name] || value === JSON.stringify(body[name])) continue;
    throw invalidInput(
      `POST takes its arguments in the JSON body: remove ${describeInput(name)} from the URL`,
    );
  }
  return body;
}

function checkNames({ name, parameters: takes }: Operation<never>, args: Arguments): void {
  for (const one of Object.keys(args)) {
    if (takes.includes(one)) continue;
    const near = nearestName(one, takes);
    const list = takes.length === 0 ? "It takes none." : `It takes ${takes.join(", ")}.`;
    const hint = near === null ? list : `Did you mean ${near}?`;
    throw invalidInput(`${name} takes no argument ${JSON.stringify(one.slice(0, 60))}. ${hint}`);
  }
}

/** Reads the `Idempotency-Key` header, which clients send either bare or as a quoted string. */
function idOf({ idempotencyKeys: [header, ...others] = [] }: AdminRequest): string | undefined {
  if (header === undefined) return undefined;
  const id = /^"(.*)"$/.exec(header)?.[1]?.replace(/\\(["\\])/g, "$1") ?? header;
  if (others.length === 0 && id !== "" && id.length <= COMMAND_ID_LENGTH_MAX) return id;
  throw invalidInput(
    `send one Idempotency-Key header, with 1 to ${COMMAND_ID_LENGTH_MAX} characters`,
  );
}

/** Also parses integers from the query string. Other text, such as `1.000`, is not a number. */
function numberOf(value: Json | undefined): number | undefined {
  if (value === undefined) return undefined;
  return typeof value === "string" && /^\s*-?\d+\s*$/.test(value)
    ? Number(value)
    : (value as number);
}

/** @throws `INVALID_ARGUMENT` unless the argument is a boolean or missing */
export function flagOf(name: string, value: Json | undefined): boolean | undefined {
  if (value === undefined || typeof value === "boolean") return value;
  throw invalidInput(`${name} must be true or false`);
}

function required(name: string, value: Json | undefined): Json {
  if (value !== undefined) return value;
  throw invalidInput(`${name} is missing`);
}
