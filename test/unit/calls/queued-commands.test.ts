/** Queued commands use bounded resources and do not slow other commands. */
import { expect, it, vi } from "vitest";
import { RaftKVError } from "../../../ts/base/errors.ts";
import { DEFAULT_CALL } from "../../../ts/calls/call.ts";
import { AbandonedRequests } from "../../../ts/calls/write/cancellation.ts";
import { CommandBuffer, type Outbox, type Requests } from "../../../ts/calls/write/requests.ts";
import { REQUEST_WINDOW_MAX, WAITING_BYTES_MAX } from "../../../ts/calls/write/retries.ts";
import type { NativeEngine } from "../../../ts/replica/addon/engine.ts";
import { COMMAND_REFUSAL } from "../../../ts/replica/addon/frames.ts";
import { Refusal } from "../../../ts/replica/machine/machine.ts";
import {
  client,
  groups,
  KEYSPACE,
  OTHER,
  requests,
  sent,
  settled,
  tick,
  withClients,
} from "./harness.ts";

withClients();

it("a queued command does not cause commands on other keys to be copied", () => {
  settled(client.command(KEYSPACE, "waits", 1));
  client.refused(1, COMMAND_REFUSAL.notLeader, false);
  using copied = vi.spyOn(CommandBuffer.prototype, "record");
  settled(client.command(KEYSPACE, "other", 2));
  settled(client.command(KEYSPACE, "waits", 3));
  settled(client.command(OTHER, "waits", 4));
  client.flush();
  expect(requests()).toEqual([1, 2, 4]);
  expect(copied.mock.calls).toEqual([[3]]);
});

it("abandoned commands are cancelled once for all retries on their key", async () => {
  const numbers = Array.from({ length: 101 }, (_, at) => at + 1);
  const ending = new AbortController();
  const abortable = { ...DEFAULT_CALL, signal: ending.signal };
  for (const number of numbers) {
    settled(client.command(KEYSPACE, "key", number, number % 2 === 0 ? abortable : DEFAULT_CALL));
  }
  for (const number of numbers) client.settled(number, new Refusal("NOT_YET", "later"));
  ending.abort();
  sent.length = 0;
  using withdrawn = vi.spyOn(AbandonedRequests.prototype, "before");
  client.routesChanged();
  await tick();
  expect(requests()).toEqual(numbers);
  expect(withdrawn.mock.results.flatMap(({ value }) => value)).toHaveLength(50);
});

it("long-waiting commands time out once they pin too many later results", async () => {
  const patient = { ...DEFAULT_CALL, timeout: 3_600_000 };
  const call = (key: string) => settled(client.command(KEYSPACE, key, null, patient));
  const [unanswered, refused, later] = ["a", "b", "c"].map(call);
  const numbers = (client as unknown as { requests: Requests<object> }).requests;
  await vi.waitUntil(() => numbers.fast === 0, 30_000);
  client.refused(2, COMMAND_REFUSAL.notLeader, false);
  while (numbers.next < 3 + REQUEST_WINDOW_MAX) {
    numbers.add(String);
    numbers.take(numbers.next - 1);
  }
  await vi.waitUntil(() => numbers.acknowledged() === 3, 30_000);
  await tick();
  const error = { code: "TIMEOUT", message: expect.stringContaining("5000000 later commands") };
  expect(unanswered).toMatchObject([{ ...error, outcome: "unknown" }]);
  expect(refused).toMatchObject([{ ...error, outcome: "not applied" }]);
  expect(later).toEqual([]);
});

it("arguments of completed commands are released while an earlier command is pending", async () => {
  const { outbox, engine } = client as unknown as { outbox: Outbox; engine: NativeEngine };
  const call = () => settled(client.command(KEYSPACE, "key", new Uint8Array(100_000)));
  const kept = () => outbox.sent.map(({ first }) => first);
  for (const _ of [1, 2, 3]) call();
  vi.spyOn(engine, "submit").mockImplementation(() => {
    throw new RaftKVError("OVERLOADED", "too many bytes");
  });
  call();
  expect(kept()).toEqual([1, 2, 3]);
  client.settled(2, null);
  await expect.poll(kept, { timeout: 30_000 }).toEqual([1, 3]);
});

it("only small commands are accepted while many bytes wait for a leader", async () => {
  const ending = new AbortController();
  const options = { ...DEFAULT_CALL, timeout: 60_000, signal: ending.signal };
  const long = new Uint8Array(WAITING_BYTES_MAX / 32);
  settled(client.command(KEYSPACE, "waits", 1, options));
  client.refused(1, COMMAND_REFUSAL.notLeader, false);
  const ends = Array.from({ length: 33 }, () =>
    settled(client.command(KEYSPACE, "waits", long, options)),
  );
  settled(client.command(KEYSPACE, "short", 1, options));
  expect(client.inFlight).toBe(34);
  ending.abort();
  await vi.waitUntil(() => ends[32]?.length, 30_000);
  expect(ends[32]).toMatchObject([
    { code: "OVERLOADED", budget: "command_bytes", outcome: "not applied" },
  ]);
  await vi.waitUntil(
    () => settled(client.command(KEYSPACE, "waits", long)) && client.inFlight,
    30_000,
  );
});

it("all commands on a key fail together when their keyspace is removed", async () => {
  const calls = Array.from({ length: 1_000 }, () => settled(client.command(KEYSPACE, "a", null)));
  let rounds = 0;
  const refuse = async () => {
    for (const { request } of sent.splice(0))
      client.refused(request, COMMAND_REFUSAL.unknownGroup, false);
    client.routesChanged();
    await tick();
  };
  client.flush();
  await refuse();
  groups.delete(KEYSPACE);
  for (; client.inFlight > 0; rounds++) await refuse();
  expect(rounds).toBe(2);
  expect(calls).toMatchObject(calls.map(() => [{ code: "NO_SUCH_KEYSPACE" }]));
});
