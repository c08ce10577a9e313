/** Mass expiry and alarms are throttled to the hook's rate, so commands are still accepted. */
import { expect, it } from "vitest";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { HOOK_BACKLOG_MAX } from "../../../../ts/shard/leader/hooks/retry-queue.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { eventually, sleep } from "../../../integration/node/support/waiting.ts";

const HOUR = 3_600_000;
const PATIENT = { timeout: 20_000 };

type Due = "end" | "alarm" | "nothing";
const texts: ValuePerKey<string, number, [Due, length: number], null, null, null> = {
  command(_text, _size, _key, [due, length], context) {
    if (due === "end") context.endsAt = context.now + HOUR;
    if (due === "alarm") context.alarms = { due: context.now + HOUR };
    return [null, 1, "a".repeat(length), 1];
  },
  query: () => [null, 1],
  alarm: () => [null, 1, undefined, 0],
};

it.for([
  ["many values expire", "end", HOOK_BACKLOG_MAX + 2_000, 1],
  ["many alarms are due", "alarm", HOOK_BACKLOG_MAX + 2_000, 1],
  ["large values expire", "end", 280, 2 ** 20],
] as const)(
  "commands are accepted while %s and the hook is slow",
  async ([, due, keys, length]) => {
    let release = () => {};
    const gate = new Promise<void>((resolve) => {
      release = resolve;
    });
    const delivered = new Set<number>();
    const deliver = (_value: string, _size: number, key: number) =>
      gate.then(() => delivered.add(key));
    const hook = { untilDone: true, onValueExpired: deliver, onAlarm: deliver };
    const start = ({ kv }: TestNode) => kv.openKeyspace("texts", texts, hook, { maxShards: 1 });
    await using cluster = await createTestCluster({ nodes: 1, start });
    const { kv, fleet } = await cluster.leaderOf("texts_0");
    const together = length === 1 ? 4_000 : 4;
    for (let from = 0; from < keys; from += together) {
      const some = Array.from({ length: together }, (_, at) => from + at);
      await Promise.all(some.map((key) => kv.command("texts", key, [due, length], PATIENT)));
    }
    await cluster.advanceTime(2 * HOUR);
    const waiting = async () => (await fleet.admin.status()).hookCallsWaiting.texts ?? 0;
    await eventually("many calls", async () => (await waiting()) > keys / 3);
    for (let before = 0; before !== (await waiting()); await sleep(1_000)) before = await waiting();
    expect(await waiting()).toBeLessThan(0.75 * keys);
    expect(await kv.command("texts", -1, ["nothing", 1], PATIENT)).toBe(null);
    release();
    await eventually("all calls", () => delivered.size === keys);
  },
);
