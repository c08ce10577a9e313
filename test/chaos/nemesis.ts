/** The faults of a chaos run. All random choices come from the run's seed. */
import { mkdirSync, rmSync } from "node:fs";
import { pick } from "../integration/node/support/random.ts";
import { eventually, sleep } from "../integration/node/support/waiting.ts";
import {
  type CallFailed,
  type GroupInfo,
  leaderOf,
  type ProcessOptions,
} from "../integration/process/support/cluster.ts";
import type { ChaosNode } from "./support/chaos-node.ts";
import type { Testbed } from "./support/testbed.ts";

/** The cluster under test. */
export interface ChaosCluster {
  readonly nodes: readonly ChaosNode[];
  /** The nodes that single-node faults choose from. */
  readonly victims: readonly ChaosNode[];
  readonly testbed: Testbed;
  random(): number;
  /** Starts a node, if needed, and its clients. */
  begin(node: ChaosNode): Promise<void>;
  /** Kills a node if it is running, then starts it again. */
  restart(node: ChaosNode): Promise<void>;
  /** Starts an extra node that has the code but no clients. One may run at a time. */
  startInstance(options: ProcessOptions): Promise<ChaosNode>;
  /** Lets the shards of the moving keyspace split, or merge. */
  setSplitting(isSplitting: boolean): Promise<void>;
  /** Starts or stops the clients of all nodes. */
  setWorking(isWorking: boolean): Promise<void>;
}

/** The length and cause of an outage with a live majority. */
export interface Outage {
  readonly milliseconds: number;
  readonly what: string;
}

/** An injected fault. */
export interface ActiveFault {
  readonly what: string;
  readonly outage?: Outage;
  /** Whether this particular injection moved replicas. */
  readonly haveReplicasMoved?: boolean;
  /** Heals the fault. */
  end(): Promise<void>;
}

/** A kind of fault. */
export interface Fault {
  readonly name: string;
  /** Must not be combined with another fault. */
  readonly isExclusive?: boolean;
  readonly movesReplicas?: boolean;
  /** Must be healed first, because it blocks restarting nodes. */
  readonly isEndedFirst?: boolean;
  /** The reason why this machine does not support the fault, if any. */
  missing?(cluster: ChaosCluster): string | undefined;
  begin(cluster: ChaosCluster): Promise<ActiveFault>;
}

const SOON_MS = 1_500;
/** How long a node may take to leave a healthy cluster. */
const LEAVING_MS_MAX = 60_000;
/** Long enough for all idle groups to become quiescent. */
const QUIESCENCE_MS = 11_500;
/** How long replacing a lost node may take. */
export const REPLACING_MS_MAX = 60_000;
const WALL_JUMP_SECONDS_MAX = 7_200;
const CLOCK_SHIFT_SECONDS_MAX = 1_000_000;
const SLOW_WRITES_PER_SECOND = 8;
/** In the order of preference; the last one is in nearly every kernel. */
const SLOW_NETWORKS = [
  ["netem", "delay", "20ms", "10ms", "loss", "2%"],
  ["netem", "delay", "20ms"],
  ["tbf", "rate", "2mbit", "burst", "16kbit", "latency", "200ms"],
];
/** The groups whose leader is a victim. */
const WATCHED_GROUPS = ["still_0", "moving_0", "RaftKV.Keyspaces"];

function chosen<T>({ random }: ChaosCluster, all: readonly T[]): T {
  return pick(random, all);
}

/** Picks a node, targeting a leader half of the time. */
export async function victimOf(cluster: ChaosCluster): Promise<ChaosNode> {
  const any = chosen(cluster, cluster.victims);
  const isLeader = cluster.random() < 0.5;
  const group = chosen(cluster, WATCHED_GROUPS);
  if (!isLeader) return any;
  const leader = await withTimeout(leaderOf(cluster.nodes, group));
  return cluster.nodes.find((node) => node === leader) ?? any;
}

/** Resolves to `undefined` after `limit` milliseconds, because a paused node never responds. */
export async function withTimeout<T>(call: Promise<T>, limit = SOON_MS): Promise<T | undefined> {
  let timer: NodeJS.Timeout | undefined;
  const over = new Promise<undefined>((resolve) => {
    timer = setTimeout(() => resolve(undefined), limit);
  });
  try {
    return await Promise.race([call, over]);
  } finally {
    clearTimeout(timer);
  }
}

/** Each node's view of the groups, for failure reports. */
export async function describeGroups({ nodes }: Pick<ChaosCluster, "nodes">): Promise<string> {
  const all = nodes
    .filter(({ isRunning }) => isRunning)
    .map(async (node) => {
      const groups = await withTimeout(node.call<GroupInfo[]>("groups").catch(String));
      return `\nnode ${node.index}, ${node.name}: ${JSON.stringify(groups)}`;
    });
  return (await Promise.all(all)).join("");
}

const kill: Fault = {
  name: "kill",
  begin: async (cluster) => {
    const victim = await victimOf(cluster);
    if (cluster.testbed.canShiftClocks && cluster.random() < 0.5) {
      victim.clockShift = Math.floor(cluster.random() * CLOCK_SHIFT_SECONDS_MAX);
    }
    await victim.kill();
    const what = `killed node ${victim.index}, to come back ${victim.clockShift} s ahead`;
    return { what, end: () => cluster.restart(victim) };
  },
};

const killAll: Fault = {
  name: "kill all",
  isExclusive: true,
  begin: async (cluster) => {
    await Promise.all(cluster.nodes.map((node) => node.kill()));
    const end = async () => {
      await Promise.all(cluster.nodes.map((node) => cluster.restart(node)));
    };
    return { what: "killed all nodes at once", end };
  },
};

const pause: Fault = {
  name: "stand still",
  begin: async (cluster) => {
    const victim = await victimOf(cluster);
    victim.signal("SIGSTOP");
    const end = async () => victim.signal("SIGCONT");
    return { what: `stopped node ${victim.index}`, end };
  },
};

const partition: Fault = {
  name: "partition",
  isEndedFirst: true,
  missing: ({ testbed }) =>
    testbed.network === undefined ? "there is no network of its own" : undefined,
  begin: async (cluster) => {
    const { nodes, testbed } = cluster;
    const victim = await victimOf(cluster);
    const isHalf = cluster.random() < 0.4;
    const cut = nodes.filter((node) =>
      isHalf ? cluster.random() < 0.5 || node === victim : node === victim,
    );
    const direction = chosen(cluster, ["both ways", "inwards", "outwards"]);
    const set = (isPassing: boolean) => {
      for (const inner of cut) {
        for (const outer of nodes.filter((node) => !cut.includes(node))) {
          const { network } = testbed;
          const inwards = isPassing || direction === "outwards";
          const outwards = isPassing || direction === "inwards";
          network?.setPassing(outer.index, inner.index, inwards);
          network?.setPassing(inner.index, outer.index, outwards);
        }
      }
    };
    set(false);
    const what = `cut nodes ${cut.map(({ index }) => index)} off, ${direction}`;
    return { what, end: async () => set(true) };
  },
};

const slowNetwork: Fault = {
  name: "slow network",
  missing: ({ testbed: { network } }) => {
    if (network === undefined) return "there is no network of its own";
    const found = network.firstDiscipline(SLOW_NETWORKS);
    return found === undefined ? "tc knows neither netem nor tbf" : undefined;
  },
  begin: async ({ nodes, testbed: { network } }) => {
    const discipline = network?.firstDiscipline(SLOW_NETWORKS);
    const set = (value?: readonly string[]) => {
      for (const { index } of nodes) network?.setDiscipline(index, value);
    };
    set(discipline);
    return { what: `slow network: ${discipline?.join(" ")}`, end: async () => set() };
  },
};

const fullDisk: Fault = {
  name: "full disk",
  missing: ({ testbed }) => (testbed.disks.size === 0 ? "there are no small disks" : undefined),
  begin: async (cluster) => {
    const [index, disk] = chosen(cluster, [...cluster.testbed.disks]);
    disk.setFull(true);
    const end = async () => {
      disk.setFull(false);
      const node = cluster.nodes[index] as ChaosNode;
      await node.kill();
      await cluster.restart(node);
    };
    return { what: `filled the disk of node ${index}`, end };
  },
};

const slowDisk: Fault = {
  name: "slow disk",
  missing: ({ testbed }) =>
    [...testbed.disks.values()].some(({ canBeSlow }) => canBeSlow)
      ? undefined
      : "there is no loop device whose writes a control group can throttle",
  begin: async (cluster) => {
    const slow = [...cluster.testbed.disks].filter(([, disk]) => disk.canBeSlow);
    const [index, disk] = chosen(cluster, slow);
    const node = cluster.nodes[index] as ChaosNode;
    const { processId } = node;
    const set = (writes: number | undefined) => {
      const isSame = processId !== undefined && processId === node.processId && node.isRunning;
      if (isSame) disk.setWritesPerSecond(processId, writes);
    };
    set(SLOW_WRITES_PER_SECOND);
    const what = `${SLOW_WRITES_PER_SECOND} writes a second for the disk of node ${index}`;
    return { what, end: async () => set(undefined) };
  },
};

const wallClock: Fault = {
  name: "wall clock",
  missing: ({ testbed }) =>
    testbed.wallClocks === undefined ? "wall clocks cannot be moved" : undefined,
  begin: async (cluster) => {
    const { index } = await victimOf(cluster);
    const seconds = Math.floor((cluster.random() - 0.5) * 2 * WALL_JUMP_SECONDS_MAX);
    const clocks = cluster.testbed.wallClocks;
    clocks?.setJump(index, seconds);
    const what = `moved the wall clock of node ${index} by ${seconds} s`;
    return { what, end: async () => clocks?.setJump(index, 0) };
  },
};

const transfer: Fault = {
  name: "transfer leaders",
  begin: async (cluster) => {
    const results: string[] = [];
    for (const node of cluster.nodes.filter(({ isRunning }) => isRunning)) {
      const groups = (await withTimeout(node.call<GroupInfo[]>("groups"))) ?? [];
      for (const { id, name, role, voters = [], leader } of groups) {
        const others = voters.filter((voter) => voter !== leader);
        if (role !== "leader" || others.length === 0) continue;
        // The transfer may fail. Clients must find the leader either way.
        const handing = node.call("transferLeader", id, chosen(cluster, others));
        const result = handing.then(
          () => "done",
          (error: CallFailed) => error.code,
        );
        results.push(`${name} ${(await withTimeout(result)) ?? "unanswered"}`);
      }
    }
    return { what: `transferred leaders: ${results.join(", ")}`, end: async () => undefined };
  },
};

const leave: Fault = {
  name: "leave",
  isExclusive: true,
  movesReplicas: true,
  begin: async (cluster) => {
    const victim = chosen(cluster, cluster.nodes);
    await victim.call("stopWork");
    const left = await withTimeout(
      victim.call("fleet.deactivate").then(() => true),
      LEAVING_MS_MAX,
    );
    if (!left)
      throw new Error(`node ${victim.index} could not leave: ${await describeGroups(cluster)}`);
    return { what: `node ${victim.index} has left`, end: () => cluster.restart(victim) };
  },
};

/** Whether every group has at least three members, all on existing nodes. */
export async function isFullyReplicated({ nodes }: ChaosCluster): Promise<boolean> {
  const ids = nodes.map(({ name }) => Number.parseInt(name.replace("node-", ""), 36));
  const all = nodes.map((node) => withTimeout(node.call<GroupInfo[]>("groups")));
  return (await Promise.all(all)).every((groups) =>
    groups?.every(
      ({ isConfirmed, members, leaving }) =>
        isConfirmed &&
        members.length >= 3 &&
        [...members, ...leaving].every((id) => ids.includes(id)),
    ),
  );
}

const loseDirectory: Fault = {
  name: "lose a directory",
  isExclusive: true,
  movesReplicas: true,
  begin: async (cluster) => {
    // Losing a second replica would cost a group its majority.
    const whole = () =>
      eventually("full replication", () => isFullyReplicated(cluster), REPLACING_MS_MAX);
    await whole();
    const victim = chosen(cluster, cluster.nodes);
    const killed = cluster.random() < 0.3 ? cluster.nodes : [victim];
    await Promise.all(killed.map((node) => node.kill()));
    rmSync(victim.directory, { recursive: true });
    mkdirSync(victim.directory);
    const end = async () => {
      await Promise.all(killed.map((node) => cluster.restart(node)));
      // Wait for the replacement before the next fault takes another replica.
      await whole();
    };
    const others = killed.length > 1 ? ", and all others were killed" : "";
    return { what: `node ${victim.index} lost its directory${others}`, end };
  },
};

const rest: Fault = {
  name: "rest",
  begin: async (cluster) => {
    await cluster.setWorking(false);
    await sleep(QUIESCENCE_MS);
    return { what: "groups fell asleep", end: () => cluster.setWorking(true) };
  },
};

const split: Fault = {
  name: "split and merge",
  begin: async (cluster) => {
    await cluster.setSplitting(true);
    return { what: "lets shards split", end: () => cluster.setSplitting(false) };
  },
};

export const FAULTS: readonly Fault[] = [
  ...[kill, killAll, pause, partition, slowNetwork, fullDisk, slowDisk],
  ...[wallClock, transfer, leave, loseDirectory, rest, split],
];
