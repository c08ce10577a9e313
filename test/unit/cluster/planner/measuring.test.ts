/** The measurements behind the automatic policy. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { SpareCores } from "../../../../ts/cluster/planner/spare-cores.ts";
import { WorkMeter } from "../../../../ts/shard/module/work-meter.ts";

afterEach(() => vi.restoreAllMocks());

/** Runs calls that each take `[milliseconds, hash]`. */
function meter(calls: number, call: (at: number) => [number, number]) {
  let [now, clockReads] = [1, 0];
  vi.spyOn(performance, "now").mockImplementation(() => (++clockReads ? now : 0));
  const meter = new WorkMeter();
  for (let at = 0; at < calls; at++) {
    const [[milliseconds, hash], startedAt] = [call(at), meter.begin()];
    now += milliseconds;
    meter.end(startedAt, hash);
  }
  return { ...meter.take(), clockReads, next: meter.take() };
}

test("fast calls are sampled, whatever their pattern, and slow ones all timed", () => {
  const fast = meter(100_000, (at) => [at % 2 === 0 ? 0.001 : 0.009, at]);
  expect(fast.calls).toBe(100_000);
  expect(fast.moduleMs / 500).toBeCloseTo(1, 1);
  expect(fast.clockReads).toBeLessThan(10_000);
  expect(fast.next).toEqual({ calls: 0, localCalls: 0, moduleMs: 0, hotKeyMs: 0 });
  expect(meter(10, (at) => [50, at]).moduleMs).toBe(500);
});

test("a key is hot only if it takes most of the time", () => {
  const hotShare = (isHot: (at: number) => boolean) => {
    const { hotKeyMs, moduleMs } = meter(1_000, (at) => [1, isHot(at) ? -1 : at]);
    return hotKeyMs / moduleMs;
  };
  expect(hotShare((at) => at % 10 !== 0)).toBeGreaterThanOrEqual(0.8);
  expect(hotShare((at) => at % 3 === 0)).toBeLessThan(0.34);
});

/** The files below /sys/fs/cgroup after some seconds. */
type Cgroups = (seconds: number) => Record<string, string | number>;

/** Measures one second on a machine where 1.5 of the process's three cores are idle. */
function supplyWith(membership: string, cgroups: Cgroups) {
  const root = mkdtempSync(join(tmpdir(), "raft-kv-cgroups-"));
  onTestFinished(() => rmSync(root, { recursive: true }));
  const write = (file: string, text: string | number) => {
    mkdirSync(dirname(join(root, file)), { recursive: true });
    writeFileSync(join(root, file), `${text}\n`);
  };
  write("proc/self/status", "Name:\tnode\nCpus_allowed_list:\t0,2-3");
  write("proc/self/cgroup", membership);
  const spare = new SpareCores(root);
  const [, supply] = [100, 101].map((seconds) => {
    const lines = [0, 100, 50, 100].map(
      (idle, core) => `cpu${core} ${(100 - idle) * seconds} 0 0 ${idle * seconds} 0 0 0 0 0 0`,
    );
    write("proc/stat", lines.join("\n"));
    for (const [file, text] of Object.entries(cgroups(seconds)))
      write(`sys/fs/cgroup/${file}`, text);
    return spare.take(1_000);
  });
  return supply;
}

/** A group of cgroup v2 with a quota in percent of a core, and its CPU time in seconds. */
const v2 = (path: string, quota: number | "max", used: number) => ({
  [`${path}/cpu.max`]: `${quota === "max" ? quota : quota * 1_000} 100000`,
  [`${path}/cpu.stat`]: `usage_usec ${used * 1e6}\nuser_usec 1`,
});

const v1 = (path: string, quota: number | "max", used: number) => ({
  [`cpu/${path}/cpu.cfs_quota_us`]: quota === "max" ? -1 : quota * 1_000,
  [`cpu/${path}/cpu.cfs_period_us`]: 100_000,
  [`cpuacct/${path}/cpuacct.usage`]: used * 1e9,
});

for (const [version, group, membership] of [
  ["v2", v2, "0::/slice/service"],
  ["v1", v1, "5:cpuset:/\n4:cpu,cpuacct:/slice/service\n0::/"],
] as const) {
  test.each<[string, Cgroups, number, number]>([
    ["no quota", (at) => group("slice/service", "max", at), 1.5, 1],
    ["its own quota", (at) => group("slice/service", 100, 0.75 * at), 0.25, 1],
    [
      "an ancestor's quota, which siblings use too",
      (at) => ({ ...group("slice/service", 200, 0.25 * at), ...group("slice", 300, 2.5 * at) }),
      0.5,
      1,
    ],
    ["a container that sees its group as the root", (at) => group("", 150, at), 0.5, 1],
    ["a quota below one core", (at) => group("slice/service", 25, at / 16), 0.1875, 0.25],
  ])(`spare cores under cgroup ${version} with %s`, (_, cgroups, spareCores, capacity) => {
    expect(supplyWith(membership, cgroups)).toEqual({ spareCores, capacity });
  });
}

test("without accounting for its group, the process's own CPU time counts", () => {
  const supply = supplyWith("2:cpuacct:/\n1:cpu:/service", (seconds) => {
    vi.spyOn(process, "cpuUsage").mockReturnValue({ user: seconds * 750_000, system: 0 });
    return { "cpu/service/cpu.cfs_quota_us": 100_000, "cpu/service/cpu.cfs_period_us": 100_000 };
  });
  expect(supply).toEqual({ spareCores: 0.25, capacity: 1 });
});
