/** Measures how much more CPU this process could get. */

import { cpus, hostname } from "node:os";
import { cgroupPaths, readOrEmpty } from "../../base/cgroups.ts";

/** The CPU that a process can get, in cores. */
export interface CpuSupply {
  /** What it could use in addition. 0 if that is unknown. */
  readonly spareCores: number;
  /** What one thread can use at most: 1, or a lower quota. */
  readonly capacity: number;
}

/** A control group's limit in cores, and the CPU time that all its processes have used. */
interface Quota {
  readonly folder: string;
  readonly cores: number;
  readonly usedMs: number;
}

/** Cumulative times of the cores that this process may run on, in any one unit. */
interface CoreTimes {
  readonly cores: number;
  readonly idle: number;
  readonly total: number;
}

/** Equal for processes that compete for the same cores. Containers share their host's boot id. */
export function machineId(): string {
  const boot = readOrEmpty("/proc/sys/kernel/random/boot_id").trim() || hostname();
  return `${boot}/${allowedCores("")}`;
}

/** Counts idle cores, within the process's affinity and the quotas of its control groups. */
export class SpareCores {
  private readonly root: string;
  private times: CoreTimes = { cores: 0, idle: 0, total: 0 };
  private quotas: readonly Quota[] = [];

  /** `root` is the folder that contains `proc` and `sys`. */
  constructor(root = "") {
    this.root = root;
  }

  /** The average since the last call, which was `periodMs` ago. */
  take(periodMs: number): CpuSupply {
    const { times: before, quotas: quotasBefore } = this;
    this.times = linuxTimes(this.root) ?? portableTimes();
    this.quotas = quotasOf(this.root);
    const { cores, idle, total } = this.times;
    const share = total > before.total ? (idle - before.idle) / (total - before.total) : 0;
    const unused = this.quotas.map(({ folder, cores, usedMs }) => {
      const usedBefore = quotasBefore.find((it) => it.folder === folder)?.usedMs ?? 0;
      return cores - (usedMs - usedBefore) / periodMs;
    });
    return {
      spareCores: Math.max(0, Math.min(cores * share, ...unused)),
      capacity: Math.min(1, ...this.quotas.map(({ cores }) => cores)),
    };
  }
}

/** A group without a quota has "max" in cgroup v2, and -1 in cgroup v1. */
function quotasOf(root: string): Quota[] {
  const [membership, mount] = [`${root}/proc/self/cgroup`, `${root}/sys/fs/cgroup`];
  const v2 = cgroupPaths("", membership).map((path) => {
    const folder = `${mount}${path}`;
    const [quota, period] = readOrEmpty(`${folder}/cpu.max`).split(" ");
    const used = /^usage_usec (\d+)/m.exec(readOrEmpty(`${folder}/cpu.stat`))?.[1] ?? 0;
    return { folder, cores: Number(quota) / Number(period), usedMs: Number(used) / 1e3 };
  });
  const v1 = cgroupPaths("cpu", membership).map((path) => {
    const folder = `${mount}/cpu${path}`;
    const read = (file: string) => Number(readOrEmpty(file));
    const cores = read(`${folder}/cpu.cfs_quota_us`) / read(`${folder}/cpu.cfs_period_us`);
    // Accounting is a separate controller, which may not have this group.
    const { user, system } = process.cpuUsage();
    const usedNs = read(`${mount}/cpuacct${path}/cpuacct.usage`) || (user + system) * 1e3;
    return { folder, cores, usedMs: usedNs / 1e6 };
  });
  return [...v2, ...v1].filter(({ cores }) => cores > 0);
}

/** A list of ranges such as "0-3,8", or "" if it is unknown. */
function allowedCores(root: string): string {
  return /^Cpus_allowed_list:\s*(\S+)/m.exec(readOrEmpty(`${root}/proc/self/status`))?.[1] ?? "";
}

/** `os.cpus()` ignores the affinity, and on Linux reads a file per core. */
function linuxTimes(root: string): CoreTimes | undefined {
  const ranges = allowedCores(root)
    .split(",")
    .map((range) => range.split("-").map(Number));
  const sum = { cores: 0, idle: 0, total: 0 };
  for (const [, id, fields = ""] of readOrEmpty(`${root}/proc/stat`).matchAll(
    /^cpu(\d+) (.*)$/gm,
  )) {
    const core = Number(id);
    if (!ranges.some(([first = 0, last = first]) => first <= core && core <= last)) continue;
    // The fields after the eighth are included in earlier ones.
    const times = fields.split(" ").slice(0, 8).map(Number);
    const [, , , idle = 0, waitingForDisk = 0] = times;
    sum.cores++;
    sum.idle += idle + waitingForDisk;
    for (const time of times) sum.total += time;
  }
  return sum.cores === 0 ? undefined : sum;
}

function portableTimes(): CoreTimes {
  const sum = { cores: 0, idle: 0, total: 0 };
  for (const { times } of cpus()) {
    sum.cores++;
    sum.idle += times.idle;
    sum.total += times.user + times.nice + times.sys + times.irq + times.idle;
  }
  return sum;
}
