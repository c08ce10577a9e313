/** The suite of `npm run bench`: its statistics, its registry, and a report of a tiny run. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { compareWith, loadBuild, measureRound, summarizeRatios } from "../../../bench/compare.ts";
import { KEYS, valuesOf } from "../../../bench/contenders/contender.ts";
import { NO_PEERS } from "../../../bench/contenders/peers.ts";
import { medianText } from "../../../bench/output/markdown.ts";
import { escapeText } from "../../../bench/output/plot.ts";
import { writeReport } from "../../../bench/output/write.ts";
import { WORKLOADS, workloadsOf } from "../../../bench/registry.ts";
import { figuresOf, quantile } from "../../../bench/statistics.ts";
import { EXTENTS, runWorkload } from "../../../bench/suite.ts";

test("a quantile is a value of the sample, or 0 for an empty sample", () => {
  const sorted = Array.from({ length: 100 }, (_, at) => at + 1);
  expect([0, 0.5, 0.99, 1].map((share) => quantile(sorted, share))).toEqual([1, 50, 99, 100]);
  expect(quantile([], 0.5)).toBe(0);
});

test("statistics accept unsorted latencies and report CPU time per operation", () => {
  const figures = figuresOf(Float64Array.of(3, 1, 2, 10), 2000, 8);
  expect(figures).toEqual({
    operations: 4,
    perSecond: 2,
    p50: 2,
    p99: 10,
    max: 10,
    cpuMicroseconds: 2,
  });
  expect(figuresOf(new Float64Array(), 0, 8)).toMatchObject({ operations: 0, perSecond: 0 });
});

test("repeated measurements are reported as their median and range", () => {
  expect(medianText([1900, 1100, 1200], "ms")).toBe("1,200 ms (1,100–1,900)");
  expect(medianText([7], "s")).toBe("7 s");
});

test("consecutive passes write different values to each key", () => {
  const value = valuesOf(5);
  const pass = () => Array.from({ length: KEYS }, value);
  const [first, second] = [pass(), pass()];
  expect(first.filter((text, at) => text === second[at])).toEqual([]);
  expect(new Set(first.map((text) => text.length))).toEqual(new Set([5]));
});

test("a comparison of two builds reports throughput and CPU ratios", async () => {
  const ratios = [9, 1.1, 1, 1.2, 0.2, 1.1, 1.1];
  expect(summarizeRatios(ratios)).toEqual({ median: 1.1, quartiles: [1, 1.2] });
  await expect(loadBuild("nowhere")).rejects.toThrow('run "npm run build" in that checkout first');
  const directory = mkdtempSync(join(tmpdir(), "raft-kv-bench-"));
  const lines: string[] = [];
  const extent = { ...EXTENTS.tiny, clients: [16] };
  try {
    const own = await import("../../../ts/index.ts");
    const measure = (round: number) => measureRound(round, own, { directory, extent });
    await compareWith(measure, { extent, log: (line) => lines.push(line) });
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
  const ratio = String.raw`\d+\.\d+ times \(\d+\.\d+ to \d+\.\d+\)`;
  const form = (what: string) =>
    new RegExp(`^${what}, 16 clients: throughput ${ratio}, CPU per operation ${ratio}$`);
  const calls = [
    ...["set", "get", "set by request", "add to one counter"],
    ...["change an entry of a Map of 100 KiB", "the same, where half of them throw"],
  ];
  expect(lines).toEqual(calls.map((what) => expect.stringMatching(form(what))));
});

test("workloads have unique names and can be selected by name", () => {
  expect(new Set(WORKLOADS.map(({ name }) => name)).size).toBe(WORKLOADS.length);
  expect(workloadsOf(["idle", "memory"]).map(({ name }) => name)).toEqual(["memory", "idle"]);
  expect(() => workloadsOf(["idle", "idel"])).toThrow("no such workload: idel");
});

test("the report is complete even if one workload fails", async () => {
  const directory = mkdtempSync(join(tmpdir(), "raft-kv-bench-"));
  try {
    const context = { extent: EXTENTS.tiny, directory, peers: NO_PEERS, log: () => {} };
    const broken = {
      name: "broken",
      title: "fails",
      run: () => Promise.reject(new Error("on <purpose>")),
    };
    const results = [];
    for (const workload of [broken, ...workloadsOf(["training"])]) {
      results.push(await runWorkload(workload, context));
    }
    const folder = join(directory, "report");
    writeReport(folder, context, results, { results: [], notes: [], failures: [] });
    const read = (name: string) => readFileSync(join(folder, name), "utf8");
    const json = JSON.parse(read("report.json"));
    expect(json.results[0].failure).toContain("on <purpose>");
    expect(json.results[1].failure).toBeUndefined();
    const text = read("report.md");
    expect(text).toMatch(/## fails\n.*Failed:.*on <purpose>/s);
    expect(text.match(/^\| .* \| [\d.,]+ s \|$/gm)).toHaveLength(6);
    expect(escapeText("a < b & c")).toBe("a &lt; b &amp; c");
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});
