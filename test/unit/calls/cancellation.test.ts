/** Load shedding: the client cancels commands that queue for too long. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { RaftKVError } from "../../../ts/base/errors.ts";
import { type CallSettings, DEFAULT_CALL, OWN_CALL } from "../../../ts/calls/call.ts";
import { WITHDRAWN } from "../../../ts/shard/protocol/refusals.ts";
import {
  client,
  groups,
  KEYSPACE,
  OTHER,
  settled,
  unsent,
  withClients,
  withdrawn,
} from "./harness.ts";

withClients();
beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const SHED = [{ code: "OVERLOADED", budget: "command_queue_delay", outcome: "not applied" }];
const advanceTime = (milliseconds: number) => vi.advanceTimersByTimeAsync(milliseconds);
const cancelledRequests = () => withdrawn.flatMap(({ requests }) => requests);

function call(settings: CallSettings = DEFAULT_CALL, route = KEYSPACE): unknown[] {
  const end = settled(client.command(route, client.sent, null, settings));
  client.flush();
  return end;
}

/** Lets requests 1 and 2 time out. The leader answers their cancellations with `applied`. */
async function timeOutTwo(
  applied: readonly number[],
  settings = () => DEFAULT_CALL,
): Promise<void> {
  call(settings());
  await advanceTime(200);
  call(settings());
  await advanceTime(5_100);
  expect(cancelledRequests()).toEqual([1, 2]);
  for (const [at, { heard }] of withdrawn.splice(0).entries()) heard(applied[at] as number);
}

it("the client cancels commands delayed at a busy shard, and the leader decides their outcome", async () => {
  await timeOutTwo([7, 8]);
  const [kept, skipped, run] = [call(), call(), call()];
  const others = [
    call({ ...DEFAULT_CALL, timeout: 9_000 }),
    call(DEFAULT_CALL, OTHER),
    call(OWN_CALL),
  ];
  unsent.add(3);
  await advanceTime(1_200);
  expect([cancelledRequests(), kept]).toEqual([[], []]);
  await advanceTime(1_000);
  expect([cancelledRequests(), kept, skipped, run]).toMatchObject([[4, 5], SHED, [], []]);
  client.settled(4, WITHDRAWN);
  client.settled(5, "done");
  await advanceTime(0);
  expect([skipped, run, others.flat()]).toMatchObject([SHED, ["done"], []]);
});

/** Settings whose signal aborts after 4 s with a reason other than a timeout. */
function cancelled(): CallSettings {
  const caller = new AbortController();
  setTimeout(() => caller.abort(), 4_000);
  return { ...DEFAULT_CALL, signal: caller.signal };
}

it.each([
  ["the shard was stalled", () => timeOutTwo([7, 7])],
  ["earlier calls were merely aborted", () => timeOutTwo([7, 8], cancelled)],
  ["no call has timed out recently", () => timeOutTwo([7, 8]).then(() => advanceTime(40_000))],
])("calls keep their full timeout if %s", async (_, before) => {
  await before();
  const end = call({ ...DEFAULT_CALL, signal: new AbortController().signal });
  await advanceTime(4_900);
  expect([cancelledRequests(), end]).toEqual([[], []]);
});

it("the client sends no cancellations to a closing engine", async () => {
  const end = call(cancelled());
  client.refuseNew(new RaftKVError("CLOSED", "over"));
  const asked = vi.spyOn(groups, "get");
  await advanceTime(4_500);
  expect([end, cancelledRequests(), asked.mock.calls]).toMatchObject([
    [{ code: "ABORTED" }],
    [],
    [],
  ]);
});
