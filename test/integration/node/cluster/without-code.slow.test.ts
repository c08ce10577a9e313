/** Nodes can call a keyspace as soon as it is registered, without binding its code. */
import { afterEach, expect, it } from "vitest";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { startCluster } from "../support/cluster.ts";
import { setLegacyGroups } from "../support/legacy-groups.ts";
import { mapModule, registerModule } from "../support/modules.ts";
import { eventually } from "../support/waiting.ts";

afterEach(() => setLegacyGroups(false));

it("queries and commands work as soon as another node has registered the keyspace", async () => {
  const { nodes } = await startCluster(3);
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  const [registrar, ...others] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  for (let at = 0; at < 10; at++) {
    const name = `k${at}`;
    const registering = registrar.kv.registerKeyspace(name, mapModule, null, { maxShards: 1 });
    const calls = others.map(async ({ kv }, other) => {
      await eventually("the keyspace to be listed", async () =>
        (await kv.listKeyspaces()).includes(name),
      );
      const key = [other, at];
      const asked = kv.query(name, key, "get");
      // The key must have been copied at call time.
      key.push(1);
      expect(await asked).toBeUndefined();
      expect(await kv.command(name, "key", { set: other })).toBe("ok");
      expect(await kv.query(name, `key ${other}`, "get")).toBeUndefined();
    });
    await Promise.all([registering, ...calls]);
  }
});

it.each([
  ["has fewer replicas than it could", true],
  ["only one node can serve", false],
])("status reports a group that %s because its code is missing", async (_what, isLegacy) => {
  setLegacyGroups(isLegacy);
  const { nodes } = await startCluster(3);
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  const [first, second, third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  await first.kv.openKeyspace("kv", mapModule, null, { maxShards: 1 });
  await first.fleet.addConsensusGroup("register", isLegacy ? 3 : 2, { module: registerModule });
  await first.fleet.addConsensusGroup("alone", 1, { module: registerModule });
  const problems = async () => (await third.fleet.admin.status()).problems;
  const name = await first.fleet.nodeName();
  const known = await eventually("both problems", async () => {
    const found = await problems();
    return found.length === 2 && found;
  });
  expect([...known].sort()).toEqual([
    `only node ${name} has the code of consensus group register: bind it on more nodes`,
    `only node ${name} has the code of keyspace kv: open it on more nodes`,
  ]);
  await second.fleet.bindGroupModule("register", registerModule);
  await second.kv.bindKeyspace("kv", mapModule);
  if (isLegacy) {
    await eventually("the remaining problem", async () =>
      /^only 2 nodes have the code of consensus group register: /.test((await problems()).join()),
    );
    await third.fleet.bindGroupModule("register", registerModule);
  }
  await eventually("no problem", async () => (await problems()).length === 0);
});
