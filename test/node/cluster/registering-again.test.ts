/** A name that is registered again, by whichever node, serves on all of them. */
import { expect, it } from "vitest";
import type { RaftKVNode } from "../../../ts/index.ts";
import { startCluster } from "../support/cluster.ts";
import { counterModule } from "../support/modules.ts";
import { eventually } from "../support/waiting.ts";

const POLICY = { maxShards: 1 };

it("keyspaces that one node removed and another registered again serve", async () => {
  const { nodes } = await startCluster(3);
  const names = Array.from({ length: 12 }, (_, at) => `k${at}`);
  const node = (at: number) => nodes[at % 3] as RaftKVNode;
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  const openAll = ({ kv }: RaftKVNode) =>
    Promise.all(names.map((name) => kv.openKeyspace(name, counterModule, null, POLICY)));
  await Promise.all(nodes.map(openAll));
  await Promise.all(names.map((name, at) => node(at).kv.deregisterKeyspace(name)));
  const again = names.map((name, at) =>
    eventually(`${name} again`, () =>
      node(at + 1)
        .kv.registerKeyspace(name, counterModule, null, POLICY)
        .catch(() => undefined),
    ),
  );
  await Promise.all(again);
  for (const name of names) {
    for (const [at, { kv }] of nodes.entries())
      expect(await kv.command(name, "a", "add")).toBe(at + 1);
  }
});
