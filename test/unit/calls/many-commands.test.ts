/** The timeouts and pacing of the many commands of one call, over a recording engine. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { type CallSettings, DEFAULT_CALL, DEFAULT_CALL_MS } from "../../../ts/calls/call.ts";
import { PACED_COMMANDS_MAX } from "../../../ts/calls/write/many-commands.ts";
import { Refusal } from "../../../ts/replica/machine/machine.ts";
import { uniqueUnchecked } from "../../../ts/shard/protocol/unique-terms.ts";
import { client, KEYSPACE, OTHER, requests, settled, tick, withClients } from "./harness.ts";

beforeEach(
  () => void vi.useFakeTimers({ toFake: ["setInterval", "clearInterval", "performance"] }),
);
afterEach(() => void vi.useRealTimers());
withClients();

const timedOut = (outcome: string) => [{ code: "TIMEOUT", outcome }];

function sendMany(count: number, isPaced: boolean, options: Partial<CallSettings> = {}) {
  const call = { ...DEFAULT_CALL, ...options, burst: { mayInsertTerms: true, isPaced } };
  return Array.from({ length: count }, (_, key) => settled(client.command(KEYSPACE, key, 1, call)));
}

async function advance(milliseconds: number): Promise<void> {
  await tick();
  await vi.advanceTimersByTimeAsync(milliseconds);
  await tick();
}

test("each answer restarts the timeout of the others, and of later commands on the keyspace", async () => {
  const earlier = settled(client.command(KEYSPACE, "earlier", 1));
  const many = sendMany(8, false);
  const later = settled(client.command(KEYSPACE, "later", 1));
  const elsewhere = settled(client.command(OTHER, "later", 1));
  for (let request = 2; request <= 10; request++) {
    await advance(DEFAULT_CALL_MS - 500);
    client.settled(request, request === 4 ? new Refusal("COMMAND_FAILED", "refused") : "ok");
  }
  await tick();
  expect(many.flat().filter((it) => it !== "ok")).toMatchObject([{ code: "COMMAND_FAILED" }]);
  expect([many.flat().length, later]).toEqual([8, ["ok"]]);
  expect([earlier, elsewhere]).toMatchObject([timedOut("unknown"), timedOut("unknown")]);
});

test("an explicit timeout limits the time without an answer", async () => {
  const many = sendMany(3, false, { timeout: 200, retry: 0 });
  await advance(150);
  client.settled(1, "ok");
  await advance(150);
  expect(many).toEqual([["ok"], [], []]);
  await advance(100);
  expect(many).toMatchObject([["ok"], timedOut("unknown"), timedOut("unknown")]);
});

test("a paced call sends one command for each that ends, and later calls do not overtake it", async () => {
  const count = PACED_COMMANDS_MAX + 2;
  const many = sendMany(count, true);
  const sameKey = settled(client.command(KEYSPACE, count - 1, 2));
  settled(client.command(KEYSPACE, "unrelated", 2));
  await advance(4_000);
  expect(requests().slice(PACED_COMMANDS_MAX)).toEqual([count + 2]);
  client.leaderAppeared();
  client.routesChanged();
  client.settled(1, "ok");
  await advance(4_000);
  expect(requests().slice(PACED_COMMANDS_MAX + 1)).toEqual([count - 1]);
  for (let request = 2; request < count; request++) client.settled(request, "ok");
  await advance(4_000);
  expect(requests().slice(PACED_COMMANDS_MAX + 2)).toEqual([count, count + 1]);
  for (const request of [count, count + 1]) client.settled(request, "ok");
  await tick();
  expect([...many.flat(), ...sameKey]).toEqual(Array(count + 1).fill("ok"));
});

test("an outage ends a paced call after one timeout, and its unsent commands are not applied", async () => {
  const many = sendMany(3 * PACED_COMMANDS_MAX, true);
  await advance(4_000);
  for (const request of requests()) client.settled(request, uniqueUnchecked(undefined));
  await advance(DEFAULT_CALL_MS - 4_000 + 100);
  const wave = (outcome: unknown) => Array(PACED_COMMANDS_MAX).fill(outcome);
  expect(many).toMatchObject([
    ...wave([{ code: "SHARD_BUSY" }]),
    ...wave(timedOut("unknown")),
    ...wave(timedOut("not applied")),
  ]);
});

test("a signal ends a paced call at once, and nothing more is sent", async () => {
  const caller = new AbortController();
  const many = sendMany(PACED_COMMANDS_MAX + 1, true, { signal: caller.signal });
  await tick();
  caller.abort();
  await tick();
  expect(many.slice(-2)).toMatchObject([
    [{ code: "ABORTED", outcome: "unknown" }],
    [{ code: "ABORTED", outcome: "not applied" }],
  ]);
  expect([requests().length, client.inFlight]).toEqual([PACED_COMMANDS_MAX, 0]);
});
