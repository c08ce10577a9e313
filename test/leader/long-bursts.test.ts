/** What a burst leaves waiting on its way stays little, however long it takes: results, entries, and word of commits. */
import { setImmediate as turn } from "node:timers/promises";
import { expect, it } from "vitest";
import { DRAIN_BYTES_MAX, LOGGING_BYTES_MAX } from "../../ts/limits.ts";
import { coreOf } from "../node/support/checksums.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { LONG_RESULT, PATIENT, start } from "./slow-shard.ts";

it("another node hears of its first commands before the last have run, and the shard forgets their results", async () => {
  const { seen, leader, follower, group } = await start();
  let told = 0;
  const calls = Array.from({ length: 8_000 }, (_, key) =>
    follower.kv.command("kv", key, "add", PATIENT).then(() => told++),
  );
  await eventually("many to have run", () => seen.slowRuns > 2_000);
  const early = told;
  const kept = () => coreOf(leader).engine.luggage(group, 0, 2 ** 27).bytes;
  await eventually("more to have run", () => seen.slowRuns > 3_000);
  const keptEarly = kept();
  seen.isSlow = false;
  await Promise.all(calls);
  expect(early).toBeGreaterThan(1_000);
  // By now it has those of the last 5,000 too.
  expect(keptEarly).toBeLessThan(kept() / 4);
});

it("commands do not run far ahead of the log", async () => {
  const { seen, leader } = await start();
  await leader.kv.query("kv", 0, null, PATIENT);
  let [told, ahead] = [0, 0];
  const tell = () => {
    ahead = Math.max(ahead, seen.longRuns - told++);
  };
  await Promise.all(
    Array.from({ length: 100 }, (_, at) => leader.kv.command("kv", at, "tell", PATIENT).then(tell)),
  );
  expect(seen.longRuns).toBe(100);
  expect(ahead * LONG_RESULT.length).toBeLessThan(2.5 * LOGGING_BYTES_MAX);
});

it("many commits are heard of before the commands run that have waited for them", async () => {
  const { seen, leader, group } = await start();
  await leader.kv.command("kv", -1, "add", PATIENT);
  const { engine, host } = coreOf(leader);
  const shard = host.replica(group)!.kept!;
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
