/** Messages between processes, beyond what the adapter for socket.io shows of them. */
import { it, vi } from "vitest";
import { Keyspace } from "../../ts/api/keyspace.ts";
import { createNode } from "../../ts/index.ts";
import { openMessages } from "../../ts/parts/messages.ts";
import { expectCode } from "../node/support/errors.ts";

it("fails to open where the node closes before it listens", async () => {
  const node = createNode({ dataDir: ":memory:" });
  await node.fleet.activate("zone");
  await node.kv.init();
  const { command } = Keyspace.prototype;
  const closing = vi.spyOn(Keyspace.prototype, "command");
  closing.mockImplementationOnce(async function (this: unknown, ...call) {
    closing.mockRestore();
    await command.apply(this, call);
    await node.close();
  });
  await expectCode(() => openMessages("messages", { kv: node.kv }), "NOT_ACTIVE");
}, 10_000);
