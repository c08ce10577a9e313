/** The cost of idle member processes: three with many groups, or many with a few shards. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Member } from "./contenders/cluster.ts";
import { freePorts } from "./contenders/peers.ts";

/** Longer than the ten idle seconds after which the engine quiesces a group. */
const QUIESCENT_AFTER_MS = 13_000;
/** Time for background work to finish and heartbeats to slow down after the last command. */
const SETTLE_MS = 2500;
/** Time after the last join for groups to quiesce and event-loop sampling to slow down. */
const IDLE_AFTER_MS = 30_000;
const SHARDS = 6;
const JOINS_AT_ONCE = 4;

/** One value per process. CPU usage is in percent of a core. */
export interface IdleClusterFigures {
  readonly awake: readonly number[];
  /** CPU usage after quiescence. Empty if it was not measured. */
  readonly asleep: readonly number[];
  /** Resident memory above that of an empty node, in MiB. */
  readonly memory: readonly number[];
}

/** Creates groups replicated on three processes, and samples each process for `watchMs`. */
export async function measureIdleCluster(
  directory: string,
  { groups, watchMs, asleep }: { groups: number; watchMs: number; asleep: boolean },
): Promise<IdleClusterFigures> {
  const seeds = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const members = seeds.map((listen, at) => {
    return new Member({ dataDir: join(directory, `idle-${at}`), listen, seeds });
  });
  const watch = () => cpuPercent(members, watchMs);
  try {
    await Promise.all(members.map((member) => member.start([])));
    await Promise.all(members.map((member) => member.request({ call: "bindGroups", groups })));
    const empty = await askAll(members, "memory");
    await members[0]?.request({ call: "addGroups", groups });
    const used = await askAll(members, "memory");
    const memory = used.map((bytes, at) => (bytes - (empty[at] ?? 0)) / 1024 / 1024);
    await members[0]?.request({ call: "useGroups", groups });
    await sleep(SETTLE_MS);
    const awake = await watch();
    if (!asleep) return { awake, asleep: [], memory };
    await sleep(QUIESCENT_AFTER_MS);
    return { awake, asleep: await watch(), memory };
  } finally {
    await Promise.all(members.map((member) => member.kill()));
  }
}

/**
 * Starts a cluster with default options and a few empty shards. Returns the CPU usage of each
 * member once it is idle, in percent of a core.
 */
export async function measureIdleMembers(
  directory: string,
  { size, watchMs, waits }: { size: number; watchMs: number; waits: boolean },
): Promise<number[]> {
  const seeds = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const members = Array.from({ length: size }, (_, at) => {
    const listen = seeds[at] ?? "127.0.0.1:0";
    return new Member({ dataDir: join(directory, `member-${size}-${at}`), listen, seeds });
  });
  const keyspaces = Array.from({ length: SHARDS }, (_, at) => `idle-${at}`);
  const start = (some: Member[]) => Promise.all(some.map((member) => member.start(keyspaces)));
  try {
    await start(members.slice(0, seeds.length));
    for (let at = seeds.length; at < size; at += JOINS_AT_ONCE) {
      await start(members.slice(at, at + JOINS_AT_ONCE));
    }
    if (waits) await sleep(IDLE_AFTER_MS);
    return await cpuPercent(members, watchMs);
  } finally {
    await Promise.all(members.map((member) => member.kill()));
  }
}

/**
 * Three members in turn start a worker on every one of many empty queues. Returns the time that this
 * takes, and each member's CPU usage once it is idle.
 */
export async function measureIdleQueues(
  directory: string,
  { queues, watchMs, waits }: { queues: number; watchMs: number; waits: boolean },
): Promise<{ openSeconds: number; cpu: number[] }> {
  const seeds = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const members = seeds.map((listen, at) => {
    return new Member({ dataDir: join(directory, `queues-${at}`), listen, seeds });
  });
  try {
    await Promise.all(members.map((member) => member.start([])));
    const start = performance.now();
    for (const member of members) await member.request({ call: "workQueues", groups: queues });
    const openSeconds = (performance.now() - start) / 1000;
    if (waits) await sleep(IDLE_AFTER_MS);
    return { openSeconds, cpu: await cpuPercent(members, watchMs) };
  } finally {
    await Promise.all(members.map((member) => member.kill()));
  }
}

async function askAll(members: readonly Member[], call: "cpu" | "memory"): Promise<number[]> {
  return (await Promise.all(members.map((member) => member.request({ call })))).map(Number);
}

async function cpuPercent(members: readonly Member[], watchMs: number): Promise<number[]> {
  const [before, start] = [await askAll(members, "cpu"), performance.now()];
  await sleep(watchMs);
  const [after, end] = [await askAll(members, "cpu"), performance.now()];
  return after.map((used, at) => (used - (before[at] ?? 0)) / 10 / (end - start));
}
