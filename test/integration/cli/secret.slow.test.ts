/** `npx raft-kv` and a node whose admin server is secured by the node's secret. */
import { readFileSync } from "node:fs";
import { get } from "node:https";
import { expect, test } from "vitest";
import { READ_TOKEN, sendRequest } from "../admin/support/requests.ts";
import { newNode } from "../node/support/nodes.ts";
import { raftKv } from "./support.ts";

const SECRET = "q3JtVxk0p7SWcE1uY9aZbR5nHf2LmD8o";

test("only clients with the cluster secret get access, even on a public address", async () => {
  const node = newNode({ secret: SECRET, admin: { host: "0.0.0.0", port: 0 } });
  await node.fleet.activate("zone");
  const port = node.fleet.adminAddress?.split(":")[1];
  const run = (secret: string) =>
    raftKv(["status"], { RAFT_KV_CONNECT: `127.0.0.1:${port}`, RAFT_KV_SECRET: secret });
  expect((await run(SECRET)).output).toMatch(/^health +healthy$/m);
  for (const wrong of ["", `${SECRET}x`]) {
    const { code, output, errors } = await run(wrong);
    expect([code === 0, output]).toEqual([false, ""]);
    if (wrong === "") expect(errors).toContain("give the command the same: RAFT_KV_SECRET");
  }
  // Probes check no certificate and have none.
  const status = (path: string) =>
    new Promise<number | undefined>((resolve, reject) => {
      const options = { host: "127.0.0.1", port, path, rejectUnauthorized: false, agent: false };
      get(options, (response) => resolve(response.resume().statusCode)).on("error", reject);
    });
  expect([await status("/livez"), await status("/v1/status")]).toEqual([200, 401]);
  const { code, errors } = await run("hunter2");
  expect(code).not.toBe(0);
  expect(errors).toMatch(/RAFT_KV_SECRET is too short/);
  expect(errors).not.toContain("hunter2");
});

test("a scraper verifies the node with the exported CA and the documented name", async () => {
  const node = newNode({ secret: SECRET, admin: { port: 0, readToken: READ_TOKEN } });
  await node.fleet.activate("zone");
  const guide = new URL("../../../docs/operations/observability.md", import.meta.url);
  const [, servername] = /server_name: (\S+)/.exec(readFileSync(guide, "utf8"))!;
  const scrape = async (secret: string) => {
    const { output: ca } = await raftKv(["ca"], { RAFT_KV_SECRET: secret });
    expect(ca).not.toContain("PRIVATE");
    const headers = { authorization: `Bearer ${READ_TOKEN}` };
    return sendRequest(node, "/metrics", { headers, tls: { ca, servername } });
  };
  const { text } = await scrape(`${SECRET}-next,${SECRET}`);
  // promtool rejects a quantile label on any other type.
  const quantiles = [...text.matchAll(/^(\w+)\{.*quantile=/gm)];
  expect(quantiles.length).toBeGreaterThan(0);
  for (const [, name] of quantiles) expect(text).toContain(`# TYPE ${name} summary\n`);
  await expect(scrape(`${SECRET}-next`)).rejects.toThrow(/certificate/);
  const { code, errors } = await raftKv(["ca"], { RAFT_KV_SECRET: "" });
  expect([code, errors]).toEqual([2, expect.stringContaining("RAFT_KV_SECRET")]);
});
