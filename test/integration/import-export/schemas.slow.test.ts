/** A model's schemas over HTTP and in the built CLI. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { z } from "zod";
import { defineModel } from "../../../ts/index.ts";
import { scratchDirectory } from "../node/support/nodes.ts";
import { linesOf, startNode, TOKENS } from "./support.ts";

const Order = defineModel({
  schema: z.object({ cents: z.number().max(100) }),
  initial: (_key: string) => ({ cents: 0 }),
  upgrade: (order: { cents: number } | { total: number }) =>
    "total" in order ? { cents: order.total } : order,
  commands: {
    add: { input: z.int(), output: z.int().multipleOf(2), run: (order, by) => (order.cents += by) },
  },
  queries: { cents: (order) => order.cents },
});

test("HTTP and the CLI report the issues", async () => {
  const { node, run } = await startNode();
  await node.kv.openKeyspace("orders", Order);
  const add = async (by: unknown) => {
    const response = await fetch(`http://${node.fleet.adminAddress}/v1/command`, {
      method: "POST",
      headers: { authorization: `Bearer ${TOKENS.dataToken}`, "content-type": "application/json" },
      body: JSON.stringify({ keyspace: "orders", key: "a", argument: { add: by } }),
    });
    return [response.status, ((await response.json()) as { error: unknown }).error];
  };
  const site = { keyspace: "orders", key: "a", function: "add", outcome: "not applied" };
  const argument = { code: "INVALID_ARGUMENT", issues: [{ path: [], expected: "number" }] };
  expect(await add("lots")).toMatchObject([400, { ...site, ...argument }]);
  expect(await add(101)).toMatchObject([422, { ...site, issues: [{ path: ["cents"] }] }]);
  expect(await add(1)).toMatchObject([422, { code: "INVALID_VALUE", outcome: "applied" }]);
  const ended = await run("command", "orders", "a", '{"add":"lots"}', "--yes", "--json");
  expect([ended.code, JSON.parse(ended.errors).error]).toMatchObject([1, { ...site, ...argument }]);
  const unknown = await run("command", "orders", "a", '{"ad":1}', "--yes", "--json");
  expect(JSON.parse(unknown.errors).error).toMatchObject({ code: "COMMAND_FAILED", key: "a" });
});

test("an import is checked after upgrade, but exports, backups and restores are not", async () => {
  const { node, run, pipe } = await startNode();
  const Raw = defineModel({
    initial: (_key: string) => ({ cents: "1lots" }),
    commands: { create() {} },
  });
  await (await node.kv.openKeyspace("orders", Raw)).at("bad").create();
  const orders = await node.kv.openKeyspace("orders", Order);
  const load = (key: string, value: unknown) =>
    pipe(linesOf([{ key, value }]), "import", "--keyspace", "orders", "--json");
  expect(await load("old", { total: 5 })).toMatchObject({ code: 0 });
  // The large one goes through the leader's spool.
  for (const value of [{ cents: "5" }, 5, { total: 101, note: "x".repeat(5 * 2 ** 20) }]) {
    const { code, errors } = await load("new", value);
    expect(code).toBe(1);
    const { error } = JSON.parse(errors);
    expect(error.message).toContain('on key "new"');
    expect(error).toMatchObject({ group: "orders_0", outcome: "not applied" });
    if (value !== 5)
      expect(error).toMatchObject({ code: "INVALID_VALUE", issues: [{ path: ["cents"] }] });
  }
  const tried = [
    { key: "old", value: { cents: "kept, so not checked" } },
    { key: "new", value: { total: 6 } },
  ];
  const dryRun = (...flags: string[]) =>
    pipe(linesOf(tried), "import", "--keyspace", "orders", "--json", "--dry-run", ...flags);
  expect(await dryRun()).toMatchObject({ code: 0 });
  const refused = await dryRun("--overwrite");
  expect(refused.code).toBe(1);
  expect(JSON.parse(refused.errors).error).toMatchObject({
    code: "INVALID_VALUE",
    message: expect.stringContaining('on key "old"'),
    issues: [{ path: ["cents"] }],
  });
  expect(await orders.queryMany(["old", "new"], "cents")).toEqual([5, undefined]);

  expect((await run("export", "--keyspace", "orders")).output).toContain('"1lots"');
  const backup = join(scratchDirectory(), "backup");
  expect(await run("backup", backup)).toMatchObject({ code: 0 });
  await orders.clear();
  expect(await run("restore", backup, "--yes")).toMatchObject({ code: 0 });
  await expect(orders.at("bad").cents()).rejects.toMatchObject({ code: "INVALID_VALUE" });
});
