/** Registering the name of a removed keyspace again, from any node. */
import { expect, it, vi } from "vitest";
import type { RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import type { LocalKeyspaces } from "../../../../ts/node/keyspaces/local-keyspaces.ts";
import { startCluster } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { eventually, sleep } from "../support/waiting.ts";

const POLICY = { maxShards: 1 };

it("keyspaces removed by one node and re-registered by another serve on all nodes", async () => {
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

/** A module whose commands return its `kind`. */
function moduleOf(kind: string): ValuePerKey<string, string, null, string, null, string> {
  return { kind, command: () => [kind, 1, kind, 1], query: (value) => [value, 1] };
}

it("the hook of a re-registered keyspace receives no events of the removed one", async () => {
  const { kv } = await openNode();
  const failing = { untilDone: true, onCommandCommitted: () => Promise.reject(new Error("down")) };
  const old = await kv.openKeyspace("mails", moduleOf("old"), failing, POLICY);
  await old.command("old", null);
  await kv.deregisterKeyspace("mails");
  const heard: unknown[] = [];
  const onCommandCommitted = (_before: unknown, _size: number, key: string) => void heard.push(key);
  const hook = { untilDone: true, onCommandCommitted };
  await (await kv.openKeyspace("mails", moduleOf("new"), hook, POLICY)).command("new", null);
  await eventually("the hook call", () => heard.includes("new"));
  expect(new Set(heard)).toEqual(new Set(["new"]));
});

it("a node can re-register a keyspace with a different kind after another node removed it", async () => {
  const { nodes } = await startCluster(2);
  const [one, other] = nodes as [RaftKVNode, RaftKVNode];
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  for (const { kv } of nodes) await kv.openKeyspace("mails", moduleOf("old"), null, POLICY);
  await one.kv.deregisterKeyspace("mails");
  await eventually(
    "the removal to propagate",
    async () => (await other.kv.listKeyspaces()).length === 0,
  );
  const module = moduleOf("new");
  const core = coreOf(other);
  const { announce } = core;
  const bound: unknown[] = [];
  // The announcement precedes the keyspace's registration in the directory.
  vi.spyOn(core, "announce").mockImplementation((modules) => {
    bound.push((core.keyspaces as LocalKeyspaces).get("mails").module?.kind);
    return announce.call(core, modules);
  });
  await other.kv.registerKeyspace("mails", module, null, POLICY);
  expect(bound[0]).toBe("new");
});

it("hooks receive no events of a keyspace that was removed during its splits", async () => {
  const { kv } = await openNode();
  const foreign: number[] = [];
  for (let round = 0; round < 20; round++) {
    const onCommandCommitted = (_before: unknown, _size: number, key: string) => {
      if (!key.startsWith(`${round} `)) foreign.push(round);
      throw new Error("down");
    };
    const hook = { untilDone: true, onCommandCommitted };
    const mails = await kv.openKeyspace("mails", moduleOf("mail"), hook, POLICY);
    await Promise.all(
      Array.from({ length: 100 }, (_, at) => mails.command(`${round} ${at}`, null)),
    );
    await kv.setKeyspacePolicy("mails", { minShards: 16, maxShards: 16 });
    await sleep(4 * round);
    await kv.deregisterKeyspace("mails");
  }
  expect(foreign).toEqual([]);
});

it("code is bound in the order of the calls", async () => {
  const { kv } = await openNode();
  const first = moduleOf("first");
  const open = (module: typeof first) => kv.openKeyspace("mails", module, null, POLICY);
  const mails = await open(first);
  await Promise.all([open({ ...moduleOf("second"), kind: "first" }), open(first)]);
  expect(await mails.command("key", null)).toBe("first");
});
