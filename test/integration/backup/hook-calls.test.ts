/** Backups hold the pending calls of `untilDone` hooks. */
import { join } from "node:path";
import { expect, test } from "vitest";
import type { RaftKVNode, RestoreOptions, ValuePerKey } from "../../../ts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { scratchDirectory } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";

const HOUR_MS = 3_600_000;

const orders: ValuePerKey<string, string, string, string, null, string> = {
  command(_before, _size, _key, item, context) {
    if (item === "offer") context.endsAt = context.now + HOUR_MS;
    if (item === "reminder") context.alarms = { due: context.now + HOUR_MS };
    return [`got ${item}`, 1, item === "cancel" ? undefined : item, 1];
  },
  alarm: () => [null, 1, "reminded", 1],
  query: (value) => [value, 1],
};

test("a restore brings back the pending calls of the restored keys, in order", async () => {
  let isUp = true;
  let sent: string[] = [];
  const send = (key: string, ...call: unknown[]) => {
    if (!isUp) throw new Error("the warehouse is down");
    sent.push(`${key}: ${call.join()}`);
  };
  const open = ({ kv }: Pick<RaftKVNode, "kv">) =>
    kv.openKeyspace("orders", orders, {
      untilDone: true,
      onCommandCommitted: (before, _, key, item, ret, after) => send(key, before, item, ret, after),
      onAlarm: (before, _, key, name, after) => send(key, before, name, after),
      onValueExpired: (value, _, key) => send(key, value, "expired"),
    });
  await using cluster = await createTestCluster({ nodes: 2, start: open });
  const { kv, fleet } = cluster.nodes[0]!;
  const waiting = async () => (await fleet.admin.status()).hookCallsWaiting.orders ?? 0;
  await kv.command("orders", "a/sent", "desk");
  await eventually("the first call", async () => sent.length > 0 && (await waiting()) === 0);
  isUp = false;
  for (const item of ["lamp", "cancel"]) await kv.command("orders", "a/1", item);
  await kv.command("orders", "a/2", "offer");
  await kv.command("orders", "b/1", "reminder");
  cluster.advanceTime(2 * HOUR_MS);
  await eventually("the expiry and the alarm", async () => (await waiting()) === 6);
  await cluster.split("orders");
  const [first, second] = [join(scratchDirectory(), "1"), join(scratchDirectory(), "2")];
  await fleet.admin.backup(first);

  const restore = async (location: string, options: RestoreOptions = {}) => {
    const { keyspaces } = await fleet.admin.restore(location, {
      keyspaces: ["orders"],
      ...options,
    });
    return keyspaces[0]?.hookCalls;
  };
  const lose = async () => {
    await kv.deregisterKeyspace("orders");
    await Promise.all(cluster.nodes.map(open));
    sent = [];
  };
  await lose();
  expect(await restore(first, { dryRun: true })).toBe(6);
  expect(await restore(first, { as: "copy" })).toBeUndefined();
  expect(await restore(first)).toBe(6);
  // Restored calls that are still pending get into the next backup.
  await fleet.admin.backup(second, { keyspaces: ["orders"] });
  await lose();
  isUp = true;
  expect(await restore(second, { exact: true, prefix: "a/" })).toBe(4);
  await eventually("the first tenant's calls", () => sent.length >= 4);
  expect(await restore(second, { prefix: "b/" })).toBe(2);
  await eventually("the other calls", () => sent.length >= 6);
  expect(sent.toSorted((a, b) => a.slice(0, 3).localeCompare(b.slice(0, 3)))).toEqual([
    "a/1: ,lamp,got lamp,lamp",
    "a/1: lamp,cancel,got cancel,",
    "a/2: ,offer,got offer,offer",
    "a/2: offer,expired",
    "b/1: ,reminder,got reminder,reminder",
    "b/1: reminder,due,reminded",
  ]);
  expect(await kv.query("orders", "a/1", null)).toBeUndefined();
});
