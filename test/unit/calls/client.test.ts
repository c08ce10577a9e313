/** Retries, rerouting and per-key ordering in the client, over a recording engine. */
import { afterEach, beforeEach, describe, expect, it, test, vi } from "vitest";
import { RaftKVError } from "../../../ts/base/errors.ts";
import { DEFAULT_CALL, DEFAULT_CALL_MS } from "../../../ts/calls/call.ts";
import { REFUSED_RETRIES_PER_MS } from "../../../ts/calls/write/in-flight.ts";
import { groupRoute, NO_KEY } from "../../../ts/calls/write/requests.ts";
import { COMMAND_REFUSAL } from "../../../ts/replica/addon/frames.ts";
import { Refusal } from "../../../ts/replica/machine/machine.ts";
import {
  client,
  GROUP,
  groups,
  KEYSPACE,
  ledInPlace,
  OTHER,
  openClient,
  requests,
  type Sent,
  sent,
  settled,
  tick,
  withClients,
} from "./harness.ts";

// Only the tests advance the client's clock.
beforeEach(
  () => void vi.useFakeTimers({ toFake: ["setInterval", "clearInterval", "performance"] }),
);
afterEach(() => void vi.useRealTimers());
withClients();

describe("a request that was sent twice", () => {
  const twice = async () => {
    const first = settled(client.command(groupRoute(GROUP), NO_KEY, "first"));
    await tick();
    client.replicaRemoved(GROUP);
    await tick();
    expect(sent.map(({ request, retry }) => [request, retry])).toEqual([
      [1, false],
      [1, true],
    ]);
    return first;
  };

  it.each([
    ["no leader", () => client.refused(1, COMMAND_REFUSAL.notLeader, false)],
    ["no group", () => client.refused(1, COMMAND_REFUSAL.unknownGroup, true)],
    ["a group that ends", () => client.refused(1, COMMAND_REFUSAL.closed, false)],
    ["no key yet", () => client.settled(1, new Refusal("NOT_YET", "later"))],
    ["moved", () => client.settled(1, new Refusal("MOVED", "there", GROUP + 5))],
    ["late", () => client.settled(1, new Refusal("STALE", "late"))],
  ])("does not block on itself when both attempts are refused: %s", async (_name, again) => {
    const first = await twice();
    client.refused(1, COMMAND_REFUSAL.notLeader, false);
    again();
    const second = settled(client.command(groupRoute(GROUP), NO_KEY, "second"));
    client.leaderAppeared();
    await tick();
    expect(requests().slice(2)).toEqual([1, 2]);
    client.settled(1, "one");
    client.settled(2, "two");
    await tick();
    expect([first, second]).toEqual([["one"], ["two"]]);
    // Completed requests are not resent.
    expect(requests().slice(2)).toEqual([1, 2]);
  });

  it("unblocks later requests when its result arrives during the backoff", async () => {
    const first = await twice();
    client.refused(1, COMMAND_REFUSAL.notLeader, true);
    client.refused(1, COMMAND_REFUSAL.notLeader, true);
    const second = settled(client.command(groupRoute(GROUP), NO_KEY, "second"));
    client.settled(1, "one");
    await tick();
    expect(requests().slice(2)).toEqual([2]);
    client.settled(2, "two");
    await tick();
    expect([first, second]).toEqual([["one"], ["two"]]);
  });
});

describe("a request that no leader accepts", () => {
  /** Advances the clock and refuses every attempt until the call completes. */
  const refuseAll = async (outcome: readonly unknown[]) => {
    for (let refused = 0; outcome.length === 0; await tick()) {
      for (; refused < sent.length; refused++) {
        client.refused((sent[refused] as Sent).request, COMMAND_REFUSAL.notLeader, false);
      }
      vi.advanceTimersByTime(10);
    }
  };

  it("fails with NO_LEADER after the default call timeout", async () => {
    const start = performance.now();
    const calls = ["a", "a", "b"].map((key) => settled(client.command(KEYSPACE, key, 1)));
    await tick();
    await refuseAll(calls[0] as unknown[]);
    const took = performance.now() - start;
    expect(took).toBeGreaterThanOrEqual(DEFAULT_CALL_MS);
    expect(took).toBeLessThan(DEFAULT_CALL_MS + 100);
    const failure = { code: "NO_LEADER", outcome: "not applied" };
    expect(calls).toMatchObject([[failure], [failure], [failure]]);
  });

  it('reports "not applied" however late the refusal arrives', async () => {
    const outcome = settled(client.command(KEYSPACE, "a", 1));
    await tick();
    vi.advanceTimersByTime(2 * DEFAULT_CALL.timeout);
    await refuseAll(outcome);
    expect(outcome).toMatchObject([{ code: "NO_LEADER", outcome: "not applied" }]);
  });

  it.each([1, 2, 3, 4, 5, 6])(
    "is retried promptly if refused by a leader that appeared after %i refusals",
    async (times) => {
      const outcome = settled(client.command(KEYSPACE, "a", 1));
      await tick();
      const refuse = () =>
        client.refused((sent[0] as Sent).request, COMMAND_REFUSAL.notLeader, false);
      for (let refused = 1; refused <= times; refused++) {
        for (refuse(); sent.length === refused; await tick()) vi.advanceTimersByTime(10);
      }
      client.leaderAppeared();
      refuse();
      vi.advanceTimersByTime(100);
      await tick();
      expect([sent.length, outcome]).toEqual([times + 2, []]);
    },
  );

  it("does not resend its key's whole queue until a result arrives", async () => {
    const calls: unknown[][] = [];
    let refused = 0;
    for (let turn = 0; turn < 800; turn++) {
      for (let at = 0; at < 10; at++) calls.push(settled(client.command(KEYSPACE, "a", at)));
      for (await tick(); refused < sent.length; refused++) {
        client.refused((sent[refused] as Sent).request, COMMAND_REFUSAL.notLeader, false);
      }
      vi.advanceTimersByTime(10);
    }
    expect(sent.length).toBeLessThan(5 * calls.length);
    const failure = { code: "NO_LEADER", outcome: "not applied" };
    expect(calls.slice(0, 2_900)).toMatchObject(Array(2_900).fill([failure]));

    while (sent.length === refused) await tick().then(() => vi.advanceTimersByTime(10));
    for (const request of requests().slice(refused)) client.settled(request, "done");
    await tick();
    const last = requests().slice(refused);
    expect(last).toEqual(last.toSorted((a, b) => a - b));
    expect(last.at(-1)).toBe(calls.length);
  });

  it("is retried at a limited rate, and immediately once a leader appears", async () => {
    const many = 20_000;
    const patient = { ...DEFAULT_CALL, retry: 100 };
    const calls = Array.from({ length: many }, (_, at) =>
      client.command(KEYSPACE, at % 200, at, patient).catch(() => undefined),
    );
    await tick();
    let refused = 0;
    const refuse = () => {
      for (; refused < sent.length; refused++) {
        client.refused((sent[refused] as Sent).request, COMMAND_REFUSAL.notLeader, false);
      }
    };
    for (const end = performance.now() + 10_000; performance.now() < end; await tick()) {
      refuse();
      vi.advanceTimersByTime(50);
    }
    refuse();
    const again = refused - many;
    expect(again).toBeGreaterThanOrEqual(5 * many);
    expect(again).toBeLessThanOrEqual(10_000 * REFUSED_RETRIES_PER_MS);
    client.leaderAppeared();
    await tick();
    expect(sent.length - refused).toBe(many);
    client.close(new RaftKVError("CLOSED", "over"));
    await Promise.all(calls);
  });

  it("is retried as soon as its group answers another request", async () => {
    const many = 10_000;
    const patient = { ...DEFAULT_CALL, retry: 100 };
    const ofOther = new Set<number>();
    for (let key = 0; key < many; key++) {
      settled(client.command(groupRoute(key < many / 2 ? GROUP : OTHER), key, 1, patient));
      if (key >= many / 2) ofOther.add(client.sent);
    }
    await vi.advanceTimersByTimeAsync(1_000);
    for (const { request } of sent.splice(0))
      client.refused(request, COMMAND_REFUSAL.notLeader, false);
    const sentToGroup = () => sent.filter(({ request }) => !ofOther.has(request));
    await vi.advanceTimersByTimeAsync(50);
    expect(sentToGroup().length).toBeGreaterThan(0);
    client.settled((sentToGroup()[0] as Sent).request, "ok");
    await vi.advanceTimersByTimeAsync(50);
    expect(sentToGroup().length).toBe(many / 2);
    expect(sent.length - many / 2).toBeLessThan(100 * REFUSED_RETRIES_PER_MS);
  });
});

test("progress extends a burst's timeout only if a substitute leads in place of this node", async () => {
  ledInPlace.push(GROUP);
  const [own, other] = [KEYSPACE, OTHER].map((route) =>
    Array.from({ length: 10 }, (_, key) => settled(client.command(route, key, 1))),
  );
  for (let request = 1; request < 10; request++) {
    await vi.advanceTimersByTimeAsync(1_500);
    for (const one of [request, 10 + request]) client.settled(one, "ok");
  }
  await vi.advanceTimersByTimeAsync(5_200);
  const [ok, late] = [["ok"], [{ code: "TIMEOUT" }]];
  expect(own).toMatchObject([...Array(9).fill(ok), late]);
  expect(other).toMatchObject([...Array(3).fill(ok), ...Array(7).fill(late)]);
});

test("every command that fails is counted once, sent or not", async () => {
  const outcomes = [
    client.command(KEYSPACE, "a", 1),
    client.command(KEYSPACE, "b", () => 1),
    client.command(KEYSPACE, "c", 1, { ...DEFAULT_CALL, signal: AbortSignal.abort() }),
    client.command(KEYSPACE, "d", 1),
  ].map(settled);
  await tick();
  client.refused(1, COMMAND_REFUSAL.storageFailed, false);
  client.close(new RaftKVError("CLOSED", "over"));
  outcomes.push(settled(client.command(KEYSPACE, "e", 1)));
  await tick();
  const codes = ["STORAGE_FAILED", "DATA_CLONE", "ABORTED", "CLOSED", "CLOSED"];
  expect(outcomes).toMatchObject(codes.map((code) => [{ code }]));
  expect(Object.fromEntries(client.metrics.failures)).toEqual({
    ...{ STORAGE_FAILED: 1, DATA_CLONE: 1, ABORTED: 1, CLOSED: 2 },
  });
});

test("an argument getter can abort another request without corrupting either", async () => {
  const caller = new AbortController();
  const first = settled(
    client.command(KEYSPACE, "a", 1, { ...DEFAULT_CALL, signal: caller.signal }),
  );
  const aborting = {
    get part() {
      return caller.abort();
    },
  };
  const second = settled(client.command(KEYSPACE, "b", aborting));
  await tick();
  client.settled(2, "done");
  await tick();
  expect(requests()).toEqual([1, 2]);
  expect([first, second]).toMatchObject([[{ code: "ABORTED" }], ["done"]]);
});

describe("a request to an unknown shard", () => {
  const call = { ...DEFAULT_CALL, timeout: 20, retry: 1, retryInterval: 20, shardLockRetry: 0 };

  it("is retried until its deadline, then fails with NO_LEADER", async () => {
    const outcome = settled(client.command(KEYSPACE, "a", 1, call));
    for (let answered = 0; outcome.length === 0;) {
      vi.advanceTimersByTime(5);
      await tick();
      while (answered < sent.length) {
        answered++;
        client.refused(1, COMMAND_REFUSAL.unknownGroup, false);
      }
    }
    expect(sent.length).toBeGreaterThan(1);
    expect(outcome).toMatchObject([{ code: "NO_LEADER", outcome: "not applied" }]);
  });

  it("is retried as soon as a route is known", async () => {
    client.command(KEYSPACE, "a", 1).catch(() => undefined);
    await tick();
    client.refused(1, COMMAND_REFUSAL.unknownGroup, false);
    client.routesChanged();
    await tick();
    expect(requests()).toEqual([1, 1]);
  });
});

describe("when routes change", () => {
  it("only in-flight commands on moving keys block later commands", async () => {
    const calls = [
      client.command(KEYSPACE, "a", 1),
      client.command(KEYSPACE, "b", 1),
      client.command(OTHER, "a", 1),
    ].map(settled);
    await tick();
    client.routesChanging(KEYSPACE, ({ hash }) => hash === "a".charCodeAt(0));
    client.command(KEYSPACE, "a", 2).catch(() => undefined);
    client.command(KEYSPACE, "b", 2).catch(() => undefined);
    client.command(OTHER, "a", 2).catch(() => undefined);
    await tick();
    expect(requests()).toEqual([1, 2, 3, 5, 6]);
    client.settled(1, "done");
    await tick();
    expect(requests()).toEqual([1, 2, 3, 5, 6, 4]);
    expect(calls).toEqual([["done"], [], []]);
  });

  it("a pending retry does not overtake an in-flight command", async () => {
    client.command(KEYSPACE, "a", 1).catch(() => undefined);
    client.command(KEYSPACE, "a", 2).catch(() => undefined);
    await tick();
    client.refused(2, COMMAND_REFUSAL.notLeader, false);
    client.routesChanging(KEYSPACE, () => true);
    client.routesChanged();
    client.leaderAppeared();
    client.command(KEYSPACE, "a", 3).catch(() => undefined);
    await tick();
    expect(requests()).toEqual([1, 2]);
    client.settled(1, "done");
    await tick();
    expect(requests()).toEqual([1, 2, 2, 3]);
  });

  it("a refused command does not overtake an earlier one", async () => {
    client.command(KEYSPACE, "a", 1).catch(() => undefined);
    client.command(KEYSPACE, "a", 2).catch(() => undefined);
    await tick();
    client.routesChanging(KEYSPACE, () => true);
    client.routesChanged();
    client.settled(2, new Refusal("MOVED", "there", GROUP + 5));
    client.leaderAppeared();
    client.command(KEYSPACE, "a", 3).catch(() => undefined);
    await tick();
    expect(requests()).toEqual([1, 2]);
    client.settled(1, "done");
    await tick();
    expect(requests()).toEqual([1, 2, 2]);
    // Request 3 takes another route, so it waits for request 2.
    client.settled(2, "done");
    await tick();
    expect(requests()).toEqual([1, 2, 2, 3]);
  });

  it("a queued command is retried before a later in-flight one", async () => {
    for (const at of [1, 2, 3]) client.command(KEYSPACE, "a", at).catch(() => undefined);
    await tick();
    client.routesChanging(KEYSPACE, () => true);
    client.routesChanged();
    client.settled(2, new Refusal("MOVED", "there", GROUP + 5));
    client.settled(1, "done");
    await tick();
    expect(requests()).toEqual([1, 2, 3, 2]);
    client.refused(3, COMMAND_REFUSAL.notLeader, true);
    client.leaderAppeared();
    await tick();
    expect(requests()).toEqual([1, 2, 3, 2]);
    client.settled(2, "done");
    await tick();
    expect(requests()).toEqual([1, 2, 3, 2, 3]);
  });

  it("a retry caused by replica removal does not overtake an earlier queued command", async () => {
    client.command(KEYSPACE, "a", 1).catch(() => undefined);
    client.command(KEYSPACE, "a", 2).catch(() => undefined);
    await tick();
    client.refused(1, COMMAND_REFUSAL.notLeader, true);
    client.replicaRemoved(GROUP);
    await tick();
    expect(requests()).toEqual([1, 2]);
    client.leaderAppeared();
    await tick();
    expect(requests()).toEqual([1, 2, 1, 2]);
  });

  it("a command sent on the old routes is retried once its group's replica is removed", async () => {
    client.command(KEYSPACE, "a", 1).catch(() => undefined);
    client.command(OTHER, "a", 1).catch(() => undefined);
    await tick();
    client.routesChanging(KEYSPACE, () => true);
    groups.set(KEYSPACE, GROUP + 9);
    client.routesChanged();
    client.replicaRemoved(GROUP);
    await tick();
    expect(sent.slice(2)).toEqual([{ request: 1, route: KEYSPACE, retry: true }]);
  });
});

describe("a request queued behind another on its key", () => {
  const MOVED_TO = GROUP + 5;

  /** Sends two commands to the old shard. The first gets no result; the second is redirected. */
  const firstLost = async () => {
    void client.command(KEYSPACE, "a", "first").catch(() => undefined);
    await tick();
    void client.command(KEYSPACE, "a", "second").catch(() => undefined);
    await tick();
    client.refused(1, COMMAND_REFUSAL.notLeader, true);
    client.settled(2, new Refusal("MOVED", "there", MOVED_TO));
    sent.length = 0;
  };

  it("does not take another route until the earlier one completes", async () => {
    await firstLost();
    client.leaderAppeared();
    await tick();
    expect(sent.map(({ request, route }) => [request, route])).toEqual([[1, KEYSPACE]]);
    client.settled(1, "done");
    await tick();
    expect(sent.map(({ request, route }) => [request, route])).toEqual([
      [1, KEYSPACE],
      [2, groupRoute(MOVED_TO)],
    ]);
  });

  it("does not follow a redirect until the earlier one is answered", async () => {
    client.command(KEYSPACE, "a", "first").catch(() => undefined);
    await tick();
    client.command(KEYSPACE, "a", "second").catch(() => undefined);
    client.command(KEYSPACE, "b", "alone").catch(() => undefined);
    await tick();
    sent.length = 0;
    // Two leaders answered, and the later one was faster.
    for (const request of [2, 3]) client.settled(request, new Refusal("MOVED", "there", MOVED_TO));
    client.settled(1, new Refusal("STALE", "late"));
    await tick();
    const byRoute = () => sent.map(({ request, route }) => [request, route]);
    expect(byRoute()).toEqual([
      [1, KEYSPACE],
      [3, groupRoute(MOVED_TO)],
    ]);
    client.settled(1, new Refusal("MOVED", "there", MOVED_TO));
    await tick();
    expect(byRoute().slice(2)).toEqual([
      [1, groupRoute(MOVED_TO)],
      [2, groupRoute(MOVED_TO)],
    ]);
  });

  it("does not overtake a retry that is addressed to a specific group", async () => {
    void client.command(KEYSPACE, "a", "first").catch(() => undefined);
    await tick();
    client.settled(1, new Refusal("MOVED", "there", MOVED_TO));
    await tick();
    // By now the key may be in a group that only the new routes know.
    client.routesChanging(KEYSPACE, () => true);
    groups.set(KEYSPACE, MOVED_TO + 1);
    client.refused(1, COMMAND_REFUSAL.notLeader, false);
    sent.length = 0;
    client.leaderAppeared();
    await tick();
    void client.command(KEYSPACE, "a", "second").catch(() => undefined);
    await tick();
    expect(sent.map(({ request, route }) => [request, route])).toEqual([[1, groupRoute(MOVED_TO)]]);
    client.settled(1, "done");
    await tick();
    expect(sent.at(-1)).toEqual({ request: 2, route: KEYSPACE, retry: true });
  });

  it("takes the new routes together with the earlier one", async () => {
    void client.command(KEYSPACE, "a", "first").catch(() => undefined);
    await tick();
    client.settled(1, new Refusal("MOVED", "there", MOVED_TO));
    await tick();
    client.refused(1, COMMAND_REFUSAL.notLeader, true);
    client.routesChanging(KEYSPACE, () => true);
    groups.set(KEYSPACE, MOVED_TO + 1);
    sent.length = 0;
    client.leaderAppeared();
    await tick();
    void client.command(KEYSPACE, "a", "second").catch(() => undefined);
    await tick();
    expect(sent.map(({ request, route }) => [request, route])).toEqual([
      [1, KEYSPACE],
      [2, KEYSPACE],
    ]);
  });
});

describe("a client that replaces another", () => {
  it("delays only commands on keys that its predecessor still has in flight", async () => {
    const first = settled(client.command(KEYSPACE, "a", "first"));
    await tick();
    // The request now awaits a retry, and later ones queue behind it.
    client.refused(1, COMMAND_REFUSAL.notLeader, true);
    const second = settled(client.command(KEYSPACE, "a", "second"));
    const next = openClient();
    next.follow(client);
    sent.length = 0;
    const third = settled(next.command(KEYSPACE, "a", "third"));
    void next.command(KEYSPACE, "b", "another").catch(() => undefined);
    await tick();
    expect(requests()).toEqual([2]);
    client.leaderAppeared();
    await tick();
    client.settled(1, "one");
    await tick();
    expect([requests(), first, second]).toEqual([[2, 1, 2], ["one"], []]);
    client.settled(2, "two");
    await tick();
    expect([requests(), second]).toEqual([[2, 1, 2, 1], ["two"]]);
    next.settled(1, "three");
    next.settled(2, "four");
    await tick();
    expect([third, next.inFlight]).toEqual([["three"], 0]);
    next.close(new RaftKVError("CLOSED", "over"));
  });
});
