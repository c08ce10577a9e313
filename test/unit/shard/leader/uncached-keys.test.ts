/**
 * A local command on an uncached key uses the fast path unless that key has a forwarded command.
 */
import { afterEach, expect, it, vi } from "vitest";
import { ForwardedKeys, LocalCalls } from "../../../../ts/calls/write/commands.ts";
import { DIRECTORY_NAME } from "../../../../ts/cluster/directory/state.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { coreOf, replicaOf } from "../../../integration/node/support/internals.ts";
import { counterModule } from "../../../integration/node/support/modules.ts";
import { openNode, QUICK } from "../../../integration/node/support/nodes.ts";

afterEach(() => void vi.restoreAllMocks());

async function opened() {
  const node = await openNode(QUICK);
  const counters = await node.kv.openKeyspace("kv", counterModule, null, { maxShards: 1 });
  const add = (key: string) => counters.command(key, "add");
  await add("first");
  return { node, add, command: vi.spyOn(LocalCalls.prototype, "command") };
}

type Opened = Awaited<ReturnType<typeof opened>>;

const WAYS = Object.entries({
  "which has since been evicted": ({ add, command }: Opened) => {
    command.mockReturnValueOnce(null);
    const sent = add("sent");
    const [, key] = command.mock.lastCall!;
    key.holder!.drop(key);
    return sent;
  },
  "whose shard was not led here": ({ add }: Opened) => {
    vi.spyOn(NativeShard.prototype, "use").mockReturnValueOnce(undefined);
    return add("sent");
  },
});

it.each(WAYS)(
  "a local command waits for a forwarded one on the same key, %s",
  async (_how, send) => {
    const store = await opened();
    expect(await Promise.all([send(store), store.add("sent")])).toEqual([1, 2]);
  },
);

it.each(WAYS)(
  "a local command uses the fast path despite a forwarded one on another key, %s",
  async (_how, send) => {
    const store = await opened();
    await Promise.all([send(store), store.add("new")]);
    expect(store.command).toHaveLastReturnedWith(expect.any(Promise));
  },
);

it.each(["local", "sent"])(
  "a delayed command whose key is evicted is not overtaken by one that is %s",
  async (way) => {
    const { node, add, command } = await opened();
    vi.spyOn(NativeShard.prototype, "callLocal").mockReturnValueOnce(undefined);
    const first = add("held");
    const { client } = coreOf(node);
    const request = client.sent;
    const [, key] = command.mock.lastCall!;
    key.holder!.drop(key);
    if (way === "sent") command.mockReturnValueOnce(null);
    const second = add("held");
    await add("other");
    client.local.returnToCaller(request, false);
    expect(await Promise.all([first, second])).toEqual([1, 2]);
  },
);

it("a local command uses the fast path despite an in-flight group command", async () => {
  const { node, add, command } = await opened();
  const { group } = replicaOf(node, DIRECTORY_NAME)!;
  const claim = { type: "claim", workflow: 999, node: 0, now: 0, lockPeriod: 0 };
  await Promise.all([coreOf(node).command(group, claim), add("new")]);
  expect(command).toHaveLastReturnedWith(expect.any(Promise));
});

it("forwarded-key tracking keeps the highest request number in any order", () => {
  const sent = new ForwardedKeys();
  sent.note(9, 1);
  sent.note(7, 1 + 2 ** 20);
  sent.note(5);
  sent.note(3);
  expect([sent.last(1), sent.last(2)]).toEqual([9, 5]);
});
