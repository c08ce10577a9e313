/** Publish and subscribe. */
import { randomUUID } from "node:crypto";
import { expect, it, onTestFinished, vi } from "vitest";
import { encodeValue } from "../../../ts/base/codec/value.ts";
import { connect, createNode } from "../../../ts/index.ts";
import { type Channels, openChannels } from "../../../ts/parts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { range } from "../node/listing/support.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";

function received(channels: Channels, channel: string): unknown[] {
  const messages: unknown[] = [];
  channels.subscribe(channel, (message) => messages.push(message));
  return messages;
}

it("delivers each message once and in order to members and clients, across an election", async () => {
  await using cluster = await createTestCluster({ options: { logger: null } });
  await using client = await connect({ seeds: cluster.nodes.map(({ address }) => address) });
  const members = await Promise.all(cluster.nodes.map(({ kv }) => openChannels("events", { kv })));
  await using publisher = await openChannels("events", { kv: client.kv });
  await cluster.settled();
  const leader = await cluster.leaderOf("events_0");
  const survivors = [publisher, ...members.filter((_, at) => cluster.nodes[at] !== leader)];
  const inboxes = survivors.map((channels) => received(channels, "news"));
  const other = received(publisher, "other");
  // Equal messages in a row must not look like an unchanged value.
  const messages = ["same", "same", "same", { at: new Date(0) }, ...range(0, 200)];
  for (const message of messages.slice(0, 4)) await publisher.publish("news", message);
  const killed = cluster.kill(leader);
  await Promise.all([killed, ...messages.slice(4).map((it) => publisher.publish("news", it))]);
  await eventually("all messages", () => inboxes.every(({ length }) => length >= messages.length));
  expect(inboxes).toEqual([messages, messages, messages]);
  expect(other).toEqual([]);
  await Promise.all(members.map((channels) => channels.close()));
});

it("delivers what this process publishes after a subscription, and nothing earlier", async () => {
  const { kv } = await openNode();
  await using channels = await openChannels("events", { kv });
  await using other = await openChannels("events", { kv });
  const inboxes: unknown[][] = [];
  for (const at of range(0, 20)) {
    const publisher = at % 2 === 0 ? channels : other;
    const earlier = publisher.publish(`news ${at}`, "earlier");
    if (at < 10) await earlier;
    inboxes.push(received(channels, `news ${at}`));
    await Promise.all([earlier, publisher.publish(`news ${at}`, "later")]);
  }
  await eventually("all messages", () => inboxes.every((inbox) => inbox.includes("later")));
  expect(inboxes).toEqual(Array(20).fill(["later"]));
});

it("delivers the messages of another process, whatever their numbers", async () => {
  const { kv } = await openNode();
  await using channels = await openChannels("events", { kv });
  await channels.publish("other", 0);
  const messages = received(channels, "news");
  await kv.command("events", randomUUID(), [["news", encodeValue("first"), 0]]);
  await eventually("the message", () => messages.length > 0);
  expect(messages).toEqual(["first"]);
});

it("isolates listeners from each other, and ends with unsubscribe and close", async () => {
  const warning = vi.spyOn(process, "emitWarning").mockReturnValue();
  onTestFinished(() => warning.mockRestore());
  const channels = await openChannels<number[]>("events", { kv: (await openNode()).kv });
  const unsubscribe = channels.subscribe("news", async (message) => {
    unsubscribe();
    throw new Error(`cannot handle ${message.pop()}`);
  });
  const messages = received(channels as Channels, "news");
  await Promise.all([channels.publish("news", [1]), channels.publish("news", [2])]);
  await eventually("both messages", () => messages.length === 2);
  expect(messages).toEqual([[1], [2]]);
  expect(warning.mock.calls).toEqual([[expect.stringContaining("cannot handle 1"), "RaftKV"]]);

  const invalid = [["", 1], [1, 1], ["news"], ["news", "a", "b"], ["news", "x".repeat(2 ** 20)]];
  for (const args of invalid) {
    const publishing = Reflect.apply(channels.publish, channels, args);
    await expect(publishing).rejects.toMatchObject({ code: "INVALID_OPTION" });
  }
  expect(() => channels.subscribe("news", null as never)).toThrow("a function");
  await channels.close();
  await expect(channels.publish("news", [])).rejects.toMatchObject({ code: "CLOSED" });
  expect(() => channels.subscribe("news", () => {})).toThrow("closed");
});

it("rejects a message that cannot be sent, and reports the gap once it receives again", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  const onGap = vi.fn();
  const start = async (options = {}) => {
    await node.fleet.activate("zone");
    await node.kv.init();
    return openChannels("events", { kv: node.kv, ...options });
  };
  await using channels = await start({ onGap });
  const messages = received(channels, "news");
  await node.close();
  await expect(channels.publish("news", 1)).rejects.toMatchObject({ outcome: "not applied" });
  expect(onGap).not.toHaveBeenCalled();
  await using other = await start();
  await eventually("the gap", () => onGap.mock.calls.length > 0);
  await other.publish("news", 2);
  await eventually("the message", () => messages.length > 0);
  expect([messages, onGap.mock.calls.length]).toEqual([[2], 1]);
});

it("delivers what this process publishes as soon as its node is active again", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  const start = async () => {
    await node.fleet.activate("zone");
    await node.kv.init();
    return openChannels("events", { kv: node.kv });
  };
  await using idle = await start();
  await using subscribed = await openChannels("events", { kv: node.kv });
  const inboxes = [received(subscribed, "news")];
  await node.close();
  await using other = await start();
  inboxes.push(received(idle, "news"));
  for (const at of range(0, 6)) await (at % 2 === 0 ? idle : other).publish("news", at);
  await eventually("the last message", () => inboxes.every((inbox) => inbox.includes(5)));
  expect(inboxes).toEqual([range(0, 6), range(0, 6)]);
});

it("lets the event loop turn while slow listeners work through a batch", async () => {
  await using channels = await openChannels<number>("events", { kv: (await openNode()).kv });
  const seen: number[] = [];
  let seenAtTurn = 0;
  channels.subscribe("news", (message) => {
    if (seen.push(message) === 1) setImmediate(() => (seenAtTurn = seen.length));
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2);
  });
  await Promise.all(range(0, 100).map((at) => channels.publish("news", at)));
  await eventually("all messages", () => seen.length === 100 && seenAtTurn > 0);
  expect(seen).toEqual(range(0, 100));
  expect(seenAtTurn).toBeLessThan(50);
});
