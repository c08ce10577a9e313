/** The dashboard's history, event log and rates. */
import { describe, expect, test } from "vitest";
import {
  DASHBOARD_EVENTS_MAX,
  DASHBOARD_PASSING_MS,
  DASHBOARD_REPEAT_MS,
  EventLog,
} from "../../../ts/admin/dashboard/event-log.ts";
import {
  DASHBOARD_MARKS_MAX,
  DASHBOARD_SAMPLES_MAX,
  History,
} from "../../../ts/admin/dashboard/history.ts";
import {
  type ClusterCounters,
  type Counters,
  DASHBOARD_RATE_SECONDS,
  JobRates,
  RecentRates,
} from "../../../ts/admin/dashboard/rates.ts";
import { CELL_NUMBERS } from "../../../ts/admin/dashboard/types.ts";
import {
  DASHBOARD_CELLS_MAX,
  DASHBOARD_CELLS_TOTAL_MAX,
  DASHBOARD_KEYSPACES_MAX,
} from "../../../ts/base/limits.ts";

const RATES = new RecentRates().get();

function shardsAt(...starts: number[]) {
  return [{ name: "kv", shards: starts.map((start) => ({ start, load: 1, keys: 2 })) }];
}

describe("history", () => {
  test("infers splits and merges from boundary changes", () => {
    const history = new History();
    expect(history.add(1, RATES, shardsAt(0))).toEqual([]);
    history.add(2, RATES, shardsAt(0, 64));
    history.add(3, RATES, shardsAt(0, 64));
    history.add(4, RATES, shardsAt(0));
    expect(history.marks).toEqual([
      { at: 2, kind: "split", keyspace: "kv", hash: 64 },
      { at: 4, kind: "merge", keyspace: "kv", hash: 64 },
    ]);
  });

  test("infers splits for a new keyspace, but not in the first sample", () => {
    const fresh = new History();
    fresh.add(1, RATES, []);
    fresh.add(2, RATES, shardsAt(0, 64));
    expect(fresh.marks).toMatchObject([{ at: 2, kind: "split", hash: 64 }]);
    const late = new History();
    late.add(1, RATES, shardsAt(0, 64));
    expect(late.marks).toEqual([]);
  });

  test("infers no merges for a removed keyspace, and no splits for one without shards", () => {
    const history = new History();
    history.add(1, RATES, shardsAt(0, 64));
    history.add(2, RATES, []);
    history.add(3, RATES, shardsAt());
    history.add(4, RATES, shardsAt(0));
    expect(history.marks).toEqual([]);
  });

  test("infers no splits when an existing keyspace starts being tracked", () => {
    const history = new History();
    const others = Array.from({ length: DASHBOARD_KEYSPACES_MAX }, (_, at) => ({
      name: `${at}`,
      shards: [],
    }));
    history.add(1, RATES, [...others, ...shardsAt(0, 64)]);
    expect(history.add(2, RATES, [...others.slice(1), ...shardsAt(0, 64)])).toEqual([]);
  });

  test("aggregates many shards into cells and preserves the totals", () => {
    const history = new History();
    const starts = Array.from({ length: 1000 }, (_, at) => at);
    history.add(1, RATES, shardsAt(...starts));
    const cells = history.samples[0]?.cells.kv ?? [];
    expect(cells.length).toBeLessThanOrEqual(CELL_NUMBERS * DASHBOARD_CELLS_MAX);
    const sum = (offset: number) =>
      cells.reduce<number>((a, b, at) => (at % CELL_NUMBERS === offset ? a + (b ?? 0) : a), 0);
    expect([sum(1), sum(2)]).toEqual([1000, 2000]);
  });

  test("bounds the cells of all keyspaces together, at the expense of the largest", () => {
    const history = new History();
    const keyspaces = Array.from({ length: 100 }, (_, at) => ({
      name: `kv${at}`,
      shards: Array.from({ length: at < 60 ? 3 : 64 }, (_, start) => ({ start, load: 1, keys: 1 })),
    }));
    history.add(1, RATES, keyspaces);
    const counts = Object.values(history.samples[0]?.cells ?? {}).map(
      ({ length }) => length / CELL_NUMBERS,
    );
    expect(counts.reduce((a, b) => a + b)).toBeLessThanOrEqual(DASHBOARD_CELLS_TOTAL_MAX);
    expect(new Set(counts)).toEqual(new Set([3, 16]));
  });

  test("records unreported statistics as null, not zero", () => {
    const history = new History();
    const shards = [
      { start: 0, load: 1, keys: null },
      { start: 64, load: null, keys: 2 },
    ];
    history.add(1, RATES, [{ name: "kv", shards }]);
    expect(history.samples[0]?.cells.kv).toEqual([0, 1, null, 64, null, 2]);
    const many = Array.from({ length: 2 * DASHBOARD_CELLS_MAX }, (_, start) => ({
      start,
      load: 1,
      keys: 1,
    }));
    history.add(2, RATES, [
      { name: "kv", shards: [...many.slice(1), { start: 999, load: null, keys: 1 }] },
    ]);
    expect(history.samples[1]?.cells.kv?.slice(-CELL_NUMBERS)).toEqual([
      2 * DASHBOARD_CELLS_MAX - 1,
      null,
      2,
    ]);
  });

  test("bounds samples, marks and keyspaces, and expires marks with their samples", () => {
    const history = new History();
    const many = Array.from({ length: DASHBOARD_KEYSPACES_MAX + 3 }, (_, at) => ({
      ...{ name: `kv${at}`, shards: [] },
    }));
    history.add(0, RATES, many);
    expect(Object.keys(history.samples[0]?.cells ?? {})).toHaveLength(DASHBOARD_KEYSPACES_MAX);
    const busy = Array.from({ length: DASHBOARD_MARKS_MAX * 2 }, (_, at) => at);
    history.add(1, RATES, shardsAt(0));
    history.add(2, RATES, shardsAt(...busy));
    expect(history.marks).toHaveLength(DASHBOARD_MARKS_MAX);
    for (let at = 0; at < DASHBOARD_SAMPLES_MAX; at++)
      history.add(3 + at, RATES, shardsAt(...busy));
    expect([history.samples.length, history.marks.length]).toEqual([DASHBOARD_SAMPLES_MAX, 0]);
  });
});

describe("event log", () => {
  const leader = (at: number, text: string) => ({ at, kind: "leaderChange", text, about: "g" });

  test("drops duplicate reports but keeps recurring events", () => {
    const happenings = new EventLog();
    for (const [at, text] of [
      [1, "a"],
      [2, "a"],
      [3, "b"],
      [4, "a"],
      [5 + DASHBOARD_REPEAT_MS, "a"],
    ] as const) {
      happenings.add(leader(at, text));
    }
    expect(happenings.all.map(({ at }) => at)).toEqual([1, 3, 4, 5 + DASHBOARD_REPEAT_MS]);
  });

  test("lists a group without a leader only if that lasts", () => {
    const happenings = new EventLog();
    const texts = () => happenings.all.map(({ text }) => text);
    happenings.add({ ...leader(0, "none"), isPassing: true });
    expect(texts()).toEqual(["none"]);
    happenings.add(leader(20, "a"));
    expect(texts()).toEqual(["a"]);
    happenings.add({ ...leader(100, "none"), isPassing: true });
    happenings.add(leader(100 + DASHBOARD_PASSING_MS, "b"));
    expect(texts()).toEqual(["a", "none", "b"]);
  });

  test("keeps a recurring event after the clock steps back", () => {
    const happenings = new EventLog();
    for (const at of [3_600_000, 1]) happenings.add(leader(at, "a"));
    expect(happenings.all).toHaveLength(2);
  });

  test("prefers a direct report to an inferred one, in either order", () => {
    const did = { at: 2, kind: "split", text: "kv_0 gave half to kv_64", about: "split kv_64" };
    const concluded = { ...did, at: 1, text: "kv_64 was split off", concluded: true };
    const first = new EventLog();
    first.add(concluded);
    first.add(did);
    expect(first.all).toEqual([{ number: 1, at: 1, kind: "split", text: did.text }]);
    const second = new EventLog();
    second.add(did);
    second.add({ ...concluded, at: 3 });
    expect(second.all).toEqual([{ number: 1, at: 2, kind: "split", text: did.text }]);
  });

  test("keeps a failure's event through the leader changes that it causes", () => {
    const happenings = new EventLog();
    happenings.add({ at: 1, kind: "nodeUnreachable", text: "a is unreachable", about: "a" });
    for (let at = 0; at < 3 * DASHBOARD_EVENTS_MAX; at++) happenings.add(leader(at, `${at}`));
    expect(happenings.all).toHaveLength(DASHBOARD_EVENTS_MAX);
    expect(happenings.all[0]?.kind).toBe("nodeUnreachable");
  });

  test("keeps the latest events", () => {
    const happenings = new EventLog();
    const count = DASHBOARD_EVENTS_MAX + 5;
    for (let at = 1; at <= count; at++) happenings.add(leader(at, `${at}`));
    expect(happenings.all).toHaveLength(DASHBOARD_EVENTS_MAX);
    expect(happenings.all.at(-1)?.number).toBe(count);
  });
});

describe("rates", () => {
  const counters = (at: number, commands: number, commandLatency = {}): Counters => ({
    at,
    counts: { calls: { commands, queries: commands * 2 }, commandLatency },
  });
  /** The nodes are numbered by position. */
  const poll = (members: Counters[], isPartial = false): ClusterCounters => ({
    byNode: new Map(members.entries()),
    inFlight: 3,
    isPartial,
  });

  test("cover only the sliding window", () => {
    const rates = new RecentRates();
    expect(rates.get()).toMatchObject({ commandsPerSecond: 0, command: { median: null } });
    rates.add(poll([counters(0, 1000, { 0.1: 500 })]));
    expect(rates.get()).toMatchObject({ commandsPerSecond: 0, inFlight: 3 });
    const latencies = { 0.1: 500, 1: 98, "+Inf": 2 };
    rates.add(poll([counters(2000, 1100, latencies)]));
    expect(rates.get()).toMatchObject({
      ...{ commandsPerSecond: 50, queriesPerSecond: 100, inFlight: 3 },
      command: { median: 1, p99: 10 },
      query: { median: null, p99: null },
    });
    for (let at = 1; at <= DASHBOARD_RATE_SECONDS; at++) {
      rates.add(poll([counters(2000 + at * 1000, 1100, latencies)]));
    }
    expect(rates.get()).toMatchObject({ commandsPerSecond: 0, command: { p99: null } });
  });

  test("add up the members, without a spike when one appears, repeats itself or restarts", () => {
    const rates = new RecentRates();
    const rateAt = (second: number, peer?: Counters) => {
      const own = counters(1000 * second, 10 * second);
      rates.add(peer === undefined ? poll([own], true) : poll([own, peer]));
      const { commandsPerSecond, isPartial } = rates.get();
      return isPartial ? null : commandsPerSecond;
    };
    expect([rateAt(0), rateAt(1), rateAt(2, counters(70_000, 9_000))]).toEqual([null, null, null]);
    expect(rateAt(3, counters(71_000, 9_005))).toBe(15);
    expect(rateAt(4, counters(71_000, 9_005))).toBe(15);
    expect([rateAt(5, counters(500, 0)), rateAt(6, counters(1500, 7))]).toEqual([10, 17]);
  });

  test("of jobs follow from a queue's totals", () => {
    const rates = new JobRates();
    const rateAt = (readAt: number, completed: number) => {
      const totals = { completed, failed: completed / 10, failedAttempts: completed / 2 };
      const reading = { keyspace: "mail", status: null, error: null, ageMs: 0, readAt, totals };
      return rates.summarize([reading])[0]?.perSecond;
    };
    expect(rateAt(1000, 500)).toBeUndefined();
    expect(rateAt(3000, 540)).toEqual({ completed: 20, failed: 2, failedAttempts: 10 });
    // With many queues, reads are further apart than the window.
    expect(rateAt(13_000, 640)?.completed).toBe(10);
    expect(rateAt(23_000, 0)?.completed).toBe(0);
  });
});
