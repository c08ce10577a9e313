/** What the migration guide promises to those who skip its procedure, and that its code is tested. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import type { RaftKVError } from "../../../../ts/index.ts";
import { CLOSED_CENTS, CLOSED_ORDERS, deployCanary, startWithOrders } from "./deployments.ts";

it("the tested releases are those of the guide", () => {
  const read = (path: string) => readFileSync(join(import.meta.dirname, path), "utf8");
  const guide = read("../../../../docs/guide/migrations.md").split("## Test the migration")[0]!;
  const blocks = [...guide.matchAll(/^```ts\n(?:import .*?\n)*(.*?)^```$/gms)];
  expect(blocks).toHaveLength(3);
  for (const [, code] of blocks) expect(read("releases.ts")).toContain(code);
});

/** The distinct results and error codes of a call on each closed order. */
async function outcomesOf(call: (id: string) => Promise<unknown>): Promise<Set<unknown>> {
  const calls = CLOSED_ORDERS.map((id) => call(id).catch((error: RaftKVError) => error.code));
  return new Set(await Promise.all(calls));
}

it("a rename in one deployment fails loudly, instead of giving NaN or a partial index", async () => {
  await using cluster = await startWithOrders();
  await deployCanary(cluster, "naive");
  const [renamed, former] = [cluster.nodes[0]!.app, cluster.nodes[1]!.app];
  for (const [app, field] of [
    [former, "total"],
    [renamed, "cents"],
  ] as const) {
    await expect(app.revenue()).rejects.toMatchObject({
      code: "INVALID_VALUE",
      keyspace: "orders",
      function: "get",
      issues: [{ path: [field] }],
    });
    // Each release leads one of the two shards.
    expect(await outcomesOf(app.amountOf)).toEqual(new Set([CLOSED_CENTS, "INVALID_VALUE"]));
    expect(await outcomesOf((id) => app.add(id, 0))).toEqual(
      new Set([CLOSED_CENTS, "INVALID_ARGUMENT"]),
    );
  }
  await expect(renamed.countFrom(0)).rejects.toMatchObject({ code: "INDEX_NOT_READY" });

  // The old release cannot read what the new one has stored, and must not damage it.
  const [rolledBack] = await cluster.rollOut("v1");
  expect(await outcomesOf((id) => rolledBack!.add(id, 0))).toEqual(
    new Set([CLOSED_CENTS, "INVALID_VALUE"]),
  );
  const [repaired] = await cluster.rollOut("v2");
  expect(await repaired!.revenue()).toBe(CLOSED_ORDERS.length * CLOSED_CENTS);
  expect(await repaired!.countFrom(CLOSED_CENTS)).toBe(CLOSED_ORDERS.length);
});
