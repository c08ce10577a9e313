/** The HTTP data routes: their OpenAPI description, the data token and idempotency keys. */

import { readFileSync } from "node:fs";
import { Ajv2020 } from "ajv/dist/2020.js";
import { expect, test } from "vitest";
import { parse } from "yaml";
import { resolveAdmin, resolveDashboard } from "../../../ts/config/options/admin-options.ts";
import { type AdminOptions, openStore, type RaftKVNode } from "../../../ts/index.ts";
import { NodeLifecycle } from "../../../ts/node/lifecycle.ts";
import { adminRoutes } from "../../../ts/node/wiring/admin-routes.ts";
import { PARTS } from "../../../ts/parts/nodes.ts";
import { startCluster } from "../node/support/cluster.ts";
import { openNode } from "../node/support/nodes.ts";
import { queueWithDeadJobs } from "./support/queues.ts";
import { clientTls, post, READ_TOKEN, SERVER_TLS, sendRequest, TOKEN } from "./support/requests.ts";

interface Body {
  content: Record<string, { schema: { required: string[]; properties: object }; example: object }>;
}

interface Operation {
  parameters?: { name: string; in: string; required?: boolean; example?: unknown }[];
  requestBody?: Body;
  responses: Record<string, Body>;
}

const DATA_TOKEN = "a-token-for-keys-and-values";
const ROUTES = adminRoutes(new NodeLifecycle(PARTS, {}));
const SPEC = parse(
  readFileSync(new URL("../../../docs/reference/openapi.yaml", import.meta.url), "utf8"),
);
const OPERATIONS = Object.entries(dereference(SPEC.paths)).flatMap(([path, methods]) =>
  Object.entries<Operation>(methods).map(([method, operation]) => {
    return { path, method: method.toUpperCase(), ...operation };
  }),
);
const ajv = new Ajv2020({ allowUnionTypes: true });

function dereference(part: object): object {
  return JSON.parse(JSON.stringify(part), (_name, value) => {
    const [, , kind, name] = value?.$ref?.split("/") ?? [];
    return kind === undefined ? value : dereference(SPEC.components[kind][name]);
  });
}

async function serve(admin: AdminOptions = {}): Promise<RaftKVNode> {
  const node = await openNode({ admin: { port: 0, dataToken: DATA_TOKEN, ...admin } });
  await openStore({ kv: node.kv, indexes: { owner: ["tenant", "owner"] } });
  return node;
}

/** Reads a stream's first event, with a placeholder for its ID. */
async function firstEvent({ body }: Response): Promise<string> {
  let text = "";
  for await (const chunk of body!) {
    text += Buffer.from(chunk);
    if (text.endsWith("\n\n")) break;
  }
  return text.replace(/^id: \S+/, "id: TOKEN");
}

/** Sends a request and validates the response against the operation's schema. */
async function call(node: RaftKVNode, operation: (typeof OPERATIONS)[number], args: object) {
  const { method, path, responses } = operation;
  const query = method === "GET" ? new URLSearchParams({ ...args }) : "";
  const response = await fetch(`http://${node.fleet.adminAddress}${path}?${query}`, {
    method,
    headers: { authorization: `Bearer ${DATA_TOKEN}`, "content-type": "application/json" },
    body: method === "GET" ? null : JSON.stringify(args),
  });
  const [type] = response.headers.get("content-type")!.split(";");
  const { schema, example } = (responses[response.status] ?? responses.default)!.content[type!]!;
  const body = await (type === "text/event-stream" ? firstEvent(response) : response.json());
  expect(ajv.validate(schema, body), `${path}: ${ajv.errorsText()}`).toBe(true);
  return { status: response.status, body, example };
}

/** Blanks the times, cursors and stacks, which differ between runs. */
function stable(body: unknown): unknown {
  const varies = (name: string, value: unknown) =>
    /At$|^cursor$|^stack$/.test(name) && value !== null;
  return JSON.parse(JSON.stringify(body, (name, value) => (varies(name, value) ? "" : value)));
}

test("the OpenAPI file lists exactly the data routes", () => {
  const names = (routes: readonly { method: string; path: string }[]) =>
    routes.map(({ method, path }) => `${method} ${path}`).sort();
  // The dashboard's own routes are not part of the API.
  const data = ROUTES.filter(({ access, path }) => access === "data" && path.startsWith("/v1/"));
  expect(names(OPERATIONS)).toEqual(names(data));
});

test("a node matches the OpenAPI file's examples, arguments and schemas", async () => {
  const node = await serve();
  await queueWithDeadJobs(node, 3);
  for (const operation of OPERATIONS) {
    const query = operation.parameters?.filter((it) => it.in === "query") ?? [];
    const json = operation.requestBody?.content["application/json"];
    const args =
      json?.example ?? Object.fromEntries(query.map((it) => [it.name, it.example ?? ""]));
    const required =
      json?.schema.required ?? query.filter((it) => it.required).map((it) => it.name);
    if (json) expect(ajv.validate(json.schema, args)).toBe(true);
    const { status, body, example } = await call(node, operation, args);
    expect([status, stable(body)], operation.path).toEqual([200, stable(example)]);
    for (const name of required) {
      const others = Object.fromEntries(Object.entries(args).filter(([it]) => it !== name));
      expect((await call(node, operation, others)).status, name).toBe(400);
    }
    expect((await call(node, operation, { ...args, keyspace: "missing" })).status).toBe(404);
    // The error for an unknown argument lists all known ones.
    const names = Object.keys(json?.schema.properties ?? args).join(", ");
    const rejected = await call(node, operation, { ...args, undocumented: 1 });
    expect(JSON.stringify(rejected.body)).toMatch(new RegExp(`[^,] ${names}\\.`));
  }
});

test.each<[string, AdminOptions]>([
  ["alone", {}],
  ["beside other tokens", { token: TOKEN, readToken: READ_TOKEN }],
  ["with TLS", { tls: SERVER_TLS }],
])("the data token opens only the data routes: %s", async (_name, admin) => {
  const node = await serve(admin);
  for (const { method, path, access } of ROUTES) {
    if (access === "anybody") continue;
    const isAllowed = async (token?: string) => {
      const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
      const request = { method, headers, ...(admin.tls && { tls: clientTls() }) };
      return (await sendRequest(node, path, request)).status !== 401;
    };
    expect(await isAllowed(DATA_TOKEN), path).toBe(access === "data");
    expect(await isAllowed(), path).toBe(false);
    if (access !== "data") continue;
    expect(await isAllowed(READ_TOKEN), path).toBe(false);
    expect(await isAllowed(TOKEN), path).toBe(admin.token !== undefined);
  }
  expect(JSON.stringify([node.options, await node.fleet.admin.sysdump()])).not.toContain(
    DATA_TOKEN,
  );
});

test("the data token must be long and distinct, and can come from the environment", () => {
  for (const dataToken of ["short", TOKEN, READ_TOKEN]) {
    const options = { token: TOKEN, readToken: READ_TOKEN, dataToken };
    expect(() => resolveAdmin(options, {})).toThrow(/^admin\.dataToken/);
  }
  expect(() => resolveDashboard({ dataToken: DATA_TOKEN })).toThrow(/dataToken/);
  const settings = resolveAdmin({ host: "0.0.0.0" }, { RAFT_KV_ADMIN_DATA_TOKEN: DATA_TOKEN });
  expect(settings?.dataToken).toBe(DATA_TOKEN);
});

test("a command with an Idempotency-Key is applied once, through any node", async () => {
  const { nodes } = await startCluster(3, { admin: { port: 0 } });
  for (const { kv } of nodes) {
    await kv.init();
    await openStore({ kv });
  }
  const add = async (id: string | string[], amount = 1, node = nodes[0]!) => {
    const body = { keyspace: "store", key: "n", argument: { type: "increment", amount } };
    const { status, json } = await post(node, "/v1/command", body, { "Idempotency-Key": id });
    return status === 200 ? json() : `${status} ${json().error.code}`;
  };
  expect(await Promise.all(nodes.map((node) => add("first", 1, node)))).toEqual([1, 1, 1]);
  expect(await add('"first"')).toBe(1);
  expect(await add("first", 2)).toBe("400 INVALID_ID");
  for (const id of ["", '""', "x".repeat(256), ["a", "b"]]) {
    expect(await add(id)).toBe("400 INVALID_ARGUMENT");
  }
  expect(await add("x".repeat(255))).toBe(2);
});
