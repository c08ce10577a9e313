/** Commands on single keys while one on all keys waits for its turn. */
import { expect, it, vi } from "vitest";
import type { ValuePerKey } from "../../ts/index.ts";
import { Sweeps } from "../../ts/leader/sweeps.ts";
import { coreOf } from "../node/support/checksums.ts";
import { openNode } from "../node/support/nodes.ts";
import { sendSome } from "../node/support/sending.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

const texts: ValuePerKey<string, string, string, null, null, string> = {
  command: (before = "", _size, _key, letter) => [null, 1, before + letter, 1],
  query: (text) => [text, 1],
};

it.each(["made here", "sent"])("take effect in call order where they are %s", async (way) => {
  const node = await openNode();
  const keyspace = await node.kv.openKeyspace("texts", texts, null, { maxShards: 1 });
  await keyspace.command("key", "a");
  const core = coreOf(node);
  sendSome(core, () => way === "sent");
  const late: (() => void)[] = [];
  const propose = core.engine.propose.bind(core.engine);
  vi.spyOn(core.engine, "propose").mockImplementationOnce((group, number, bytes, length) => {
    const entry = bytes.slice(0, length);
    late.push(() => propose(group, number, entry, length));
  });
  const added = vi.spyOn(Sweeps.prototype, "add");

  const calls: Promise<unknown>[] = [keyspace.command("key", "b")];
  await eventually("its line to be written", () => late.length > 0);
  // "c" waits for that line, and all that follows for the shard to be idle.
  calls.push(keyspace.command("key", "c"), keyspace.commandOnAllKeys("*"));
  await eventually("the command on all keys", () => added.mock.calls.length > 0);
  calls.push(keyspace.command("key", "d"), keyspace.commandOnAllKeys("*"));
  await eventually("the next one", () => added.mock.calls.length > 1);
  calls.push(keyspace.command("key", "e"));
  await sleep(50);
  added.mockRestore();
  for (const write of late) write();
  await Promise.all(calls);
  // Whether one on all keys comes before a command that was called later is not promised.
  expect(await keyspace.query("key", null)).toMatch(/^abc\*d(\*e|e\*)$/);
});
