/** The page's pure functions, without a browser. */
import { fc, test as property } from "@fast-check/vitest";
import { describe, expect, test } from "vitest";
import { cellsOf, forwardFill, keysOf, maxValue } from "../../../ts/admin/dashboard/page/cells.ts";
import {
  bytes,
  compact,
  duration,
  membersOf,
  moment,
  per,
  percent,
  pluralize,
  policyText,
  share,
  withHosts,
} from "../../../ts/admin/dashboard/page/format.ts";
import { healthOf, problemsOf, warningsOf } from "../../../ts/admin/dashboard/page/health.ts";
import { JOB_ROWS_MAX, JobRows, SETTLE_MS } from "../../../ts/admin/dashboard/page/job-rows.ts";
import { Model } from "../../../ts/admin/dashboard/page/model.ts";
import { segmentsOf } from "../../../ts/admin/dashboard/page/segments.ts";
import { slicesOf } from "../../../ts/admin/dashboard/page/slices.ts";
import { spanOf } from "../../../ts/admin/dashboard/page/span.ts";
import { SseParser } from "../../../ts/admin/dashboard/page/sse-parser.ts";
import { RecentRates } from "../../../ts/admin/dashboard/rates.ts";
import {
  HASHES,
  type ListedJob,
  type Sample,
  type View,
} from "../../../ts/admin/dashboard/types.ts";
import { SplitMergePolicy, type SplitMergePolicyInput } from "../../../ts/base/policy.ts";

const rates = new RecentRates().get();

function sample(at: number, ...numbers: (number | null)[]): Sample {
  return { at, rates, cells: { kv: numbers } };
}

function viewAt(at: number): View {
  return {
    ...{ at, node: "node-a", cluster: "c", version: "0", ready: true, reasons: [] },
    ...{ transfers: [], snapshots: [], busyShards: [], indexes: [] },
    ...{
      nodes: [],
      groupCount: 0,
      groups: [],
      keyspaceCount: 0,
      keyspaces: [],
      loadInterval: 1000,
    },
    ...{ healthy: true, problems: [], warnings: [], queues: [], clients: { total: 0, shown: [] } },
    storage: { memory: 0, disk: 0, hits: null },
    ...{ sample: sample(at, 0, 1, 1), marks: [], happenings: [] },
  };
}

property.prop([fc.array(fc.nat({ max: 60 }))])("messages are whole in whatever pieces", (cuts) => {
  const text = 'event: past\ndata: {"a":1}\n\nevent: view\ndata: [1,2]\n\nevent: view\ndata: nul';
  const edges = [0, ...cuts, text.length].sort((a, b) => a - b);
  const messages = new SseParser();
  const found = edges.slice(1).flatMap((end, at) => messages.add(text.slice(edges[at], end)));
  expect(found).toEqual([
    { event: "past", data: '{"a":1}' },
    { event: "view", data: "[1,2]" },
  ]);
});

test("formats numbers compactly", () => {
  expect([0, 0.25, 9.96, 12, 999, 1234, 9999, 12_345, 1_234_567, 5e9].map(compact)).toEqual([
    ...["0", "0.3", "10", "12", "999", "1,234", "9,999", "12.3k", "1.2M", "5.0G"],
  ]);
  expect([1e-6, 0.00025, 0.0005, 0.0025, 0.05, 2.5].map(duration)).toEqual([
    ...["1 µs", "250 µs", "500 µs", "2.5 ms", "50 ms", "2.5 s"],
  ]);
  expect([share(0, HASHES), share(0, HASHES / 4), percent(0), percent(1 / 300)]).toEqual([
    ...["100 %", "25 %", "0 %", "0.33 %"],
  ]);
  expect([pluralize(1, "shard"), pluralize(2, "shard"), per(1000), per(250)]).toEqual([
    ...["1 shard", "2 shards", "per second", "per 250 ms"],
  ]);
});

test("says when shards split", () => {
  const text = (policy: SplitMergePolicyInput) => policyText(new SplitMergePolicy(policy), 1000);
  expect(text({ minShards: 6, maxShards: 6 })).toBe("The policy fixes the number of shards at 6.");
  expect(text({ maxShards: 4 })).toBe("The policy allows 1 to 4 shards. A shard has no limit.");
  expect(text({ maxShards: 4, maxKeysPerShard: 100, maxLoadPerShard: 50 })).toMatch(
    /splits above 100 keys or load 50 per second\.$/,
  );
  expect([0, 30_000, 2 ** 28].map(bytes)).toEqual(["0 B", "29 KiB", "256 MiB"]);
});

test("names a node in the same way in every text", () => {
  const node = { zone: "z", address: null, health: "active", voters: 0, leads: 0 } as const;
  const nodes = [{ ...node, name: "node-a1", host: "web" }];
  expect(withHosts("node-a1, a1, node-b2", { nodes })).toBe("a1 (web), a1 (web), node-b2");
});

test("times of other days have their date", () => {
  const now = new Date(2026, 10, 25, 12).getTime();
  expect(moment(now + 3_600_000, now)).toBe("13:00:00");
  expect(moment(now + 24 * 3_600_000, now)).toBe("26/11/2026 12:00:00");
});

test("lists joining members separately from voters", () => {
  const group = {
    name: "g",
    leader: "node-a",
    members: ["node-a", "node-b"],
    joining: [],
    leaving: [],
    state: "ok",
  } as const;
  expect(membersOf(group)).toBe("a, b");
  const moving = { ...group, joining: ["node-c"], leaving: ["node-b"] };
  expect(membersOf(moving)).toBe("a, b (c joins, b leaves)");
});

test("cells tile the hash range", () => {
  const cells = cellsOf(sample(1, 0, 5, 2, HASHES / 2, 7, 3), "kv");
  expect(cells).toEqual([
    { start: 0, end: HASHES / 2, load: 5, keys: 2 },
    { start: HASHES / 2, end: HASHES, load: 7, keys: 3 },
  ]);
  expect(cellsOf(sample(1), "none")).toEqual([]);
  expect(maxValue([sample(1, 0, 5, 2), sample(2, 0, 3, 9)], "kv", "load")).toBe(5);
  expect(maxValue([sample(1, 0, 5, 2), sample(2, 0, 3, 9)], "kv", "keys")).toBe(9);
  expect(maxValue([sample(1, 0, 0, 0)], "kv", "load")).toBe(1);
  expect(maxValue([sample(1, 0, null, 5)], "kv", "load")).toBe(1);
});

test("segments cover the hash space, with or without aggregation", () => {
  const shard = { keys: 4, size: 1, load: 2, filled: 0, leader: null };
  const [low, high] = [
    { ...shard, name: "kv_0", start: 0, end: HASHES / 2, doing: null },
    { ...shard, name: "kv_64", start: HASHES / 2, end: HASHES, keys: null, doing: "split: fill" },
  ];
  const keyspace = {
    name: "kv",
    kind: null,
    policy: "automatic" as const,
    count: 2,
    keys: null,
    withoutLeader: 0,
    shards: [low, high],
  };
  const one = segmentsOf(keyspace, sample(1, 0, 2, 4, HASHES / 2, 2, null), "keys");
  expect(one).toMatchObject([
    { key: "kv_0", value: 4, moves: false, title: "kv_0: 50 % of the hash range, 4 keys, load 2" },
    { key: "kv_64", start: HASHES / 2, end: HASHES, value: null, moves: true },
  ]);
  expect(one[1]?.title).toBe("kv_64: 50 % of the hash range, keys and load unknown, split: fill");
  const many = { ...keyspace, count: 1000 };
  expect(segmentsOf(many, sample(1, 0, 9, 4, HASHES / 4, 7, 3), "load")).toMatchObject([
    { key: "0", start: 0, end: HASHES / 4, name: "", value: 9 },
    { key: `${HASHES / 4}`, start: HASHES / 4, end: HASHES, name: "", value: 7 },
  ]);
});

test("unreported key counts are filled with the last known value", () => {
  const samples = [sample(1, 0, 1, 4), sample(2, 0, 1, 2, 64, 1, null), sample(3, 0, 1, 9)];
  expect(samples.map(keysOf)).toEqual([4, null, 9]);
  expect(forwardFill([null, ...samples.map(keysOf)])).toEqual([null, 4, 4, 9]);
});

test("the time span grows with the history, up to the retention", () => {
  expect([0, 59, 61, 200, 300, 9999].map((seconds) => spanOf(seconds).seconds)).toEqual([
    ...[60, 60, 120, 300, 300, 300],
  ]);
});

describe("the model", () => {
  test("keeps five minutes without duplicates, and resets on a new history", () => {
    const model = new Model();
    model.setHistory({ samples: [sample(1_000, 0, 1, 1)] });
    model.setView(viewAt(1_000));
    model.setView(viewAt(2_000));
    expect(model.samples.map(({ at }) => at)).toEqual([1_000, 2_000]);
    model.setView(viewAt(301_500));
    expect(model.samples.map(({ at }) => at)).toEqual([2_000, 301_500]);
    model.setHistory({ samples: [] });
    expect(model.samples).toEqual([]);
  });

  test("accepts samples after the node's clock steps back", () => {
    const model = new Model();
    model.setHistory({ samples: [1_000, 8_000, 9_000, 2_000].map((at) => sample(at)) });
    model.setView(viewAt(3_000));
    expect(model.samples.map(({ at }) => at)).toEqual([1_000, 2_000, 3_000]);
    model.setView(viewAt(1_500));
    expect(model.samples.map(({ at }) => at)).toEqual([1_000, 1_500]);
  });
});

test("slices summarise the heat map as rows", () => {
  const samples = [
    sample(29_000, 0, 10, 4),
    sample(31_000, 0, 20, 4, HASHES / 2, 40, 6),
    sample(32_000, 0, 0, 4, HASHES / 2, 0, 6),
  ];
  const mark = { at: 31_000, kind: "split", keyspace: "kv", hash: HASHES / 2 } as const;
  const slices = slicesOf(samples, [mark, { ...mark, keyspace: "other" }], "kv");
  expect(slices).toEqual([
    {
      ...{ from: 31_000, to: 32_000, shards: 2, keys: 10, load: 30, splits: 1, merges: 0 },
      hottest: `from ${HASHES / 2}, 50 %`,
    },
    {
      ...{ from: 29_000, to: 29_000, shards: 1, keys: 4, load: 10, splits: 0, merges: 0 },
      hottest: "from 0, 100 %",
    },
  ]);
});

test("reports each problem once, and does not count moving groups", () => {
  const node = { name: "node-x", host: null, zone: "z", address: null, voters: 0, leads: 0 };
  const group = { name: "g", leader: null, members: [], joining: [], leaving: [] };
  const moving: View = { ...viewAt(1), groups: [{ ...group, state: "moving" }] };
  expect(healthOf(moving)).toEqual({ text: "healthy, 1 group moving", level: "good" });
  const broken: View = {
    ...viewAt(1),
    reasons: ["1 group of this node, g, has no leader"],
    nodes: [{ ...node, health: "unreachable" }],
    groups: [{ ...group, state: "no leader" }],
  };
  const listed: View = {
    ...broken,
    healthy: false,
    nodes: [],
    problems: ["group g has no leader"],
  };
  expect(problemsOf(broken)).toEqual(["Node node-x is unreachable.", "Group g has no leader."]);
  expect(problemsOf(listed)).toEqual(["Group g has no leader."]);
  expect(healthOf(listed)).toEqual({ text: "1 problem", level: "bad" });
  const open: View = { ...viewAt(1), warnings: ["the port is open"] };
  expect(warningsOf(open)).toEqual(["Warning: the port is open."]);
  expect(warningsOf(viewAt(1))).toEqual([]);
  expect(healthOf(open)).toEqual({ text: "healthy, 1 warning", level: "warn" });
});

test("job rows keep their place, and one that was acted on returns only after a pause", () => {
  const jobs = (...ids: unknown[]) => ids.map((id) => ({ id: String(id) }) as ListedJob);
  const rows = new JobRows();
  const shown = () => rows.all.map(({ job, isSpent }) => (isSpent ? `(${job.id})` : job.id)).join();
  rows.update(jobs("a", "b", "c"), 0);
  rows.begin(jobs("a")[0]!);
  rows.finish("a", 100);
  rows.update(jobs("d", "c", "a"), 200);
  expect([shown(), rows.isSettling]).toEqual(["(a),(b),c,d", true]);
  rows.update(jobs("d", "c", "a"), 100 + SETTLE_MS);
  expect([shown(), rows.isSettling]).toEqual(["a,(b),c,d", false]);
  rows.update(jobs(...Array(2 * JOB_ROWS_MAX).keys()), 10_000);
  expect(rows.all).toHaveLength(JOB_ROWS_MAX);
});
