/** A snapshot of several groups holds back only its own shards, whose log also has the writes of other keyspaces. */
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { openStore } from "../../../ts/index.ts";
import { coreOf } from "../node/support/internals.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { contentOf } from "./points/support.ts";

/** Backs up two of a group's three stores and one apart. Writes to `written` once the views are open. */
async function backUpDuringWrite(written: "saved" | "other") {
  const node = await openNode();
  const [saved, , other] = await Promise.all(
    ["saved", "second", "other"].map((name) => openStore({ kv: node.kv, name })),
  );
  await openStore({ kv: node.kv, name: "apart", policy: { maxShards: 1 } });
  expect((await node.fleet.admin.status()).sharedGroups).toHaveLength(1);
  const { engine, snapshots } = coreOf(node);
  const run = snapshots.run.bind(snapshots);
  let attempts = 0;
  vi.spyOn(snapshots, "run").mockImplementation(async (...given) => {
    if (given[1] === "confirm" && ++attempts === 1) {
      // The hold on the saved store ends as it would after a stall.
      if (written === "saved") engine.holdProposals([coreOf(node).group("saved_0")!.id], 0);
      await (written === "saved" ? saved : other)!.set("key", 1);
    }
    return Reflect.apply(run, undefined, given);
  });
  const location = join(scratchDirectory(), "backup");
  await node.fleet.admin.backup(location, { keyspaces: ["saved", "second", "apart"] });
  return { attempts, keys: (await contentOf(location)).saved?.size };
}

it("a write to another keyspace of the group neither waits for a backup nor repeats it", async () => {
  expect(await backUpDuringWrite("other")).toEqual({ attempts: 1, keys: 0 });
});

it("a write to one of its own shards repeats it", async () => {
  expect(await backUpDuringWrite("saved")).toEqual({ attempts: 2, keys: 1 });
});
