/** Bulk commands: ordering, duplicates, and entries whose outcome is unknown. */
import { expect, it, vi } from "vitest";
import { HASH_END } from "../../../../ts/base/limits.ts";
import { DEFAULT_CALL } from "../../../../ts/calls/call.ts";
import { groupRoute, NO_KEY } from "../../../../ts/calls/write/requests.ts";
import type { ValuePerKey } from "../../../../ts/index.ts";
import type { Core } from "../../../../ts/node/core/core.ts";
import { toEventBuffer } from "../../../../ts/replica/addon/event-buffer.ts";
import { COMMAND_REFUSAL, EVENT, EVENT_TYPE } from "../../../../ts/replica/addon/frames.ts";
import type { Replica } from "../../../../ts/replica/host/replica.ts";
import { Leadership } from "../../../../ts/shard/leader/leadership.ts";
import { BulkOperations } from "../../../../ts/shard/leader/write/bulk-operations.ts";
import { KeyQueues } from "../../../../ts/shard/leader/write/key-queues.ts";
import { shardCommand } from "../../../../ts/shard/protocol/requests.ts";
import { createTestCluster } from "../../../../ts/tools/testing/index.ts";
import { bypassFastPath } from "../../../integration/node/support/fast-path.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";
import { eventually, sleep } from "../../../integration/node/support/waiting.ts";
import { eventFrames } from "../../../simulation/frames.ts";

const REMOVE = "-";

const texts: ValuePerKey<string, string, string, null, null, string> = {
  command: (before = "", _size, _key, letter) => [
    null,
    1,
    letter === REMOVE ? undefined : before + letter,
    1,
  ],
  query: (text) => [text, 1],
};

const KEYS = ["one", "two", "three"];

/** Starts a node with the given keys set to "a". */
async function start(keys: readonly string[]) {
  const node = await openNode();
  const keyspace = await node.kv.openKeyspace("texts", texts, null, { maxShards: 1 });
  for (const key of keys) await keyspace.command(key, "a");
  const values = () => Promise.all(keys.map((key) => keyspace.query(key, null)));
  const core = coreOf(node);
  const { group } = [...core.host.all()].find(({ native: kept }) => kept !== null) as Replica;
  /** Sends the step of a bulk command that starts at the first key. */
  const sweep = (letter: string) => {
    const hash = (core.engine.shardKeys(group, 0, 1, 0, true) as Buffer).readUInt32LE(8);
    const command = shardCommand.allWithin(letter, { start: hash, end: HASH_END });
    const place = { keyspace: 1, hash, route: () => groupRoute(group) };
    return core.client.command(place.route(), NO_KEY, command, { ...DEFAULT_CALL, place });
  };
  return { keyspace, core, values, sweep };
}

/** Holds back the next entry. The returned array receives a function that proposes it. */
function holdNextEntry({ engine }: Core): (() => void)[] {
  const late: (() => void)[] = [];
  const propose = engine.propose.bind(engine);
  vi.spyOn(engine, "propose").mockImplementationOnce((group, number, bytes, length) => {
    const entry = bytes.slice(0, length);
    late.push(() => propose(group, number, entry, length));
  });
  return late;
}

it.each(["local", "sent"])(
  "bulk commands preserve the order of commands that are %s",
  async (way) => {
    const { keyspace, core, sweep } = await start(["key"]);
    bypassFastPath(core, () => way === "sent");
    const late = holdNextEntry(core);
    const added = vi.spyOn(BulkOperations.prototype, "add");

    const calls: Promise<unknown>[] = [keyspace.command("key", "b")];
    await eventually("the proposal", () => late.length > 0);
    // "c" waits for that mutation; later commands wait for the shard to be idle.
    calls.push(keyspace.command("key", "c"), sweep("*"));
    await eventually("the command on all keys", () => added.mock.calls.length > 0);
    calls.push(keyspace.command("key", "d"), sweep("*"));
    await eventually("the next one", () => added.mock.calls.length > 1);
    calls.push(keyspace.command("key", "e"));
    await sleep(50);
    added.mockRestore();
    for (const write of late) write();
    await Promise.all(calls);
    // A bulk command is not guaranteed to run before a later single-key command.
    expect(await keyspace.query("key", null)).toMatch(/^abc\*d(\*e|e\*)$/);
  },
);

it("a bulk command duplicated after its acknowledgement does not run again", async () => {
  const { keyspace, core, values, sweep } = await start(KEYS);
  const submit = core.engine.submit.bind(core.engine);
  let again = () => {};
  vi.spyOn(core.engine, "submit").mockImplementationOnce((bytes, length, base) => {
    const copy = bytes.slice();
    again = () => submit(copy, length, base);
    again();
  });
  await sweep("*");
  // This command acknowledges the result, so the shard drops it.
  await keyspace.command("one", "");
  again();
  await keyspace.commandOnAllKeys("!");
  expect(await values()).toEqual(["a*!", "a*!", "a*!"]);
});

it("a bulk command on an empty shard completes only after a commit confirms leadership", async () => {
  const { keyspace, core } = await start([]);
  const late = holdNextEntry(core);
  const called = keyspace.commandOnAllKeys("*").then(() => "answered");
  expect(await Promise.race([called, sleep(200)])).toBeUndefined();
  await eventually("an entry", () => late.length > 0);
  for (const write of late) write();
  await called;
});

it("a command blocked by a bulk command does not overtake one whose entry was rejected", async () => {
  const { keyspace, core, values, sweep } = await start(["key"]);
  const late = holdNextEntry(core);
  const first = keyspace.command("key", "1");
  await eventually("the proposal", () => late.length > 0);
  using added = vi.spyOn(BulkOperations.prototype, "add");
  const swept = sweep("");
  await eventually("the command on all keys to wait", () => added.mock.calls.length > 0);
  const second = keyspace.command("key", "2");
  await sleep(0);
  const { native: kept, group } = [...core.host.all()].find((it) => it.native !== null) as Replica;
  kept?.handle(
    EVENT_TYPE.entryFailed,
    toEventBuffer(eventFrames.notTaken(group, 2, false)),
    EVENT.rest,
  );
  await Promise.all([first, swept, second]);
  expect(await values()).toEqual(["a12"]);
});

/**
 * Makes the leader abandon an entry that appends "b", then reload the key. Returns a function that
 * proposes the entry.
 */
async function changeInDoubt({ keyspace, core }: Awaited<ReturnType<typeof start>>, key: string) {
  const late = holdNextEntry(core);
  using flushed = vi.spyOn(Leadership.prototype, "flush");
  const caller = new AbortController();
  const command = keyspace.command(key, "b", { signal: caller.signal }).catch(() => undefined);
  await eventually("the proposal", () => late.length > 0);
  caller.abort();
  await command;
  // As if an earlier entry had been rejected.
  (flushed.mock.contexts.at(-1) as Leadership).giveUp();
  expect(await keyspace.query(key, null)).toBe("a");
  return late[0] as () => void;
}

it("queries see an abandoned entry that commits after all", async () => {
  const started = await start(["key"]);
  const propose = await changeInDoubt(started, "key");
  propose();
  await eventually("its value", async () => (await started.values())[0] === "ab", 2_000);
});

it.each(KEYS)(
  "a bulk command reaches key %s even if an abandoned entry changes it",
  async (key) => {
    const started = await start(KEYS);
    const { keyspace } = started;
    const propose = await changeInDoubt(started, key);
    const late = holdNextEntry(started.core);
    const swept = started.sweep("*");
    await eventually("the next entry", () => late.length > 0);
    for (const write of [propose, ...late]) write();
    await swept;
    for (const each of KEYS) {
      expect(await keyspace.query(each, null)).toBe(each === key ? "ab*" : "a*");
    }
  },
);

it("a bulk command runs once if its reply is lost and the shard is split and merged", async () => {
  const node = await openNode();
  const { admin } = node.fleet;
  const { client } = coreOf(node);
  const keyspace = await node.kv.openKeyspace("texts", texts, null, { maxShards: 3 });
  const names = async () => (await keyspace.shards()).map(({ name }) => name);
  const all = Array.from({ length: 40 }, (_, at) => `key ${at}`);
  for (const key of all) await keyspace.command(key, "a");
  await admin.split((await names())[0] as string);
  const { keys } = await admin.keys("texts", { from: (HASH_END / 4) * 3 });
  for (const key of all) if (!keys.includes(key)) await keyspace.command(key, REMOVE);

  // The lower shard has no keys left, and the upper one none in its lower half.
  const lost: number[] = [];
  const settled = client.settled.bind(client);
  const swept = vi.spyOn(KeyQueues.prototype, "applyBulk");
  vi.spyOn(client, "settled").mockImplementation((request, result) => {
    if (lost.length === 0 && request === swept.mock.calls[0]?.[1].request) lost.push(request);
    else settled(request, result);
  });
  const called = keyspace.commandOnAllKeys("*");
  await eventually("an answer", () => lost.length > 0);
  swept.mockRestore();
  await admin.split((await names())[1] as string);
  await admin.merge((await names())[1] as string);
  client.refused(lost[0] as number, COMMAND_REFUSAL.notLeader, true);
  await called;
  expect(keys.length).toBeGreaterThan(1);
  for (const key of keys) expect(await keyspace.query(key as string, null)).toBe("a*");
});

it("a bulk command skips an expired value that has an earlier alarm due", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const expiring: ValuePerKey<number, string, "end" | "stay", null, null, number> = {
    command(_before, _size, _key, wish, context) {
      context.endsAt = wish === "end" ? context.now + 120_000 : undefined;
      if (wish === "end") context.alarms = { before: context.now + 60_000 };
      return [null, 1, 1, 1];
    },
    alarm: (value) => [null, 1, value, 1],
    query: (value) => [value, 1],
  };
  const keyspace = await cluster.nodes[0]!.kv.openKeyspace("mortal", expiring, null, {
    maxShards: 1,
  });
  for (const key of KEYS) await keyspace.command(key, "end");
  cluster.advanceTime(180_000);
  await keyspace.commandOnAllKeys("stay");
  for (const key of KEYS) expect(await keyspace.query(key, null)).toBeUndefined();
});

it.each([null, undefined, 7, { type: "other" }, { type: { toString: null } }])(
  "the keyless command %j is refused without abandoning other commands",
  async (command) => {
    const { keyspace, core, values } = await start(["key"]);
    const { group } = [...core.host.all()].find(({ native }) => native !== null) as Replica;
    const gaveUp = vi.spyOn(Leadership.prototype, "giveUp").mockClear();

    const refused = core.client.command(groupRoute(group), NO_KEY, command);
    const other = keyspace.command("key", "b");
    await expect(refused).rejects.toThrow("a native shard has no command");
    await other;
    expect(await values()).toEqual(["ab"]);
    expect(gaveUp).not.toHaveBeenCalled();
  },
);
