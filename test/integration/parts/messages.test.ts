/** Publish/subscribe cases that the socket.io adapter tests do not cover. */
import { randomBytes } from "node:crypto";
import { expect, it, vi } from "vitest";
import { createNode, RaftKVError, type RaftKVNode } from "../../../ts/index.ts";
import { Keyspace } from "../../../ts/node/api/keyspace.ts";
import { Messages, openMessages } from "../../../ts/parts/messages.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { collectGarbage } from "../../garbage.ts";
import { expectCode } from "../node/support/errors.ts";
import { eventually } from "../node/support/waiting.ts";

it.each([
  ["the node closes", (node: RaftKVNode) => node.close(), "NOT_ACTIVE"],
  [
    "the keyspace is removed",
    (node: RaftKVNode) => node.kv.deregisterKeyspace("messages"),
    "NO_SUCH_KEYSPACE",
  ],
] as const)("fails to open if %s before the watch starts", async (_what, end, code) => {
  await using node = createNode({ dataDir: ":memory:" });
  await node.fleet.activate("zone");
  await node.kv.init();
  const { command } = Keyspace.prototype;
  const closing = vi.spyOn(Keyspace.prototype, "command");
  closing.mockImplementationOnce(async function (this: unknown, ...call) {
    closing.mockRestore();
    await command.apply(this, call);
    await end(node);
  });
  await expectCode(() => openMessages("messages", { kv: node.kv }), code);
});

it("does not retain a closed node without listeners", async () => {
  async function used(): Promise<WeakRef<object>> {
    await using node = createNode({ dataDir: ":memory:" });
    await node.fleet.activate("zone");
    await node.kv.init();
    const messages = await openMessages("messages", { kv: node.kv });
    messages.listen("topic", () => undefined)();
    return new WeakRef(messages);
  }
  const messages = await used();
  await eventually("the messages to be gone", () => {
    collectGarbage();
    return messages.deref() === undefined;
  });
});

it("resumes for a listener added after the node is reactivated", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  const start = async () => {
    await node.fleet.activate("zone");
    await node.kv.init();
    return openMessages("messages", { kv: node.kv });
  };
  const messages = await start();
  const retryWait = vi.spyOn(
    messages as unknown as { waitBeforeRetry(): Promise<void> },
    "waitBeforeRetry",
  );
  await node.close();
  await eventually("the watch to rest", () => retryWait.mock.calls.length > 0);
  await start();
  let isReceived = false;
  const end = messages.listen("topic", () => {
    isReceived = true;
  });
  await eventually("a message to be heard", () => {
    if (!isReceived) messages.send("topic", randomBytes(16));
    return isReceived;
  });
  end();
});

it("waits only for earlier messages while later ones keep failing", async () => {
  const LATER_MAX = 100;
  let later = 0;
  const command = async () => {
    // Simulates an application that keeps publishing during shutdown.
    if (later++ < LATER_MAX) messages.send("topic", new Uint8Array(1));
    await new Promise((resolve) => setImmediate(resolve));
    throw new RaftKVError("CLOSED", "the node is closing");
  };
  const messages = new Messages({ command, beforeClose: (call: unknown) => call } as never);
  await messages.sent();
  messages.send("topic", new Uint8Array(1));
  await messages.sent();
  expect(later).toBeGreaterThan(0);
  expect(later).toBeLessThan(LATER_MAX);
});

it("misses nothing while its node leaves the cluster", async () => {
  await using cluster = await createTestCluster({ nodes: 3 });
  const opening = cluster.nodes.map(({ kv }) => openMessages("messages", { kv }));
  const [leaving, staying] = (await Promise.all(opening)) as [Messages, Messages];
  await cluster.settled();
  const received: number[] = [];
  const end = leaving.listen("topic", (content) => received.push(...content));
  staying.send("topic", Uint8Array.of(1));
  await cluster.nodes[0]!.fleet.deactivate();
  staying.send("topic", Uint8Array.of(2));
  await eventually("the second message", () => received.includes(2));
  expect(received).toEqual([1, 2]);
  end();
});
