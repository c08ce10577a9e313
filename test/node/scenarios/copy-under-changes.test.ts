/** Keys change while their range is copied: what is sent then, also where answers are lost. */
import { expect, it, onTestFinished, vi } from "vitest";
import { NodePorts } from "../../../ts/node/workflow-ports.ts";
import type { ShardRead } from "../../../ts/shard/requests.ts";
import { counterModule } from "../support/modules.ts";
import { openNode, QUICK } from "../support/nodes.ts";

const KEYS = Array.from({ length: 12_000 }, (_, key) => key);

type Read = (read: ShardRead) => ReturnType<NodePorts["shardRead"]>;

/** Splits a shard all of whose keys change behind a chunk, by reads that take a `way`. How often was a key sent? */
async function timesSent(behind: "first" | "last", way: (ask: Read) => Read): Promise<number> {
  const node = await openNode(QUICK);
  const counters = await node.kv.openKeyspace("kv", counterModule, null, { maxShards: 2 });
  const addToAll = () => Promise.all(KEYS.map((key) => counters.command(key, "add")));
  await addToAll();
  const { shardRead } = NodePorts.prototype;
  const spy = vi.spyOn(NodePorts.prototype, "shardRead");
  onTestFinished(() => spy.mockRestore());
  let changed: Promise<unknown> | undefined;
  let sent = 0;
  spy.mockImplementation(async function (this: NodePorts, group, read) {
    const reply = await way((asked) => shardRead.call(this, group, asked))(read);
    if ("entries" in reply && "count" in reply) sent += reply.count;
    if ("cursor" in reply && (behind === "first" || reply.cursor === null)) changed ??= addToAll();
    await changed;
    return reply;
  });
  await node.fleet.admin.split("kv_0");
  expect(new Set(await addToAll())).toEqual(new Set([3]));
  const [, moved] = await node.kv.shards("kv");
  return sent / (moved?.keys ?? 0);
}

it("sends a key once that changes before the copy has come to it", async () => {
  // Behind slow commits chunks grow, and the first would have most keys.
  const small = (ask: Read) => (read: ShardRead) =>
    ask(read.type === "chunk" ? { ...read, bytes: 16 * 1024 } : read);
  expect(await timesSent("first", small)).toBeLessThan(1.5);
});

it("does not copy the range again while keys wait, where answers with changes were lost", async () => {
  const twice = (ask: Read) => (read: ShardRead) => ask(read).then(() => ask(read));
  expect(await timesSent("last", twice)).toBe(2);
});

it("gives the changes to a node of an earlier release, which brings no trail", async () => {
  const bare = (ask: Read) => (read: ShardRead) => ask({ ...read, trail: undefined } as ShardRead);
  expect(await timesSent("last", bare)).toBe(2);
});
