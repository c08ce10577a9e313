/** The admin server's access levels under each configuration. */
import { Agent } from "node:https";
import type { TLSSocket } from "node:tls";
import { afterEach, expect, test } from "vitest";
import type { AdminFunctions } from "../../../ts/admin/admin.ts";
import { dataRoutes } from "../../../ts/admin/dashboard/data-routes.ts";
import { dashboardRoutes } from "../../../ts/admin/dashboard/routes.ts";
import { dashboardUrl } from "../../../ts/admin/dashboard/url.ts";
import { backupRoutes } from "../../../ts/admin/http/backup.ts";
import { healthRoutes } from "../../../ts/admin/http/health.ts";
import { operationRoutes } from "../../../ts/admin/http/operations.ts";
import { queueRoutes } from "../../../ts/admin/http/queues.ts";
import type { Access, Route } from "../../../ts/admin/http/route.ts";
import { AdminServer } from "../../../ts/admin/http/server.ts";
import { streamsRoutes } from "../../../ts/admin/http/streams.ts";
import { resolveAdmin, resolveDashboard } from "../../../ts/config/options/admin-options.ts";
import type { AdminSettings } from "../../../ts/config/options/admin-settings.ts";
import type { AdminOptions } from "../../../ts/index.ts";
import {
  clientTls,
  READ_TOKEN,
  SERVER_TLS,
  sendRequest,
  type TestRequest,
  TOKEN,
} from "./support/requests.ts";

const opened: AdminServer[] = [];

afterEach(async () => {
  for (const server of opened.splice(0)) await server.close();
});

/** One route per access level. */
const ROUTES = (["anybody", "readers", "operators"] as const).map(
  (access): Route => ({
    ...{ method: "GET", path: `/${access}`, access },
    answer: () => ({ json: access }),
  }),
);

async function listen(options: AdminOptions): Promise<string> {
  const settings = resolveAdmin({ port: 0, ...options }, {}) as AdminSettings;
  const server = await AdminServer.listen(settings, ROUTES);
  opened.push(server);
  return server.address;
}

/** The access that a client gets: probes only, read-only, or full. */
type GrantedAccess = "probe" | "look" | "all";

async function allowed(address: string, who: TestRequest): Promise<GrantedAccess> {
  const answers = await Promise.all(ROUTES.map(({ path }) => sendRequest(address, path, who)));
  const got = answers.map(({ status }) => status).join(" ");
  const may = { "200 401 401": "probe", "200 200 401": "look", "200 200 200": "all" } as const;
  return (may as Readonly<Record<string, GrantedAccess>>)[got] ?? expect.fail(got);
}

const bearer = (token: string): TestRequest => ({ headers: { authorization: `Bearer ${token}` } });
const NOBODY: TestRequest = {};
const READER = bearer(READ_TOKEN);
const OPERATOR = bearer(TOKEN);

test("read-only routes that expose no keys or values are open to readers", () => {
  const none = () => {
    throw new Error("nothing is asked");
  };
  const routes = [
    ...operationRoutes({} as AdminFunctions),
    ...queueRoutes(none),
    ...streamsRoutes(none),
    ...dataRoutes(none),
    ...backupRoutes(none, none, none),
    ...healthRoutes({ metrics: none, readiness: none }),
    ...dashboardRoutes({ open: none }),
  ];
  const open = (wanted: Access) =>
    new Set(routes.filter(({ access }) => access === wanted).map(({ path }) => path));
  expect(open("anybody")).toEqual(
    new Set([
      "/livez",
      "/readyz",
      "/",
      "/dashboard",
      "/dashboard/",
      "/dashboard/app.js",
      "/dashboard/style.css",
    ]),
  );
  expect(open("readers")).toEqual(
    new Set([
      ...["/metrics", "/dashboard/stream", "/v1/status", "/v1/nodes", "/v1/groups", "/v1/top"],
      ...["/v1/keyspaces", "/v1/shards", "/v1/safe-to-stop", "/v1/sysdump", "/v1/queues"],
      "/v1/streams",
    ]),
  );
});

test("tokens grant read-only or full access, and probes need none", async () => {
  const cases: readonly (readonly [
    AdminOptions,
    nobody: GrantedAccess,
    reader: GrantedAccess,
    operator: GrantedAccess,
  ])[] = [
    [{}, "probe", "probe", "probe"],
    [{ token: TOKEN }, "probe", "probe", "all"],
    [{ readToken: READ_TOKEN }, "probe", "look", "probe"],
    [{ token: TOKEN, readToken: READ_TOKEN }, "probe", "look", "all"],
  ];
  for (const [admin, ...expected] of cases) {
    const address = await listen(admin);
    const all = [NOBODY, READER, OPERATOR].map((who) => allowed(address, who));
    expect([admin, await Promise.all(all)]).toEqual([admin, expected]);
  }
});

test("TLS requires a client certificate, except for probes and the read-only token", async () => {
  const tls = SERVER_TLS;
  const cases: readonly (readonly [AdminOptions, string])[] = [
    [{ tls }, "all all all, probe probe probe"],
    [{ tls, token: TOKEN }, "probe probe all, probe probe probe"],
    [{ tls, readToken: READ_TOKEN }, "all all all, probe look probe"],
    [{ tls, token: TOKEN, readToken: READ_TOKEN }, "probe look all, probe look probe"],
  ];
  for (const [admin, expected] of cases) {
    const address = await listen(admin);
    const as = async (client: Readonly<Record<string, unknown>>) => {
      const all = [NOBODY, READER, OPERATOR].map((who) =>
        allowed(address, { ...who, tls: client }),
      );
      return (await Promise.all(all)).join(" ");
    };
    expect(`${await as(clientTls("cluster-node"))}, ${await as(clientTls())}`).toBe(expected);
    // A certificate from another CA grants nothing.
    expect(await allowed(address, { tls: clientTls("stranger-node") })).toBe("probe");
    await expect(sendRequest(address, "/anybody")).rejects.toThrow();
  }
});

test("resuming a TLS session grants no additional access", async () => {
  const address = await listen({ tls: SERVER_TLS });
  const agent = new Agent({ ...clientTls(), keepAlive: false });
  const reused: boolean[] = [];
  for (let at = 0; at < 4; at++) {
    const seen = (socket: TLSSocket) => reused.push(socket.isSessionReused());
    expect((await sendRequest(address, "/operators", { tls: { agent }, seen })).status).toBe(401);
  }
  expect(reused).toContain(true);
  agent.destroy();
});

test("a denial gives the remedy and does not echo the credentials", async () => {
  const address = await listen({ token: TOKEN, readToken: READ_TOKEN });
  const problem = async (token: string) => {
    const { json } = await sendRequest(address, "/operators", bearer(token));
    return String(json().error.message);
  };
  const reader = "this token is for monitoring only; this request requires the admin token";
  expect(await problem(READ_TOKEN)).toBe(reader);
  const wrong = await problem("not-the-token-of-it");
  expect(wrong).toContain("Authorization: Bearer TOKEN");
  const settings = resolveAdmin({ token: TOKEN, readToken: READ_TOKEN }, {});
  for (const token of [TOKEN, READ_TOKEN, "not-the-token-of-it"]) {
    expect(wrong).not.toContain(token);
    expect(JSON.stringify(settings)).not.toContain(token);
  }
});

test("a read-only token permits a public address and must differ from the admin token", () => {
  const both = { token: TOKEN, readToken: TOKEN };
  expect(() => resolveAdmin(both, {})).toThrow(/^admin\.readToken is a string of 27 characters/);
  const beyond = { host: "0.0.0.0" };
  expect(() => resolveAdmin(beyond, {})).toThrow(/^admin\.token/);
  const { host, token } = resolveAdmin(beyond, { RAFT_KV_ADMIN_READ_TOKEN: READ_TOKEN }) ?? {};
  expect([host, token]).toEqual(["0.0.0.0", undefined]);
});

test("the dashboard link prefers the read-only token", () => {
  const settings = resolveDashboard({ token: TOKEN, readToken: READ_TOKEN });
  const url = dashboardUrl("127.0.0.1:4481", settings);
  expect(url).toBe(`http://127.0.0.1:4481/dashboard#token=${READ_TOKEN}`);
});
