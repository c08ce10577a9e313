/** A node restored from an old disk snapshot has lost state that it acknowledged. */
import { cpSync, rmSync } from "node:fs";
import { expect, it } from "vitest";
import { type ProcessNode, startCounting } from "./support/cluster.ts";
import { scratchDirectory } from "./support/programs.ts";

const POLICY = { maxShards: 1 };

it("a stale copy of a data directory is rejected on every start", async () => {
  const nodes = await startCounting(3, POLICY);
  const [first, , restored] = nodes as [ProcessNode, ProcessNode, ProcessNode];
  const count = () =>
    first.call<number>("kv.command", "counts", "key", { ballast: "" }, { retry: 20 });
  const copy = scratchDirectory();
  await restored.kill();
  cpSync(restored.directory, copy, { recursive: true });
  await restored.activate();
  const { name } = restored;
  expect(await count()).toBe(1);
  await restored.kill();
  rmSync(restored.directory, { recursive: true });
  cpSync(copy, restored.directory, { recursive: true });
  for (let start = 1; start <= 4; start++) {
    const refused = restored.activate();
    await expect(refused, `start ${start}`).rejects.toMatchObject({
      code: "CLUSTER_MISMATCH",
      message: expect.stringContaining("with an empty directory, as a new node"),
    });
    await restored.kill();
  }
  expect(await count()).toBe(2);
  rmSync(restored.directory, { recursive: true });
  await restored.activate();
  expect(restored.name).not.toBe(name);
  await restored.call("open", "counts", POLICY);
  expect(await restored.call("counts", "counts", 1)).toEqual([0]);
  expect(await restored.call("kv.query", "counts", "key", "get")).toBe(2);
});
