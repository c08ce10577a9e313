/** Commands on all keys: beside those on single ones, when they come twice, and where the leader is in doubt. */
import { expect, it, vi } from "vitest";
import type { Core } from "../../ts/core/core.ts";
import type { ValuePerKey } from "../../ts/index.ts";
import { Leadership } from "../../ts/leader/leadership.ts";
import { Sweeps } from "../../ts/leader/sweeps.ts";
import { coreOf } from "../node/support/checksums.ts";
import { openNode } from "../node/support/nodes.ts";
import { sendSome } from "../node/support/sending.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

const texts: ValuePerKey<string, string, string, null, null, string> = {
  command: (before = "", _size, _key, letter) => [null, 1, before + letter, 1],
  query: (text) => [text, 1],
};

const KEYS = ["one", "two", "three"];

/** A node on which these keys have an "a". */
async function start(keys: readonly string[]) {
  const node = await openNode();
  const keyspace = await node.kv.openKeyspace("texts", texts, null, { maxShards: 1 });
  for (const key of keys) await keyspace.command(key, "a");
  const values = () => Promise.all(keys.map((key) => keyspace.query(key, null)));
  return { keyspace, core: coreOf(node), values };
}

/** Keeps the next entry back; the list gets what proposes it. */
function keepBack({ engine }: Core): (() => void)[] {
  const late: (() => void)[] = [];
  const propose = engine.propose.bind(engine);
  vi.spyOn(engine, "propose").mockImplementationOnce((group, number, bytes, length) => {
    const entry = bytes.slice(0, length);
    late.push(() => propose(group, number, entry, length));
  });
  return late;
}

it.each(["made here", "sent"])("keep the call order of commands that are %s", async (way) => {
  const { keyspace, core } = await start(["key"]);
  sendSome(core, () => way === "sent");
  const late = keepBack(core);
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

it("meet no key again when they come once more after their answer", async () => {
  const { keyspace, core, values } = await start(KEYS);
  const submit = core.engine.submit.bind(core.engine);
  let again = () => {};
  vi.spyOn(core.engine, "submit").mockImplementationOnce((bytes, length, base) => {
    const copy = bytes.slice();
    again = () => submit(copy, length, base);
    again();
  });
  await keyspace.commandOnAllKeys("*");
  // With this the shard forgets the result.
  await keyspace.command("one", "");
  again();
  await keyspace.commandOnAllKeys("!");
  expect(await values()).toEqual(["a*!", "a*!", "a*!"]);
});

it("say that there are no keys only once the log has shown that the node leads", async () => {
  const { keyspace, core } = await start([]);
  const late = keepBack(core);
  const called = keyspace.commandOnAllKeys("*").then(() => "answered");
  expect(await Promise.race([called, sleep(200)])).toBeUndefined();
  await eventually("an entry", () => late.length > 0);
  for (const write of late) write();
  await called;
});

/** Proposes an entry that adds a "b" to a key, after the leader has given it up and read the key anew. */
async function changeInDoubt({ keyspace, core }: Awaited<ReturnType<typeof start>>, key: string) {
  const late = keepBack(core);
  using flushed = vi.spyOn(Leadership.prototype, "flush");
  const caller = new AbortController();
  const command = keyspace.command(key, "b", { signal: caller.signal }).catch(() => undefined);
  await eventually("its line to be written", () => late.length > 0);
  caller.abort();
  await command;
  // As after an earlier entry that did not come into the log.
  (flushed.mock.contexts.at(-1) as Leadership).giveUp();
  expect(await keyspace.query(key, null)).toBe("a");
  for (const write of late) write();
}

it("are not needed for queries to see what an entry did that was given up", async () => {
  const started = await start(["key"]);
  await changeInDoubt(started, "key");
  await eventually("its value", async () => (await started.values())[0] === "ab", 2_000);
});

it.each(KEYS)("meet key %s though an entry that was given up changes it", async (key) => {
  const started = await start(KEYS);
  const { keyspace } = started;
  await changeInDoubt(started, key);
  await keyspace.commandOnAllKeys("*");
  for (const each of KEYS) {
    expect(await keyspace.query(each, null)).toBe(each === key ? "ab*" : "a*");
  }
});
