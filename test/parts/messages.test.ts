/** Messages between processes, beyond what the adapter for socket.io shows of them. */
import { it, vi } from "vitest";
import { Keyspace } from "../../ts/api/keyspace.ts";
import { createNode, type RaftKVNode } from "../../ts/index.ts";
import { openMessages } from "../../ts/parts/messages.ts";
import { expectCode } from "../node/support/errors.ts";

it.each([
  ["the node closes", (node: RaftKVNode) => node.close(), "NOT_ACTIVE"],
  [
    "the keyspace goes",
    (node: RaftKVNode) => node.kv.deregisterKeyspace("messages"),
    "NO_SUCH_KEYSPACE",
  ],
] as const)(
  "fails to open where %s before it listens",
  async (_what, end, code) => {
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
  },
  10_000,
);
