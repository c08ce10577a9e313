/** Alarms, commands and queries on one key do not starve one another. */
import { expect, it } from "vitest";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { createTestCluster } from "../../../../ts/tools/testing/index.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";

type Counts = ValuePerKey<number, string, string, number, null, number>;

const MINUTE_MS = 60_000;
const PAST = Date.UTC(2020, 0, 1);

/** Starts a repeating alarm, stops it with a command, and returns how often it fired. */
async function ticksUntilStopped(next: (now: number, count: number) => number): Promise<number> {
  const ticks: Counts = {
    command(count = 0, _size, _key, what, context) {
      const { now, alarms } = context;
      if (alarms?.once !== undefined) throw new Error("it has passed an alarm that comes once");
      context.alarms = what === "start" ? { tick: next(now, 0), once: now } : undefined;
      return [count, 1, count, 1];
    },
    alarm(count, _size, _key, name, context) {
      if (name === "once") return [null, 1, count, 1];
      context.alarms = { ...context.alarms, tick: next(context.now, count + 1) };
      return [null, 1, count + 1, 1];
    },
    query: (count) => [count, 1],
  };
  const { kv } = await openNode();
  const keyspace = await kv.openKeyspace("ticks", ticks, null, { maxShards: 1 });
  await keyspace.command("a", "start");
  return keyspace.command("a", "stop", { retry: 20 });
}

it.each([
  ["at once", (now: number) => now],
  ["at the same past time", () => PAST],
])("a command can stop an alarm that keeps rescheduling itself %s", async (_when, next) => {
  expect(await ticksUntilStopped(next)).toBeGreaterThan(0);
});

it("a command runs after an alarm has caught up on its missed times", async () => {
  const next = (now: number, count: number) => (count < 50 ? PAST + count : now + MINUTE_MS);
  expect(await ticksUntilStopped(next)).toBe(50);
});

it.each([
  ["throws", 1],
  ["repeats another", 1],
  ["is on all keys, and throws", 1],
  ["shortens the TTL", undefined],
])(
  "after a query concurrent with a command that %s, the value past its old expiry is %s",
  async (what, later) => {
    let asked: Promise<unknown> | undefined;
    const ask = () => {
      asked ??= keyspace.query("a", null);
    };
    const logins: Counts = {
      command(_before, _size, _key, does, context) {
        if (does !== "login") queueMicrotask(ask);
        if (does.endsWith("throws")) throw new Error(does);
        if (does !== "login") context.endsAt = context.now + 1.5 * MINUTE_MS;
        return [1, 1, 1, 1];
      },
      query: (value) => [value, 1],
    };
    await using cluster = await createTestCluster({ nodes: 1 });
    const expiry = { after: 30 * MINUTE_MS, since: "use" } as const;
    const { kv } = cluster.nodes[0]!;
    const keyspace = await kv.openKeyspace("logins", logins, null, { maxShards: 1 }, { expiry });
    const login = () => keyspace.command("a", "login", { id: "first" });
    await login();
    cluster.advanceTime(29 * MINUTE_MS);
    if (what === "repeats another") await Promise.all([login(), ask()]);
    else if (what.includes("all keys"))
      await expect(keyspace.commandOnAllKeys(what)).rejects.toMatchObject({ failed: 1 });
    else await keyspace.command("a", what).catch(() => undefined);
    expect(await asked).toBe(1);
    // The duplicate changes nothing, but waits for in-flight writes.
    await login();
    cluster.advanceTime(2 * MINUTE_MS);
    expect(await keyspace.query("a", null)).toBe(later);
  },
);

it("commands succeed even if the sum of their loads overflows", async () => {
  const heavy: Counts = {
    command: (count = 0) => [count, Number.MAX_VALUE, count + 1, 1],
    query: (count) => [count, 1],
  };
  const { kv } = await openNode();
  const keyspace = await kv.openKeyspace("heavy", heavy, null, { maxShards: 1 });
  expect(await Promise.all([0, 1, 2].map(() => keyspace.command("a", "")))).toEqual([0, 1, 2]);
});
