/** The admin server's routes, access control and error handling. */
import { connect } from "node:net";
import { describe, expect, test } from "vitest";
import { ADMIN_BODY_BYTES_MAX, ADMIN_REQUESTS_AT_ONCE_MAX } from "../../../ts/admin/http/server.ts";
import type { AdminOptions } from "../../../ts/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { mapModule } from "../node/support/modules.ts";
import { newNode } from "../node/support/nodes.ts";
import { openWith, post, sendRequest, type TestResponse, TOKEN } from "./support/requests.ts";

describe("admin operations over HTTP", () => {
  test("refuse text and numbers that would become another key", async () => {
    const node = await openWith({});
    const headers = { "content-type": "application/json" };
    const set = (key: string, encoding: BufferEncoding) => {
      const body = Buffer.from(`{"keyspace":"kv","key":${key},"argument":{"set":1}}`, encoding);
      return sendRequest(node, "/v1/command", { method: "POST", headers, body });
    };
    const refused = [
      [await set('"Müller"', "latin1"), "body is not UTF-8"],
      [await set("9007199254740993", "utf8"), "at character 24, the number 9007199254740993"],
      [await sendRequest(node, "/v1/watch?keyspace=kv&keys=[%22M%FCller%22]"), "not UTF-8"],
      [await sendRequest(node, "/v1/watch?keyspace=kv&keys=[9007199254740993]"), "rounded"],
    ] as const;
    for (const [{ status, json }, message] of refused) {
      expect([status, json().error.message]).toEqual([400, expect.stringContaining(message)]);
    }
    await set('"Möller"', "utf8");
    expect((await node.fleet.admin.keys("kv")).keys).toEqual(["Möller"]);
  });

  test("reject invalid backup requests with typed errors", async () => {
    const node = await openWith({});
    const code = async (path: string, body: unknown) => {
      const { status, json } = await post(node, path, body);
      expect(status).toBeGreaterThanOrEqual(400);
      return json().error.code;
    };
    const wrong: readonly [string, object][] = [
      ["backup/open", { keyspace: "kv" }],
      ["backup/open", { keyspace: "kv", from: 2 ** 27 }],
      ["backup/open", { keyspace: "kv", from: -0.5 }],
      ["backup/open", { keyspace: "kv", number: "1", from: 0 }],
      ["backup/next", { reading: "none", pieces: 1 }],
      ["backup/close", {}],
      ["restore/begin", { keyspaces: "kv" }],
      ["restore/begin", { keyspaces: [null] }],
      ["restore/place", { keyspace: "kv", entries: 7 }],
      ["restore/place", { keyspace: "kv", entries: "AQID" }],
    ];
    for (const [path, body] of wrong) {
      expect(await code(`/v1/${path}`, body), path).toBe("INVALID_ARGUMENT");
    }
    // The CLIs of 0.4.0 and earlier do not say whether they want groups.
    expect(await code("/v1/backup/describe", {})).toBe("CLUSTER_MISMATCH");
    expect(await code("/v1/backup/open", { keyspace: "kw", from: 0 })).toBe("NO_SUCH_KEYSPACE");
    const place = { keyspace: "kw", entries: "" };
    expect(await code("/v1/restore/place", place)).toBe("NO_SUCH_KEYSPACE");
    await node.kv.bindKeyspace("kw", mapModule);
    const odd = { name: "kw", policy: { maxShards: -1 }, replicas: 3 };
    expect(await code("/v1/restore/begin", { keyspaces: [odd] })).toBe("INVALID_POLICY");
    const few = { ...odd, policy: { maxShards: 1 }, replicas: 0 };
    expect(await code("/v1/restore/begin", { keyspaces: [few] })).toBe("INVALID_ARGUMENT");
    expect(await node.kv.listKeyspaces()).toEqual(["kv"]);
    const { json } = await post(node, "/v1/backup/open", { keyspace: "kv", from: 5 });
    expect(json()).toMatchObject({ shard: "kv_0", start: 5, end: 2 ** 27 });
  });

  test("return the same results as the API", async () => {
    const node = await openWith({});
    const { admin } = node.fleet;
    const set = { keyspace: "kv", key: "k", argument: { set: { $bigint: "5" } } };
    expect((await post(node, "/v1/command", set)).json()).toBe("ok");
    expect(await node.kv.query("kv", "k", "get")).toBe(5n);
    const got = await post(node, "/v1/get", { keyspace: "kv", key: "k" });
    expect(got.json()).toMatchObject({ found: true, value: { $bigint: "5" } });
    const keys = await sendRequest(node, "/v1/keys?keyspace=kv&limit=5");
    expect(keys.json()).toEqual({ keys: ["k"], next: null });
    const groups = await sendRequest(node, "/v1/groups");
    expect(groups.json()).toEqual(JSON.parse(JSON.stringify(await admin.groups())));
    expect(groups.headers).toMatchObject({
      "content-type": "application/json; charset=utf-8",
      "cache-control": "no-store",
      "x-content-type-options": "nosniff",
    });
  });

  test("reject invalid requests with the error's code", async () => {
    const node = await openWith({});
    const cases: readonly [Promise<TestResponse>, number, string][] = [
      [sendRequest(node, "/v1/shards?keyspace=kw"), 404, "NO_SUCH_KEYSPACE"],
      [sendRequest(node, "/v1/shards?keyspac=kv"), 400, "INVALID_ARGUMENT"],
      [sendRequest(node, "/v1/shards"), 400, "INVALID_ARGUMENT"],
      [sendRequest(node, "/v1/top?limit=many"), 400, "INVALID_ARGUMENT"],
      [sendRequest(node, "/v1/split?shard=kv_0"), 400, "INVALID_ARGUMENT"],
      [sendRequest(node, "/nothing"), 404, "NOT_FOUND"],
      [post(node, "/v1/merge", { shard: "kv_0" }), 409, "MERGE_IMPOSSIBLE"],
      [post(node, "/v1/status", "{"), 400, "INVALID_ARGUMENT"],
      [post(node, "/v1/status", "[]"), 400, "INVALID_ARGUMENT"],
      [post(node, "/v1/get", { keyspace: "kv" }), 400, "INVALID_ARGUMENT"],
    ];
    for (const [answer, status, code] of cases) {
      const { status: got, json } = await answer;
      expect([got, json().error.code], code).toEqual([status, code]);
    }
    const long = await post(node, "/v1/status", " ".repeat(ADMIN_BODY_BYTES_MAX + 1)).catch(
      (error: NodeJS.ErrnoException) => error.code,
    );
    // The server may close the connection before all of it was sent.
    if (typeof long === "object") expect(long.json().error.code).toBe("INVALID_ARGUMENT");
    else expect(["EPIPE", "ECONNRESET"]).toContain(long);
    expect((await sendRequest(node, "/v1/status")).status).toBe(200);
  });

  test("reject requests above the concurrency limit and serve the rest", async () => {
    const node = await openWith({});
    const many = Array.from({ length: ADMIN_REQUESTS_AT_ONCE_MAX * 2 }, () =>
      sendRequest(node, "/v1/status"),
    );
    const answers = await Promise.all(many);
    const served = answers.filter(({ status }) => status === 200).length;
    expect(served).toBeGreaterThan(0);
    for (const { status, json } of answers) {
      if (status !== 200) expect(json().error.code).toBe("OVERLOADED");
    }
    expect((await sendRequest(node, "/v1/status")).status).toBe(200);
  });

  test("are unaffected by non-HTTP traffic", async () => {
    const node = await openWith({});
    const [host, port] = (node.fleet.adminAddress as string).split(":");
    const socket = connect(Number(port), host);
    socket.on("error", () => undefined);
    socket.write("no request\r\n\r\n");
    await new Promise((resolve) => socket.once("close", resolve));
    expect((await sendRequest(node, "/v1/status")).status).toBe(200);
  });
});

describe("access control", () => {
  test("accepts only loopback Host headers, against DNS rebinding", async () => {
    const node = await openWith({});
    for (const host of ["127.0.0.1", "localhost:4480", "[::1]:4480"]) {
      expect((await sendRequest(node, "/v1/status", { headers: { host } })).status).toBe(200);
    }
    const rebound = await sendRequest(node, "/v1/status", { headers: { host: "evil.example" } });
    expect([rebound.status, rebound.json().error.code]).toEqual([401, "ACCESS_DENIED"]);
  });

  test("rejects cross-origin requests and form posts", async () => {
    const node = await openWith({});
    const foreign = await post(node, "/v1/status", {}, { origin: "http://evil.example" });
    expect(foreign.json().error.code).toBe("ACCESS_DENIED");
    expect(foreign.headers["access-control-allow-origin"]).toBeUndefined();
    const own = await post(node, "/v1/status", {}, { origin: `http://${node.fleet.adminAddress}` });
    expect(own.status).toBe(200);
    const form = await post(node, "/v1/status", "{}", { "content-type": "text/plain" });
    expect(form.json().error.code).toBe("INVALID_ARGUMENT");
  });

  test("requires the token if one is configured", async () => {
    const node = await openWith({ token: TOKEN });
    for (const authorization of ["", `Bearer ${TOKEN}x`, TOKEN, "Bearer"]) {
      const { status, json } = await sendRequest(node, "/v1/status", {
        headers: { authorization },
      });
      expect([status, json().error.code], authorization).toEqual([401, "ACCESS_DENIED"]);
    }
    const headers = { authorization: `Bearer ${TOKEN}` };
    expect((await sendRequest(node, "/v1/status", { headers })).status).toBe(200);
    // Serialized settings must not reveal the token.
    expect(JSON.stringify(node.options)).not.toContain(TOKEN);
  });
});

describe("the option `admin`", () => {
  test("is validated before anything is opened", async () => {
    for (const admin of [
      { port: -1 },
      { port: "4480" },
      { host: "" },
      { host: "0.0.0.0" },
      { host: "10.0.0.1", port: 0 },
      { token: "short" },
      { prot: 1 },
      { tls: { ca: "x" } },
      true,
    ]) {
      const node = newNode({ admin: admin as AdminOptions });
      const error = await expectCode(() => node.fleet.activate("zone"), "INVALID_OPTION");
      expect(error.message).not.toContain("short");
    }
  });

  test("a port in use fails the activation, which can be retried", async () => {
    const first = await openWith({});
    const port = Number((first.fleet.adminAddress as string).split(":")[1]);
    const second = newNode();
    const admin = { port };
    const refused = await expectCode(
      () => second.fleet.activate("zone", { admin }),
      "ADDRESS_IN_USE",
    );
    expect(refused.message).toContain("a port of its own");
    await second.fleet.activate("zone", { admin: { port: 0 } });
    expect((await sendRequest(second, "/v1/status")).status).toBe(200);
  });

  test("the server closes with the node, and can be started on a running node", async () => {
    const node = newNode();
    await expectCode(() => node.fleet.adminServer({ port: 0 }), "NOT_ACTIVE");
    await node.fleet.activate("zone");
    expect(node.fleet.adminAddress).toBeNull();
    const server = await node.fleet.adminServer({ port: 0 });
    expect((await sendRequest(server.address, "/v1/status")).status).toBe(200);
    await server.close();
    await server.close();
    await expect(fetch(`http://${server.address}/v1/status`)).rejects.toThrow();
    const other = await openWith({});
    const address = other.fleet.adminAddress;
    await other.close();
    await expect(fetch(`http://${address}/v1/status`)).rejects.toThrow();
  });
});
