/** Commands and watches that are in flight when their keyspace is removed. */
import { expect, it, vi } from "vitest";
import type { RaftKVError, RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { LocalKeyspace } from "../../../../ts/node/keyspaces/local-keyspace.ts";
import { LocalKeyspaces } from "../../../../ts/node/keyspaces/local-keyspaces.ts";
import { NodeWorkflowPorts } from "../../../../ts/node/wiring/workflow-ports.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { bypassFastPath } from "../support/fast-path.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { eventually, sleep } from "../support/waiting.ts";

const POLICY = { maxShards: 1 };
/** Longer than the test's timeout, so these calls cannot end by timing out. */
const PATIENT = { timeout: 3_600_000, retryInterval: 3_600_000 };

/**
 * Withholds a node's next batch of commands from its engine. Returns a function that submits it.
 */
function holdNext(node: RaftKVNode): () => void {
  const core = coreOf(node);
  bypassFastPath(core, () => true);
  core.client.flush();
  const submit = core.engine.submit.bind(core.engine);
  let send: () => void = () => undefined;
  vi.spyOn(core.engine, "submit").mockImplementationOnce((bytes, length, base) => {
    const copy = bytes.slice();
    send = () => submit(copy, length, base);
  });
  return () => send();
}

/** Waits until the batch is withheld, so that the test's next command cannot join it. */
async function waitUntilHeld(node: RaftKVNode): Promise<void> {
  const { mock } = vi.mocked(coreOf(node).engine.submit);
  await eventually("the batch to be withheld", () => mock.calls.length > 0);
}

it.each([false, true])(
  "an in-flight command fails with NO_SUCH_KEYSPACE (name registered again: %s)",
  async (isAgain) => {
    const node = await openNode();
    const { kv } = node;
    const counters = await kv.openKeyspace("kv", counterModule, null, POLICY);
    const send = holdNext(node);
    const command = expectCode(() => counters.command("key", "add"), "NO_SUCH_KEYSPACE");
    await waitUntilHeld(node);
    await kv.deregisterKeyspace("kv");
    if (isAgain) await kv.openKeyspace("kv", counterModule, null, POLICY);

    send();
    const error = await command;
    expect(error.message).toContain("kv was removed");
    expect(error.keyspace).toBe("kv");
    if (isAgain) expect(await counters.query("key", "get")).toBeUndefined();
  },
);

it("an in-flight all-keys command fails with NO_SUCH_KEYSPACE", async () => {
  const node = await openNode();
  const counters = await node.kv.openKeyspace("kv", counterModule, null, POLICY);
  const send = holdNext(node);
  const command = expectCode(() => counters.commandOnAllKeys("add"), "NO_SUCH_KEYSPACE");
  await waitUntilHeld(node);
  await node.kv.deregisterKeyspace("kv");
  await eventually("the shard to be removed", () => coreOf(node).group("kv_0") === undefined);
  send();
  await command;
});

it("an all-keys command on a merged shard waits for its node to learn the new routes", async () => {
  const node = await openNode();
  const counters = await node.kv.openKeyspace("kv", counterModule, null, { maxShards: 2 });
  const keys = [..."abcdefgh"];
  await Promise.all(keys.map((key) => counters.command(key, "add")));
  const { to } = await node.fleet.admin.split("kv_0");
  // The fleet and the directory are separate groups, so either update may arrive first.
  const routes = vi.spyOn(LocalKeyspaces.prototype, "directoryChanged").mockReturnValue();
  const send = holdNext(node);
  const command = counters.commandOnAllKeys("add", { timeout: 60_000, retryInterval: 20 });
  await waitUntilHeld(node);
  await node.fleet.admin.merge(to);
  await eventually("the shard to be removed", () => coreOf(node).group(to) === undefined);
  send();
  const failure = command.catch((error: unknown) => error);
  await sleep(100);
  routes.mockRestore();
  await node.kv.setKeyspacePolicy("kv", POLICY);

  expect(await failure).toBe(keys.length);
  for (const key of keys) expect(await counters.query(key, "get")).toBe(2);
});

it("commands fail without waiting for their timeout, and applied ones report an unknown outcome", async () => {
  const applied = new Set<string>();
  const module: ValuePerKey<number, string, null, null, null, null> = {
    command: () => [null, 1, 1, 1],
    query: () => [null, 1],
  };
  const hook = {
    onCommandCommitted: (_before: unknown, _size: number, key: string) => void applied.add(key),
  };
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.bindKeyspace("kv", module, hook),
  });
  for (const [round, remover] of cluster.nodes.entries()) {
    await Promise.all(cluster.nodes.map(({ kv }) => kv.openKeyspace("kv", module, hook, POLICY)));
    const call = async ({ kv, name }: TestNode, caller: number) => {
      for (let count = 0; ; count++) {
        const key = `${round}/${name}/${caller}/${count}`;
        try {
          await kv.command("kv", key, null, PATIENT);
        } catch (error) {
          return { key, error: error as RaftKVError };
        }
      }
    };
    const callers = cluster.nodes.flatMap((node) => [0, 1, 2, 3].map((at) => call(node, at)));
    await sleep(50);
    await remover.kv.deregisterKeyspace("kv");
    for (const { key, error } of await Promise.all(callers)) {
      expect(error.code).toBe("NO_SUCH_KEYSPACE");
      if (applied.has(key)) expect(error.outcome).toBe("unknown");
    }
  }
  expect(applied.size).toBeGreaterThan(0);
});

it("commands that wait for a shard leader fail when the keyspace is removed", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, POLICY, { replicas: 1 }),
  });
  await cluster.settled();
  const holder = await cluster.leaderOf("kv_0");
  const { kv } = cluster.nodes.find((node) => node !== holder) as TestNode;
  await cluster.kill(holder);
  const commands = ["a", "a", "b"].map((key) =>
    expectCode(() => kv.command("kv", key, "add", PATIENT), "NO_SUCH_KEYSPACE"),
  );
  await kv.deregisterKeyspace("kv");
  await Promise.all(commands);
});

it("a command whose reply was lost has an unknown outcome", async () => {
  let onRun: () => void = () => undefined;
  const module: typeof counterModule = {
    ...counterModule,
    command: (...given) => {
      onRun();
      return counterModule.command(...given);
    },
  };
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", module, null, POLICY, { replicas: 1 }),
  });
  await cluster.settled();
  const holder = await cluster.leaderOf("kv_0");
  const { kv } = cluster.nodes.find((node) => node !== holder) as TestNode;
  const others = cluster.nodes.filter((node) => node !== holder);
  const ran = new Promise<void>((resolve) => {
    onRun = () => resolve(cluster.partition([holder], others));
  });
  const command = expectCode(() => kv.command("kv", "key", "add", PATIENT), "NO_SUCH_KEYSPACE");
  await ran;
  await kv.deregisterKeyspace("kv");
  expect((await command).outcome).toBe("unknown");
});

it.each(["stays open", "is resumed"])(
  "a watch that %s delivers no changes of a re-registered keyspace",
  async (way) => {
    const { kv } = await openNode();
    const fill = async () => {
      const counters = await kv.openKeyspace("kv", counterModule, null, {
        minShards: 2,
        maxShards: 2,
      });
      await Promise.all([..."abcdefgh"].map((key) => counters.command(key, "add")));
      return counters;
    };
    const counters = await fill();
    const first = counters.watch({ present: true });
    const changes = first[Symbol.asyncIterator]();
    await changes.next();
    await kv.deregisterKeyspace("kv");
    await (await fill()).commandOnAllKeys("add");

    const rest = way === "stays open" ? changes : counters.watch({ from: first.token });
    const values = new Set<unknown>();
    await expectCode(async () => {
      for await (const { after } of rest) values.add(after);
    }, "HISTORY_GONE");
    expect(values).not.toContain(2);
  },
);

it("a shard opened while awaiting removal leaks no keys into the re-registered keyspace", async () => {
  const { removeGroup } = NodeWorkflowPorts.prototype;
  using _ = vi.spyOn(NodeWorkflowPorts.prototype, "removeGroup").mockImplementation(function (
    this: NodeWorkflowPorts,
    group,
  ) {
    return group.name === "kv_0" ? removeGroup.call(this, group) : new Promise(() => {});
  });
  const [dataDir, keys] = [scratchDirectory(), [..."abcdefgh"]];
  const before = await openNode({ dataDir });
  await before.kv.openKeyspace("kv", counterModule, null, { minShards: 2, maxShards: 2 });
  for (const key of keys) await before.kv.command("kv", key, "add");
  await before.kv.deregisterKeyspace("kv");
  await before.kv.openKeyspace("kv", counterModule, null, POLICY);
  await before.close();

  const node = await openNode({ dataDir });
  const counters = await node.kv.openKeyspace("kv", counterModule, null, POLICY);
  await coreOf(node).groups.ready(coreOf(node).group("kv_67108864")!);
  for (const key of keys) expect(await counters.query(key, "get")).toBeUndefined();
});

it("a shard opened before its node learns of the re-registration serves keys from the cache", async () => {
  const node = await openNode();
  const { kv } = node;
  await (await kv.openKeyspace("kv", counterModule, null, POLICY)).command("old", "add");
  // The fleet and the directory are separate groups, so either update may arrive first.
  const following = vi.spyOn(LocalKeyspace.prototype, "follow").mockReturnValue();
  await kv.deregisterKeyspace("kv");
  const counters = await kv.openKeyspace("kv", counterModule, null, POLICY);
  following.mockRestore();
  await kv.setKeyspacePolicy("kv", POLICY);

  await counters.command("new", "add");
  const nativeCall = vi.spyOn(coreOf(node).engine, "hashKey");
  expect(await counters.query("new", "get")).toBe(1);
  expect(nativeCall).not.toHaveBeenCalled();
  expect(await counters.query("old", "get")).toBeUndefined();
});
