/** Presence across several processes. */
import { getEventListeners } from "node:events";
import { expect, it, vi } from "vitest";
import type { CommandContext } from "../../../ts/index.ts";
import { Keyspace } from "../../../ts/node/api/keyspace.ts";
import { openPresence, type Presence, type PresenceChange } from "../../../ts/parts/index.ts";
import {
  type Heartbeat,
  membersOf,
  presenceModule,
  type Room,
} from "../../../ts/parts/presence/module.ts";
import { assertValuePerKey, createTestCluster } from "../../../ts/tools/testing/index.ts";
import { startCluster } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { openNode } from "../node/support/nodes.ts";
import { waitForPlacement } from "../node/support/placement.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

type Data = { name?: string; cursor?: number };

const LEASE = 1_000;

/** Records a room's changes as strings until it is stopped. */
function follow(presence: Presence<Data>, room: string) {
  const heard: string[] = [];
  const ending = new AbortController();
  const read = async () => {
    for await (const change of presence.watch(room, { signal: ending.signal }))
      heard.push(textOf(change));
  };
  const ended = read().catch((error) => error.code);
  const stop = () => {
    ending.abort();
    return ended;
  };
  return {
    heard,
    stop,
    has: (count: number) => eventually(`${count}`, () => heard.length >= count),
  };
}

function textOf({ type, id, data }: PresenceChange<Data>): string {
  return `${id} ${type} ${JSON.stringify(data)}`;
}

it("reports joins, updates, departures and closed processes to all nodes", async () => {
  const { nodes } = await startCluster(3, {});
  const all: Presence<Data>[] = [];
  for (const { kv } of nodes) {
    await kv.init();
    all.push(await openPresence<Data>("rooms", { kv, lease: LEASE }));
  }
  const [first, second, third] = all as [Presence<Data>, Presence<Data>, Presence<Data>];
  const ada = await first.join("doc", "ada", { name: "Ada" });
  // A watch starts from its node's local replica.
  await waitForPlacement(nodes);
  await eventually("it has her", () =>
    nodes[1]?.kv.query("rooms", "doc", null, { consistency: "stale" }),
  );
  const room = follow(second, "doc");
  await room.has(1);
  await third.join("doc", "bob", { name: "Bob" });
  await third.join("chat", "cyd", {});
  await ada.update({ cursor: 7 });
  await ada.update({ name: undefined });
  expect(ada.data).toEqual({ cursor: 7 });
  expect(await second.members("doc")).toEqual([
    { id: "ada", data: { cursor: 7 } },
    { id: "bob", data: { name: "Bob" } },
  ]);
  await nodes[2]?.close();
  await room.has(5);
  // Wait longer than the lease to show that visits are renewed.
  await sleep(2 * LEASE);
  expect(await first.members("doc")).toEqual([{ id: "ada", data: { cursor: 7 } }]);
  expect(await first.members("chat")).toEqual([]);
  await ada.leave();
  await room.has(6);
  expect(room.heard).toEqual([
    'ada present {"name":"Ada"}',
    'bob came {"name":"Bob"}',
    'ada changed {"name":"Ada","cursor":7}',
    'ada changed {"cursor":7}',
    'bob left {"name":"Bob"}',
    'ada left {"cursor":7}',
  ]);
  expect(await room.stop()).toBe("ABORTED");
});

it("removes only the members of a crashed process", async () => {
  await using cluster = await createTestCluster({ nodes: 3 });
  const open = cluster.nodes.map(({ kv }) => openPresence<Data>("rooms", { kv, lease: LEASE }));
  const all = await Promise.all(open);
  const joined = all.map((presence, at) => presence.join("doc", `${at}`, { cursor: at }));
  await Promise.all(joined);
  const leader = await cluster.leaderOf("rooms_0");
  const lost = cluster.nodes.indexOf(leader);
  const [survivor] = all.filter((_, at) => at !== lost) as [Presence<Data>];
  const room = follow(survivor, "doc");
  await room.has(3);
  await cluster.kill(leader);
  await eventually("the killed one is gone", () =>
    room.heard.includes(`${lost} left {"cursor":${lost}}`),
  );
  await eventually(
    "the others are there",
    async () => (await survivor.members("doc")).length === 2,
  );
  await room.stop();
});

it("merges visits with one id into a member with the latest data", async () => {
  const { kv } = await openNode();
  const [one, two] = [
    await openPresence<Data>("rooms", { kv }),
    await openPresence<Data>("rooms", { kv }),
  ];
  const tab = await one.join("doc", "ada", { cursor: 1 });
  const room = follow(one, "doc");
  await room.has(1);
  await sleep(2);
  const other = await two.join("doc", "ada", { cursor: 2 });
  const same = await two.join("doc", "ada", { cursor: 2 });
  await sleep(2);
  await tab.update({ cursor: 3 });
  await tab.leave();
  await tab.leave();
  await tab.update({ cursor: 4 });
  await same.leave();
  await other[Symbol.asyncDispose]();
  await room.has(5);
  expect(room.heard).toEqual([
    'ada present {"cursor":1}',
    'ada changed {"cursor":2}',
    'ada changed {"cursor":3}',
    'ada changed {"cursor":2}',
    'ada left {"cursor":2}',
  ]);
  await room.stop();
  for await (const name of kv.keys("rooms")) expect.unreachable(`${name}`);
});

it("batches many visits and coalesces rapid updates", async () => {
  const { kv } = await openNode();
  const presence = await openPresence<Data>("rooms", { kv });
  const names = Array.from({ length: 200 }, (_, at) => `${at}`);
  const visits = await Promise.all(names.map((name) => presence.join("doc", name, { cursor: 0 })));
  const moves = Array.from({ length: 50 }, (_, cursor) =>
    visits.map((visit) => visit.update({ cursor })),
  );
  await Promise.all(moves.flat());
  const members = await presence.members("doc");
  expect(members).toHaveLength(200);
  expect(new Set(members.map(({ data }) => data.cursor))).toEqual(new Set([49]));
  // A member who joins while the last visit leaves must stay.
  const leaving = Promise.all(visits.map((visit) => visit.leave()));
  await presence.join("doc", "ada", {});
  await leaving;
  expect(await presence.members("doc")).toEqual([{ id: "ada", data: {} }]);
});

it("shares one watch among a room's readers, including slow and late ones", async () => {
  const { kv } = await openNode();
  const presence = await openPresence<Data>("rooms", { kv });
  const slow = presence.watch("doc");
  const first = slow.next();
  const room = follow(presence, "doc");
  await sleep(50);
  const ada = await presence.join("doc", "ada", { cursor: 0 });
  await first;
  const bob = await presence.join("doc", "bob", {});
  await ada.update({ cursor: 1 });
  await room.has(3);
  await bob.leave();
  await ada.update({ cursor: 2 });
  await room.has(5);
  const late = follow(presence, "doc");
  await late.has(1);
  expect(late.heard).toEqual(['ada present {"cursor":2}']);
  // Bob joined and left between this reader's calls.
  expect((await slow.next()).value).toMatchObject({ type: "changed", data: { cursor: 2 } });
  await slow.return();
  expect(await room.stop()).toBe("ABORTED");
  await ada.leave();
  await late.has(2);
  expect(await late.stop()).toBe("ABORTED");
  const long = presence.watch("x".repeat(70_000)).next();
  await expect(long).rejects.toMatchObject({ code: "INVALID_KEY" });
  const restarted = follow(presence, "doc");
  await sleep(50);
  await presence.join("doc", "cyd", {});
  await restarted.has(1);
  expect(restarted.heard).toEqual(["cyd came {}"]);
  await restarted.stop();
});

it("rejects invalid input without affecting other visits", async () => {
  const { kv } = await openNode();
  for (const options of [null, { leese: 1 }, { lease: 1 }, { lease: "10" }, { lease: null }]) {
    const given = (options && { kv, ...options }) as object;
    await expectCode(() => openPresence("rooms", given), "INVALID_OPTION");
  }
  const presence = await openPresence<Data>("rooms", { kv });
  const visit = await presence.join("doc", "ada", { name: "Ada" });
  for (const wrong of ["", 1, null, undefined] as string[]) {
    await expectCode(() => presence.join(wrong, "ada", {}), "INVALID_OPTION");
    await expectCode(() => presence.join("doc", wrong, {}), "INVALID_OPTION");
    await expectCode(() => presence.members(wrong), "INVALID_OPTION");
    expect(() => presence.watch(wrong)).toThrow("The name of a room");
  }
  expect(() => presence.watch("doc", { signal: {} } as object)).toThrow("The option signal");
  expect(() => presence.watch("doc", { form: 1 } as object)).toThrow('no option named "form"');
  for (const wrong of [null, undefined, 1, "text", [], new Map()] as object[]) {
    await expectCode(() => presence.join("doc", "bob", wrong), "INVALID_OPTION");
    await expectCode(() => visit.update(wrong), "INVALID_OPTION");
  }
  const large = { name: "x".repeat(3_000) };
  await expectCode(() => presence.join("doc", "bob", large), "INVALID_OPTION");
  await expectCode(() => visit.update(large), "INVALID_OPTION");
  await expectCode(() => visit.update({ name: (() => 1) as never }), "DATA_CLONE");
  await expectCode(() => presence.join("x".repeat(70_000), "bob", {}), "INVALID_KEY");
  // Deeply nested data within the size limit is accepted.
  let deep: unknown = [];
  for (let depth = 0; depth < 300; depth++) deep = [deep];
  await visit.update({ name: deep as never });
  await visit.update({ name: "Eve" });
  expect(await presence.members("doc")).toEqual([{ id: "ada", data: { name: "Eve" } }]);
});

it("does not grow unchanged data on update", async () => {
  const presence = await openPresence("rooms", { kv: (await openNode()).kv });
  const selected = JSON.parse(JSON.stringify(Array.from({ length: 450 }, (_, at) => at)));
  const visit = await presence.join("doc", "ada", { cursor: 1, selected });
  await visit.update({ cursor: 2 });
  expect(await presence.members("doc")).toEqual([{ id: "ada", data: { cursor: 2, selected } }]);
});

it("rejects data that is too deep or unreadable", async () => {
  const presence = await openPresence("rooms", { kv: (await openNode()).kv });
  const visit = await presence.join("doc", "ada", {});
  const deep = Array.from({ length: 520 }).reduce((inner) => new Set([inner]), 1);
  const failing = Object.defineProperty({}, "name", { enumerable: true, get: expect.unreachable });
  for (const wrong of [{ deep }, failing])
    await expectCode(() => visit.update(wrong), "DATA_CLONE");
  await presence.join("doc", "bob", {});
  expect(await presence.members("doc")).toHaveLength(2);
});

it("ends a watch on return, even during a pending next", async () => {
  const presence = await openPresence("rooms", { kv: (await openNode()).kv });
  await presence.join("doc", "ada", {});
  const changes = presence.watch("doc");
  await changes.next();
  const next = changes.next();
  await sleep(20);
  const ended = Promise.all([next, changes.return()]);
  expect(await Promise.race([ended, sleep(20_000)])).toMatchObject([
    { done: true },
    { done: true },
  ]);
});

it("passes the module check", () => {
  assertValuePerKey(presenceModule, {
    commands: (random): Heartbeat => {
      const number = Math.floor(random() * 3);
      const statement = { number, member: random() < 0.5 ? "ada" : "bob", data: { number } };
      const process = random() < 0.5 ? "a" : "b";
      return { process, lease: LEASE, statements: random() < 0.3 ? [] : [statement] };
    },
    queries: [null],
  });
});

function sendHeartbeat(
  room: Room | undefined,
  now: number,
  process: string,
  cursor: number,
  age: number,
) {
  const statement = { number: cursor, member: "ada", data: { cursor }, age };
  const message = { process, lease: 1_000, statements: [statement] };
  return presenceModule.command(room, 0, "doc", message, { now } as CommandContext)[2] as Room;
}

it("keeps the latest data among updates in one millisecond", () => {
  const now = Date.now();
  let room: Room | undefined;
  for (const [cursor, process] of ["one", "two", "one", "two", "two", "one"].entries()) {
    room = sendHeartbeat(room, now, process, cursor, 0);
    expect(membersOf(room).get("ada")).toEqual({ cursor });
  }
});

it("keeps the latest data when a partitioned process resends old data", () => {
  let room = sendHeartbeat(undefined, 10_000, "one", 1, 0);
  room = sendHeartbeat(room, 15_000, "two", 9, 0);
  room.delete("one");
  room = sendHeartbeat(room, 16_000, "one", 1, 6_000);
  expect(membersOf(room)).toEqual(new Map([["ada", { cursor: 9 }]]));
});

it("removes a large room's silent senders by heartbeat, and the room itself by TTL", () => {
  const context: CommandContext = { now: 0 } as CommandContext;
  let [room, size]: [Room | undefined, number] = [undefined, 0];
  const send = (now: number, process: string) => {
    const statements = [{ number: 1, member: process, data: {}, age: 0 }];
    const heartbeat = { process, lease: LEASE, statements };
    [, , room, size] = presenceModule.command(
      room,
      size,
      "doc",
      heartbeat,
      Object.assign(context, { now }),
    );
  };
  send(10, "0");
  expect(context).toEqual({ now: 10, alarms: { silent: 10 + LEASE } });
  for (let sender = 1; sender < 100; sender++) send(10, `${sender}`);
  send(500, "last");
  expect(context).toEqual({ now: 500, endsAt: 500 + LEASE });
  expect(size).toBe(101);
  expect([...membersOf(room!, 10 + LEASE).keys()]).toEqual(["last"]);

  send(10 + LEASE, "last");
  expect([[...membersOf(room!).keys()], size]).toEqual([["last"], 1]);
  expect(context).toEqual({ now: 10 + LEASE, alarms: { silent: 10 + 2 * LEASE } });
});

it("keeps a large room's members past their lease, until they leave", async () => {
  const { kv } = await openNode();
  const presence = await openPresence<Data>("rooms", { kv, lease: 3 * LEASE });
  const ids = Array.from({ length: 600 }, (_, at) => `${at % 550}`);
  const visits = await Promise.all(ids.map((id, cursor) => presence.join("doc", id, { cursor })));
  await sleep(3.5 * LEASE);
  await expect.poll(async () => (await presence.members("doc")).length).toBe(550);
  await Promise.all(visits.slice(1, 550).map((visit) => visit.leave()));
  const members = await presence.members("doc");
  expect(members.map(({ data }) => data.cursor).sort()).toEqual(ids.map((_, at) => at).slice(550));
  await Promise.all(visits.map((visit) => visit.leave()));
  expect(await kv.query("rooms", "doc", null)).toBeUndefined();
});

it("adds one listener to a signal, however many rooms are watched with it", async () => {
  const { kv } = await openNode();
  const presence = await openPresence<Data>("rooms", { kv });
  const ending = new AbortController();
  const { signal } = ending;
  const watches = Array.from({ length: 20 }, (_, at) => presence.watch(`${at}`, { signal }).next());
  await presence.join("0", "ada", {});
  await watches.shift();
  expect(getEventListeners(signal, "abort").length).toBe(1);
  ending.abort();
  for (const { reason } of (await Promise.allSettled(watches)) as PromiseRejectedResult[]) {
    expect(reason).toMatchObject({ code: "ABORTED" });
  }
  expect(getEventListeners(signal, "abort").length).toBe(0);
});

it("stops watching a room once all readers are aborted, even idle ones", async () => {
  const { kv } = await openNode();
  const presence = await openPresence<Data>("rooms", { kv });
  await presence.join("doc", "ada", {});
  using watch = vi.spyOn(Keyspace.prototype, "watch");
  const isFollowed = () => !watch.mock.lastCall?.[0]?.signal?.aborted;
  const [one, other] = [new AbortController(), new AbortController()];
  const first = presence.watch("doc", { signal: one.signal });
  await Promise.all([first.next(), presence.watch("doc", { signal: other.signal }).next()]);
  one.abort();
  await expect(first.next()).rejects.toMatchObject({ code: "ABORTED" });
  expect(isFollowed()).toBe(true);
  other.abort();
  expect(isFollowed()).toBe(false);
});

it("keeps a process's latest data after a delayed heartbeat", () => {
  const sendHeartbeat = (room: Room | undefined, now: number, ages: number[]) => {
    const statements = ages.map((age, tab) => ({ number: tab, member: "ada", data: { tab }, age }));
    const message = { process: "one", lease: LEASE, statements };
    return presenceModule.command(room, 0, "doc", message, { now } as CommandContext)[2] as Room;
  };
  // Records created at 10,000 and 10,100, during an election.
  const room = sendHeartbeat(sendHeartbeat(undefined, 11_000, [0]), 11_002, [1_000, 900]);
  expect(membersOf(room)).toEqual(new Map([["ada", { tab: 1 }]]));
});
