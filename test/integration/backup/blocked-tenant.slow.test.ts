/** Clients, exports and alarms while a restore blocks one tenant. */

import { expect, onTestFinished, test, vi } from "vitest";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import { exportKeyspace } from "../../../ts/admin/import-export/export.ts";
import { connect, openStore, type RaftKVNode, type ValuePerKey } from "../../../ts/index.ts";
import { scopeOf } from "../../../ts/shard/protocol/restore-scope.ts";
import { remoteOf } from "../admin/support/requests.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf, lifecycleOf } from "../node/support/internals.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

const BRIEFLY = { timeout: 400 };
/** More keys than one scan handles beside blocked alarms. */
const OTHERS = 1_500;

function blockTenant(node: RaftKVNode, name: string): Promise<void> {
  const target = new ClusterTarget(lifecycleOf(node).adminPorts());
  return target.hold([{ name, blocks: scopeOf("a/") }], "restore");
}

test("clients and exports wait for the blocked tenant only", async () => {
  const [listen] = await freeAddresses(1);
  const node = await openNode({ listen, admin: { port: 0 } });
  await openStore({ kv: node.kv, name: "bank", ordered: true });
  await using client = await connect({ seeds: [listen!], logger: null });
  const bank = await openStore<number>({ kv: client.kv, name: "bank", ordered: true });
  for (const key of ["a/0", "b/0"]) await bank.set(key, 100);
  const exported = async (prefix?: string) => {
    let lines = 0;
    const write = async ({ count }: { count: number }) => {
      lines += count;
      return true;
    };
    const sink = { write, restart: async () => {} };
    await exportKeyspace(remoteOf(node.fleet), { name: "bank" }, sink, { prefix });
    return lines;
  };
  await blockTenant(node, "bank");

  let runs = 0;
  const blocked = [
    () => bank.set("a/0", 1, BRIEFLY),
    () => bank.increment("a/1", 1, BRIEFLY),
    () => bank.atomic().increment("a/2", 1).increment("b/2", -1).commit(BRIEFLY),
    () => bank.clear({ prefix: "a/", ...BRIEFLY }),
    () => bank.snapshot((view) => view.get("a/0"), BRIEFLY),
    // The time may run out during a repetition, and not between two.
    () =>
      bank.snapshot((view) => (runs++ === 0 ? view.get("a/0") : new Promise(() => {})), BRIEFLY),
    () => exported(),
    () => exported("a/0"),
  ].map((call) => expectCode(call, "RESTORE_IN_PROGRESS"));
  await bank.set("b/0", 1);
  await bank.atomic().increment("b/0", 1).increment("b/1", 1).commit();
  expect(await bank.snapshot((view) => view.count({ prefix: "b/" }))).toBe(2);
  expect([await exported("b/"), await bank.get("a/0")]).toEqual([2, 100]);
  const calls = (await Promise.all(blocked)).slice(0, -2);
  for (const { outcome } of calls) expect(outcome).toBe("not applied");

  const waiting = bank.increment("a/0", 1);
  await node.fleet.admin.abandonRestore();
  expect([await waiting, await exported()]).toEqual([101, 3]);
});

test("blocked alarms neither hide another tenant's alarms and expiries, nor keep the leader busy", async () => {
  const [fired, expired] = [new Set<string>(), new Set<string>()];
  // The default limit of a scan is reached after a few of these values.
  const large = "x".repeat(1 << 20);
  const timers: ValuePerKey<string, string, "alarm" | "ttl", null, null, null> = {
    command(_before, _size, key, kind, context) {
      if (kind === "ttl") context.endsAt = context.now + 1;
      else context.alarms = { due: context.now + 1 };
      return [null, 1, key.startsWith("a/") ? large : "", 1];
    },
    alarm: () => [null, 1, "", 1],
    query: () => [null, 1],
  };
  const node = await openNode();
  const { kv, fleet } = node;
  await kv.openKeyspace("timers", timers, {
    onAlarm: (_before, _size, key) => void fired.add(key),
    onValueExpired: (_value, _size, key) => void expired.add(key),
  });
  const setAll = (prefix: string, kind: "alarm" | "ttl", length: number) =>
    Promise.all(Array.from({ length }, (_, at) => kv.command("timers", prefix + at, kind)));
  const { engine } = coreOf(node);
  const collectDue = engine.collectDue.bind(engine);
  let gate = Promise.withResolvers<void>();
  let scansUntilDone = 0;
  const isDone = () => fired.size >= OTHERS && expired.size === OTHERS;
  const scans = vi.spyOn(engine, "collectDue").mockImplementation(async (...given) => {
    await gate.promise;
    if (!isDone()) scansUntilDone++;
    return collectDue(...given);
  });
  onTestFinished(() => scans.mockRestore());
  await setAll("a/", "alarm", 40);
  await blockTenant(node, "timers");
  gate.resolve();
  // The first scans are enlarged by the bytes that were just written.
  await eventually("three scans", () => scansUntilDone >= 3);
  gate = Promise.withResolvers();
  await Promise.all([setAll("b/", "alarm", OTHERS), setAll("c/", "ttl", OTHERS)]);
  scansUntilDone = 0;
  gate.resolve();
  await eventually("the other tenants", isDone);
  expect(scansUntilDone).toBeLessThan(6);

  scans.mockClear();
  const since = performance.now();
  await sleep(500);
  expect(scans.mock.calls.length).toBeLessThan(2 + (performance.now() - since) / 100);
  expect([...fired].filter((key) => key.startsWith("a/"))).toEqual([]);
  await fleet.admin.abandonRestore();
  await eventually("the blocked alarms", () => fired.size === OTHERS + 40);
});
