/** In-memory data survives a rolling restart. */
import { expect, it } from "vitest";
import { eventually } from "../node/support/waiting.ts";
import { type GroupInfo, startCounting } from "./support/cluster.ts";

const ONE_SHARD = { maxShards: 1 };

it("a diskless cluster keeps its data when its processes are killed in turn", async () => {
  const nodes = await startCounting(3, ONE_SHARD, { dataDir: ":memory:" });
  let count = 0;
  for (const [at, node] of nodes.entries()) {
    const other = nodes[(at + 1) % 3];
    const former = await node.call<number>("nodeId");
    await node.kill();
    await node.activate();
    await node.call("open", "counts", ONE_SHARD);
    await eventually("others in the place of the one that died", async () => {
      const groups = await node.call<GroupInfo[]>("groups");
      return groups.every(
        ({ members, isConfirmed }) =>
          isConfirmed && members.length === 3 && !members.includes(former),
      );
    });
    count++;
    expect(await other?.call("kv.command", "counts", "key", { ballast: "" })).toBe(count);
  }
});
