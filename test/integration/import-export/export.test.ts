/** An export shows one moment. */
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test, vi } from "vitest";
import { ClusterSource } from "../../../ts/admin/backup/source.ts";
import { openStore } from "../../../ts/index.ts";
import { json } from "../cli/support.ts";
import { coreOf } from "../node/support/internals.ts";
import { scratchDirectory } from "../node/support/nodes.ts";
import { waitForShards } from "../node/support/waiting.ts";
import { startNode } from "./support.ts";

const KEYS = Array.from({ length: 40 }, (_, at) => [at % 2 === 0 ? "acme" : "other", at]);

function recordsOf(text: string): { key: [string, number]; value: number }[] {
  return text.split("\n").flatMap((line) => (line === "" ? [] : [JSON.parse(line)]));
}

test("an export has one moment, also with a prefix and after its snapshot was lost", async () => {
  const { node, run } = await startNode();
  const store = await openStore<number>({ kv: node.kv, policy: { minShards: 2, maxShards: 2 } });
  await waitForShards(node, "store", 2);
  const incrementAll = () =>
    KEYS.reduce((operation, key) => operation.increment(key, 1), store.atomic()).commit();
  await incrementAll();
  const { next } = ClusterSource.prototype;
  let [reads, losesAt] = [0, -1];
  using _ = vi.spyOn(ClusterSource.prototype, "next").mockImplementation(async function (
    this: ClusterSource,
    ...given
  ) {
    await incrementAll();
    if (reads++ === losesAt) coreOf(node).snapshots.views.stop();
    return next.apply(this, given);
  });

  const { output } = await run("export", "--prefix", '["acme"]');
  const tenant = recordsOf(output).map(({ key, value }) => [key[0], value]);
  expect(tenant).toEqual(Array(KEYS.length / 2).fill(["acme", 1]));

  const unmatched = await run("export", "--prefix", "acme");
  expect(unmatched.output).toBe("");
  expect(unmatched.errors).toMatch(/no key of store has the prefix "acme".* an array: \["acme"\]/);

  const file = join(scratchDirectory(), "store.jsonl");
  [reads, losesAt] = [0, 1];
  expect(await json(run("export", file, "--json"))).toMatchObject({ records: KEYS.length });
  const values = recordsOf(readFileSync(file, "utf8")).map(({ value }) => value);
  expect(values).toEqual(Array(KEYS.length).fill(values[0]));
  expect(readdirSync(dirname(file))).toEqual(["store.jsonl"]);

  reads = 0;
  const failed = await run("export");
  expect([failed.code, failed.errors]).toEqual([1, expect.stringContaining("is incomplete")]);
  expect((await run("export", "--prefix", "")).errors).toContain("--prefix is empty");
});
