/** Pending results, entries and commit notifications stay bounded during a long burst. */
import { setImmediate as turn } from "node:timers/promises";
import { expect, it, vi } from "vitest";
import { DRAIN_BYTES_MAX } from "../../../../ts/base/limits.ts";
import { RESULTS_CALL } from "../../../../ts/replica/host/forwarded-results.ts";
import { UNCOMMITTED_BYTES_MAX } from "../../../../ts/shard/leader/write/proposals.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { eventually, sleep } from "../../../integration/node/support/waiting.ts";
import { LONG_RESULT, PATIENT, start } from "./slow-shard.ts";

it("early results of a forwarded burst are returned and released before it ends", async () => {
  const { seen, leader, follower, group } = await start();
  const kept = () => coreOf(leader).engine.handoffSize(group, 0, 2 ** 27).bytes;
  await follower.kv.command("kv", 8_000, "add", PATIENT);
  const bytesOfOne = kept();
  let completed = 0;
  const calls = Array.from({ length: 8_000 }, (_, key) =>
    follower.kv.command("kv", key, "add", PATIENT).then(() => completed++),
  );
  await eventually("many to have run", () => seen.slowRuns > 3_000);
  const [early, keptEarly] = [completed, kept()];
  seen.isSlow = false;
  await Promise.all(calls);
  expect(early).toBeGreaterThan(2_100);
  expect(keptEarly / bytesOfOne).toBeLessThan(1_500);
});

it("commands that outlast the RPC timeout are not resent, with or without a local replica", async () => {
  const { nodes, seen, leader, group } = await start(4);
  const others = nodes.filter((node) => node !== leader);
  await eventually("one without a replica", () =>
    others.some((node) => coreOf(node).host.replica(group) === undefined),
  );
  const calls = Array.from({ length: 18_000 }, (_, at) =>
    others[at % 3]!.kv.command("kv", at, "add", PATIENT),
  );
  await Promise.all(calls);
  // These commands queue behind any resent ones.
  for (const { kv } of others) await kv.command("kv", 0, "add", PATIENT);
  expect(seen.slowRuns).toBe(18_003);
});

it("lost early results do not block their callers", async () => {
  const { follower, leader } = await start();
  const { calls } = coreOf(leader);
  const call = calls.call.bind(calls);
  using sent = vi
    .spyOn(calls, "call")
    .mockImplementation((node, message, time) =>
      message.type === RESULTS_CALL ? new Promise(() => {}) : call(node, message, time),
    );
  const all = Array.from({ length: 1_000 }, (_, key) =>
    follower.kv.command("kv", key, "add", PATIENT),
  );
  expect(new Set(await Promise.all(all))).toEqual(new Set([1]));
  expect(sent.mock.calls.map(([, { type }]) => type)).toContain(RESULTS_CALL);
});

it("commands do not run far ahead of the log", async () => {
  const { seen, leader } = await start();
  await leader.kv.query("kv", 0, null, PATIENT);
  let [completed, ahead] = [0, 0];
  const onResult = () => {
    ahead = Math.max(ahead, seen.longRuns - completed++);
  };
  await Promise.all(
    Array.from({ length: 100 }, (_, at) =>
      leader.kv.command("kv", at, "tell", PATIENT).then(onResult),
    ),
  );
  expect(seen.longRuns).toBe(100);
  expect(ahead * LONG_RESULT.length).toBeLessThan(2.5 * UNCOMMITTED_BYTES_MAX);
});

it("pending commits are processed before the commands that waited for them run", async () => {
  const { seen, leader, group } = await start();
  await leader.kv.command("kv", -1, "add", PATIENT);
  const { engine, host } = coreOf(leader);
  const shard = host.replica(group)!.native!;
  const add = (key: number) => leader.kv.command("kv", key, "add", PATIENT);
  const firsts: Promise<unknown>[] = [];
  const keys = 30;
  engine.hold();
  for (; firsts.length < keys; await sleep(1)) firsts.push(add(firsts.length));
  await eventually("all to be committed", () => shard.changes > keys);
  const later = Array.from({ length: 15 * keys }, (_, at) => add(at % keys));
  await turn();
  seen.slowRuns = 0;
  host.receive(engine.drain(DRAIN_BYTES_MAX)!, true);
  await Promise.all(firsts);
  const early = seen.slowRuns;
  await Promise.all(later);
  expect(early).toBeLessThan(later.length / 2);
});
