/** An overloaded shard sheds only the excess calls. */
import { setImmediate as turn } from "node:timers/promises";
import { expect, it, onTestFinished, vi } from "vitest";
import { SLICE_MS } from "../../../../ts/base/flow/scheduler.ts";
import type { CallOptions, RaftKVError } from "../../../../ts/index.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";
import { HASTY, PATIENT, start } from "./slow-shard.ts";

const SHED = "OVERLOADED, not applied";
const LIMITS: Readonly<Record<string, () => CallOptions>> = {
  timeout: () => HASTY,
  signal: () => ({ signal: AbortSignal.timeout(HASTY.timeout) }),
};

function outcomeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => "ok",
    ({ code, outcome }: RaftKVError) => `${code}, ${outcome}`,
  );
}

/** Overloads the shard until 1,000 calls made after the first failure have succeeded. */
async function flood(call: (at: number) => Promise<unknown>): Promise<string[]> {
  const outcomes: Promise<string>[] = [];
  let [firstLate, served] = [Number.POSITIVE_INFINITY, 0];
  for (; served < 1_000 && outcomes.length < 60_000; await turn()) {
    for (let at = outcomes.length, end = at + 4 * SLICE_MS; at < end; at++) {
      outcomes.push(outcomeOf(call(at)));
      void outcomes[at]?.then((end) => {
        if (end !== "ok") firstLate = Math.min(firstLate, outcomes.length);
        else if (at >= firstLate) served++;
      });
    }
  }
  expect(served).toBeGreaterThanOrEqual(1_000);
  return Promise.all(outcomes);
}

it.each([
  { from: "follower", keys: 1, limit: "timeout" },
  { from: "follower", keys: 10_000, limit: "signal" },
  { from: "leader", keys: 1, limit: "signal" },
  { from: "leader", keys: 10_000, limit: "signal" },
] as const)("abandoned commands do not run: %j", async ({ from, keys, limit }) => {
  const { seen, [from]: node } = await start();
  const options = LIMITS[limit]?.();
  await Promise.allSettled(
    Array.from({ length: 10_000 }, (_, at) => node.kv.command("kv", at % keys, "add", options)),
  );
  await node.kv.command("kv", keys - 1, "add", PATIENT);
  expect(seen.slowRuns).toBeLessThan(5_000);
});

it("abandoned commands still queued in the local engine are not forwarded", async () => {
  const { follower, leader } = await start();
  const { engine } = coreOf(follower);
  using ran = vi.spyOn(coreOf(leader).engine, "completeRun");
  // 80 entries' worth.
  const keyOf = (at: number) => String(at).padEnd(1_000);
  await Promise.allSettled(
    Array.from({ length: 20_000 }, (_, at) => follower.kv.command("kv", keyOf(at), "add", HASTY)),
  );
  await eventually("no pending bytes", () => engine.statistics().pendingBytes === 0);
  expect(ran.mock.calls.length).toBeLessThan(40);
});

it.each(["timeout", "signal"])("a flood of commands with a %s is served in part", async (limit) => {
  const { seen, follower } = await start();
  const isPatient = (key: number) => key % 100 === 0;
  const add = (key: number, options = isPatient(key) ? PATIENT : LIMITS[limit]?.()) =>
    follower.kv.command("kv", key, "add", key % 10 === 1 ? { id: "once", ...options } : options);
  const outcomes = await flood(add);
  seen.isSlow = false;
  const counts = await Promise.all(outcomes.map((_, key) => add(key, PATIENT)));
  const countsAfter = (end: string) =>
    new Set(counts.filter((_, key) => outcomes[key] === end && key % 10 !== 1));
  expect(countsAfter("ok")).toEqual(new Set([2]));
  expect(countsAfter(SHED)).toEqual(new Set([1]));
  expect(new Set(counts.filter((_, key) => key % 10 === 1))).toEqual(new Set([1]));
  expect(new Set(outcomes.filter((_, key) => isPatient(key)))).toEqual(new Set(["ok"]));
});

it("a shard overloaded with queries can be scanned, inspected and split", async () => {
  const { leader, follower, other } = await start();
  await Promise.all(
    Array.from({ length: 1_000 }, (_, key) => leader.kv.command("kv", key, "hurry")),
  );
  const outcomes = new Set<string>();
  const timer = setInterval(() => {
    for (let key = 0; key < 80; key++)
      void outcomeOf((key % 2 === 0 ? follower : other).kv.query("kv", key, 1)).then((end) =>
        outcomes.add(end),
      );
  }, 10);
  onTestFinished(() => clearInterval(timer));
  await eventually("queries to be shed", () => outcomes.has(SHED), 30_000);
  const keys = [];
  for await (const key of follower.kv.keys("kv")) keys.push(key);
  expect(keys).toHaveLength(1_000);
  expect(await follower.fleet.admin.get("kv", 999)).toMatchObject({ value: 1 });
  await follower.kv.setKeyspacePolicy("kv", { maxShards: 2 });
  await follower.fleet.admin.split("kv_0");
  expect(await follower.fleet.admin.shards("kv")).toHaveLength(2);
});

it("a bulk command completes despite a growing queue", async () => {
  const { follower, seen } = await start();
  const keys = Array.from({ length: 1_100 }, (_, at) => at + 1);
  await Promise.all(keys.map((key) => follower.kv.command("kv", key, "hurry")));
  const { client } = coreOf(follower);
  const send = client.command.bind(client);
  const queueLengths = [700, 1_500, 2_300];
  using _steps = vi.spyOn(client, "command").mockImplementation((...step) => {
    const ahead = step[3]?.place === undefined ? 0 : (queueLengths.shift() ?? 0);
    if (ahead === 0) return send(...step);
    // The queue takes `ahead` milliseconds, even on a busy machine.
    seen.isSlow = true;
    setTimeout(() => Object.assign(seen, { isSlow: false }), ahead);
    for (let left = ahead; left > 0; left--) void follower.kv.command("kv", 0, "add", PATIENT);
    return send(...step);
  });
  await follower.kv.commandOnAllKeysInShard("kv_0", "add", { timeout: 2_000, retry: 0 });
  expect(queueLengths).toEqual([]);
  expect(new Set(await Promise.all(keys.map((key) => follower.kv.query("kv", key, null))))).toEqual(
    new Set([2]),
  );
});
