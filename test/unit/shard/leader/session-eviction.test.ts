/** Exactly-once on a real node whose shard hears from more senders than it can remember. */
import { expect, it, onTestFinished, vi } from "vitest";
import { Writer, writeKey } from "../../../../ts/base/codec/index.ts";
import { FIRST_CLIENT_NODE } from "../../../../ts/base/limits.ts";
import { StampClock } from "../../../../ts/calls/write/stamps.ts";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { toEventBuffer } from "../../../../ts/replica/addon/event-buffer.ts";
import { COMMAND_REFUSAL, EVENT, EVENT_TYPE } from "../../../../ts/replica/addon/frames.ts";
import { settleResults } from "../../../../ts/replica/host/forwarded-results.ts";
import { type Replica, resultValue } from "../../../../ts/replica/host/replica.ts";
import type { EncodedResult, Result } from "../../../../ts/replica/machine/machine.ts";
import { SENDERS_PER_SWEEP, Senders } from "../../../../ts/shard/commands/senders.ts";
import { bypassFastPath } from "../../../integration/node/support/fast-path.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { openNode, scratchDirectory } from "../../../integration/node/support/nodes.ts";
import { eventFrames } from "../../../simulation/frames.ts";
import { entryOf } from "../../replica/host/support.ts";

/** Appends to a text, and deletes it when it becomes "gone!". */
const texts: ValuePerKey<string, string, string, string, null, string> = {
  command(before = "", _size, _key, suffix) {
    const text = before + suffix;
    return [text, 1, text === "gone!" ? undefined : text, 1];
  },
  query: (text) => [text, 1],
};

const HOUR_MS = 3_600_000;
const PATIENT = { timeout: 60_000 };
/** Above the real node's id, because the lowest id is evicted first among sessions of equal age. */
const FIRST_MEMBER = 2 ** 52 - 2_000;

async function start() {
  const dataDir = scratchDirectory();
  const node = await openNode({ dataDir });
  const keyspace = await node.kv.openKeyspace("texts", texts, null, { maxShards: 1 });
  await keyspace.command("key", "");
  const core = coreOf(node);
  const { group, native } = [...core.host.all()].find((it) => it.native !== null) as Replica;
  const writer = new Writer();
  writeKey(writer, "other");
  const command = {
    request: 1,
    key: "other",
    ...core.engine.hashKey(1, writer.copy()),
  };
  const replies = new Map<number, (results: Uint8Array) => void>();
  const completeRun = core.engine.completeRun.bind(core.engine);
  vi.spyOn(core.engine, "completeRun").mockImplementation((ticket, outcome, results) => {
    replies.get(ticket)?.(results);
    return replies.has(ticket) || completeRun(ticket, outcome, results);
  });

  /** Forwards one command from each of `count` nodes in the same turn. */
  const crowd = (first: number, count: number, argument = "", retry = false) => {
    const commands = [{ ...command, argument, retry }];
    const results = Array.from(
      { length: count },
      (_, at) =>
        new Promise<Result>((resolve) => {
          const [ticket, session] = [first + at, { node: first + at, incarnation: 1 }];
          replies.set(ticket, (bytes) =>
            settleResults(bytes, session, (_, result) => resolve(result)),
          );
          const entry = entryOf([{ ...session, number: retry ? 2 : 1, acknowledged: 0, commands }]);
          const event = eventFrames.run(group, { ticket, follows: 0, wantsResults: true }, entry);
          native?.handle(EVENT_TYPE.run, toEventBuffer(event), EVENT.rest);
        }),
    );
    native?.flush();
    return Promise.all(results);
  };
  const evictOwnSession = async () => {
    for (let wave = 0; wave < 12; wave++) await crowd(FIRST_MEMBER + wave * 100, 100);
  };
  /** Drops the first matching reply. Resolves to a function that makes the node retry. */
  const loseReply = async (matches = (result: unknown): boolean => result === "a") => {
    bypassFastPath(core, (suffix) => suffix === "a");
    const { client } = core;
    const settled = client.settled.bind(client);
    const spy = vi.spyOn(client, "settled");
    const request = await new Promise<number>((resolve) =>
      spy.mockImplementation((number, result) => {
        if (!matches(result)) return settled(number, result);
        spy.mockImplementation(settled);
        resolve(number);
      }),
    );
    return () => client.refused(request, COMMAND_REFUSAL.notLeader, true);
  };
  return { keyspace, core, crowd, evictOwnSession, loseReply };
}

it("a retry does not run again after its session was evicted, and later commands work", async () => {
  const { keyspace, evictOwnSession, loseReply } = await start();
  const lost = loseReply();
  const call = keyspace.command("key", "a", PATIENT).catch((error: unknown) => error);
  const retry = await lost;
  await evictOwnSession();
  retry();
  expect(await call).toMatchObject({ code: "SESSION_EXPIRED", outcome: "unknown" });
  expect(await keyspace.command("key", "b")).toBe("ab");
});

it("first attempts of an evicted sender run once and in call order", async () => {
  const { keyspace, evictOwnSession } = await start();
  await evictOwnSession();
  const calls = [..."abcd"].map((it) => keyspace.command("key", it, it === "c" ? { id: it } : {}));
  expect(await Promise.all(calls)).toEqual(["a", "ab", "abc", "abcd"]);
});

it("a query extends a TTL although a command in the same entry has a bad stamp", async () => {
  const node = await openNode({ dataDir: scratchDirectory() });
  const expiring: ValuePerKey<string, string, null, number, null, number> = {
    command(_value, _size, _key, _argument, context) {
      context.endsAt = context.now + HOUR_MS;
      return [context.endsAt, 1, "value", 1];
    },
    query: (_value, _size, _key, _argument, { endsAt }) => [endsAt ?? 0, 1],
  };
  const options = { expiry: { after: 10 * HOUR_MS, since: "use" } } as const;
  const keyspace = await node.kv.openKeyspace("ttl", expiring, null, { maxShards: 1 }, options);
  await keyspace.command("written", null);
  const endsAt = await keyspace.command("read", null);
  coreOf(node).client.stamps.adopt((Date.now() + HOUR_MS) / 1000);
  await Promise.all([keyspace.command("written", null), keyspace.query("read", null)]);
  await keyspace.command("written", null);
  expect(await keyspace.query("read", null)).toBeGreaterThan(endsAt + HOUR_MS);
});

it("stamps include the time for which the machine was suspended", () => {
  const wallClock = vi.spyOn(Date, "now").mockReturnValue(1_000_500);
  onTestFinished(() => wallClock.mockRestore());
  const [client, adjusted, member] = [
    new StampClock(true),
    new StampClock(false),
    new StampClock(false),
  ];
  adjusted.adopt(2_000);
  wallClock.mockReturnValue(1_000_500 + HOUR_MS);
  expect([client.now(), adjusted.now(), member.now()]).toEqual([4_600, 5_600, 0]);
});

it.each(["kept", "gone"])(
  "a bulk command does not run again if its first key is %s",
  async (text) => {
    const { keyspace, evictOwnSession, loseReply } = await start();
    for (const key of [..."abcdefgh", "other"]) await keyspace.command(key, "");
    const keys: string[] = [];
    for await (const key of keyspace.keys()) keys.push(key);
    const [first, ...others] = keys;
    await keyspace.command(first as string, text);
    // The first request only finds the first key.
    let replies = 0;
    const lost = loseReply(() => ++replies === 2);
    const call = keyspace.commandOnAllKeys("!", PATIENT).catch((error: unknown) => error);
    const retry = await lost;
    await evictOwnSession();
    retry();
    const result = await call;
    for (const key of others) expect(await keyspace.query(key, null)).toBe("!");
    expect(result).toMatchObject({ code: "SESSION_EXPIRED", outcome: "unknown" });
  },
);

it("thousands of simultaneous clients are served without evicting a member", async () => {
  const { keyspace, crowd, loseReply } = await start();
  const lost = loseReply();
  const call = keyspace.command("key", "a", PATIENT);
  const retry = await lost;
  expect(new Set(await crowd(FIRST_CLIENT_NODE, 2_500))).toEqual(new Set([""]));
  retry();
  expect(await call).toBe("a");
});

it("a full table of clients evicts the oldest, whose retry is refused", async () => {
  const { keyspace, crowd } = await start();
  const CLIENT_SESSIONS_MAX = 16_384;
  const [oldest, second] = [FIRST_CLIENT_NODE, FIRST_CLIENT_NODE + 1];
  expect([...(await crowd(oldest, 1, "a")), ...(await crowd(second, 1, "b"))]).toEqual(["a", "ab"]);
  // One session more than the table holds.
  for (let at = 2; at <= CLIENT_SESSIONS_MAX; at += 1_024) {
    const count = Math.min(1_024, CLIENT_SESSIONS_MAX + 1 - at);
    expect(new Set(await crowd(FIRST_CLIENT_NODE + at, count))).toEqual(new Set(["ab"]));
  }
  const [stored] = await crowd(second, 1, "b", true);
  expect(resultValue(stored as EncodedResult)).toBe("ab");
  expect(await crowd(oldest, 1, "a", true)).toMatchObject([{ code: "BAD_STAMP" }]);
  expect(await keyspace.command("other", "c")).toBe("abc");
});

it("a leader forgets idle senders, but neither busy ones nor itself", () => {
  const senders = new Senders();
  const [own, busy] = [senders.own(1, 1), senders.take(2, 1, 1, 0) ?? expect.unreachable()];
  let remembered = 0;
  for (let node = 3; node < 10 * SENDERS_PER_SWEEP; node++) {
    senders.take(node, 1, 1, 0);
    remembered += 1 - (senders.needsSweep ? senders.sweep(new Set([busy])).length : 0);
  }
  expect(remembered).toBeLessThanOrEqual(2 * SENDERS_PER_SWEEP);
  expect(senders.own(1, 1)).toBe(own);
  expect(senders.take(2, 1, 2, 1)).toBe(busy);
  expect(senders.take(3, 1, 2, 1)).toBeNull();
});
