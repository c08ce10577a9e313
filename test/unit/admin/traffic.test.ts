/** Reports of calls from clients to members, over links that lose requests and replies. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type { NodeReport } from "../../../ts/admin/reports/reports.ts";
import { mergeClients, sumCalls } from "../../../ts/admin/status/traffic.ts";
import { callsView } from "../../../ts/admin/traffic/counts.ts";
import {
  CLIENTS_REMEMBERED_MAX,
  CLIENTS_SHOWN_MAX,
  ClientRegistry,
  REPORT_INTERVAL_MS,
} from "../../../ts/admin/traffic/registry.ts";
import { CallReporter, REPORT_RETRY_MS } from "../../../ts/admin/traffic/reporter.ts";
import { RaftKVError } from "../../../ts/base/errors.ts";
import type { RpcHandler, RpcMessage } from "../../../ts/calls/rpc/node-rpc.ts";

const CLIENT = 2 ** 53 - 2 ** 20;

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

class Member {
  link: "up" | "down" | "loses requests" | "loses replies" = "up";
  received = 0;
  gone: (client: number) => void = () => undefined;
  private handler: RpcHandler = () => undefined;
  readonly registry = new ClientRegistry({
    handle: (_type, handler) => {
      this.handler = handler;
    },
    onClientGone: (listener) => {
      this.gone = listener;
    },
  });

  async call(message: RpcMessage): Promise<unknown> {
    if (this.link === "down") throw new RaftKVError("NO_LEADER", "not delivered");
    if (this.link === "loses requests") throw new RaftKVError("TIMEOUT", "no reply");
    this.received++;
    const reply = this.handler(message, { node: CLIENT, incarnation: 1, isMember: false });
    if (this.link === "loses replies") throw new RaftKVError("TIMEOUT", "no reply");
    return reply;
  }
}

function clientOf(members: Member[]) {
  let commands = 0;
  const reporter = new CallReporter({
    calls: { call: (member, message) => members[member]!.call(message) },
    members: () => [...members.keys()],
    isReachable: () => true,
    counts: () => ({ calls: { commands } }),
    inFlight: () => 0,
  });
  return {
    reporter,
    /** Makes one command a second. */
    async work(seconds: number) {
      for (let at = 0; at < seconds; at++) {
        commands++;
        await vi.advanceTimersByTimeAsync(REPORT_INTERVAL_MS);
      }
    },
    counted: () => members.reduce((sum, it) => sum + callsView(it.registry.counts).commands, 0),
  };
}

test.each(["down", "loses requests", "loses replies"] as const)(
  "each call counts once after an outage in which every link is: %s",
  async (link) => {
    const members = [new Member(), new Member(), new Member()];
    const { work, counted } = clientOf(members);
    await work(2);
    for (const member of members) member.link = link;
    await work(20);
    for (const member of members) {
      member.gone(CLIENT);
      member.link = "up";
    }
    await vi.advanceTimersByTimeAsync(REPORT_RETRY_MS + 2 * REPORT_INTERVAL_MS);
    expect(counted()).toBe(22);
  },
);

test("a member that stays silent holds back only one report", async () => {
  const members = [new Member(), new Member()];
  const { work, counted } = clientOf(members);
  await work(1);
  members.find(({ received }) => received > 0)!.link = "loses requests";
  await work(9);
  expect(counted()).toBe(9);
});

test("an idle client sends nothing, also when it closes", async () => {
  const member = new Member();
  const { work, reporter } = clientOf([member]);
  await work(1);
  await vi.advanceTimersByTimeAsync(60_000);
  await reporter.close();
  expect([member.received, vi.getTimerCount()]).toEqual([1, 0]);
});

test("a member with many clients asks for fewer reports", async () => {
  const member = new Member();
  for (let at = 1; at < 1_000; at++) member.registry.heard(CLIENT + at, {});
  const { work, counted } = clientOf([member]);
  await work(11);
  expect([member.received, counted()]).toEqual([3, 11]);
});

test("a report cannot add series or spoil the counters", async () => {
  const member = new Member();
  const counts = {
    calls: { commands: Number.NaN, queries: -1, transactions: 2, other: 1 },
    commandFailures: { TIMEOUT: "3", OF_A_LATER_RELEASE: 1 },
    queryFailures: [1],
    other: { a: 1 },
  };
  await expect(member.call({ type: "", counts })).rejects.toMatchObject({
    code: "INVALID_ARGUMENT",
  });
  await member.call({ type: "", sequence: 1, counts, process: { host: "h".repeat(300), pid: {} } });
  await member.call({ type: "", sequence: 2, counts: null, process: { host: 1 } });
  expect(member.registry.counts).toEqual({
    calls: { transactions: 2 },
    commandFailures: { INTERNAL: 1 },
  });
  expect(member.registry.report().shown).toMatchObject([{ host: "", pid: 0 }]);
});

test("the list of clients is bounded, has the busiest, and drops silent ones", () => {
  const { registry } = new Member();
  for (let at = 0; at <= CLIENTS_REMEMBERED_MAX; at++)
    registry.heard(CLIENT + at, { callsPerSecond: at });
  const { ids, shown } = registry.report();
  expect([ids.length, shown.length]).toEqual([CLIENTS_REMEMBERED_MAX, CLIENTS_SHOWN_MAX]);
  expect(shown[0]?.callsPerSecond).toBe(CLIENTS_REMEMBERED_MAX);
  vi.advanceTimersByTime(60_000);
  expect(registry.report()).toEqual({ ids: [], shown: [] });
});

test("a client that several members know is listed once, with its latest counts", () => {
  const reports = [1, 3, 2].map((uptimeSeconds, node) => {
    const { registry } = new Member();
    registry.heard(CLIENT, { uptimeSeconds, commands: 10 * uptimeSeconds });
    return [node, { traffic: { clients: registry.report() } } as NodeReport] as const;
  });
  expect(mergeClients(new Map(reports))).toMatchObject({ total: 1, shown: [{ commands: 30 }] });
});

test("the total covers the listed clients after their member has restarted", () => {
  const { registry } = new Member();
  registry.heard(CLIENT, { commands: 3_000, queries: 2, failures: 7 });
  registry.heard(CLIENT + 1, { commands: 2_000 });
  const counts = { calls: { commands: 1, queries: 50 } };
  const report = {
    traffic: { at: 0, counts, clients: registry.report() },
  } as unknown as NodeReport;
  const calls = sumCalls(new Map([[1, report]]));
  expect(calls).toMatchObject({ commands: 5_000, queries: 50, failures: 7 });
});
