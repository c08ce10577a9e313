/** The amount of data sent when keys change during a range copy, including with lost replies. */
import { expect, it, onTestFinished, vi } from "vitest";
import { NodeWorkflowPorts } from "../../../../ts/node/wiring/workflow-ports.ts";
import type { ShardRead } from "../../../../ts/shard/protocol/requests.ts";
import { counterModule } from "../support/modules.ts";
import { openNode, QUICK } from "../support/nodes.ts";

const KEYS = Array.from({ length: 12_000 }, (_, key) => key);

type Read = (read: ShardRead) => ReturnType<NodeWorkflowPorts["shardRead"]>;

/**
 * Splits a shard and changes all its keys after the first or last chunk. `intercept` wraps each
 * read of the source shard. Returns the average number of times that a key was sent.
 */
async function timesSent(
  afterChunk: "first" | "last",
  intercept: (ask: Read) => Read,
): Promise<number> {
  const node = await openNode(QUICK);
  const counters = await node.kv.openKeyspace("kv", counterModule, null, { maxShards: 2 });
  const addToAll = () => Promise.all(KEYS.map((key) => counters.command(key, "add")));
  await addToAll();
  const { shardRead } = NodeWorkflowPorts.prototype;
  const spy = vi.spyOn(NodeWorkflowPorts.prototype, "shardRead");
  onTestFinished(() => spy.mockRestore());
  let changed: Promise<unknown> | undefined;
  let sent = 0;
  spy.mockImplementation(async function (this: NodeWorkflowPorts, group, read) {
    const reply = await intercept((asked) => shardRead.call(this, group, asked))(read);
    if ("entries" in reply && "count" in reply) sent += reply.count;
    if ("cursor" in reply && (afterChunk === "first" || reply.cursor === null))
      changed ??= addToAll();
    await changed;
    return reply;
  });
  await node.fleet.admin.split("kv_0");
  expect(new Set(await addToAll())).toEqual(new Set([3]));
  const [, moved] = await node.kv.shards("kv");
  return sent / (moved?.keys ?? 0);
}

it("a key that changes before the copy reaches it is sent once", async () => {
  // Slow commits make chunks grow, and the first would then contain most keys.
  const small = (ask: Read) => (read: ShardRead) =>
    ask(read.type === "chunk" ? { ...read, bytes: 16 * 1024 } : read);
  expect(await timesSent("first", small)).toBeLessThan(1.5);
});

it("lost replies with changed keys do not cause the range to be copied again", async () => {
  const twice = (ask: Read) => (read: ShardRead) => ask(read).then(() => ask(read));
  expect(await timesSent("last", twice)).toBe(2);
});
