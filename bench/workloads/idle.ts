/** The cost of idle groups, queues and members. */
import { measureIdleCluster, measureIdleMembers, measureIdleQueues } from "../idle-cluster.ts";
import { measureIdleGroups } from "../idle-groups.ts";
import type { Measure, Workload } from "../suite.ts";

export const idle: Workload = {
  name: "idle",
  title: "idle groups: memory, CPU, time to open, on one node and on three processes",
  run: async ({ directory, extent }) => {
    const watchMs = extent.name === "full" ? 5000 : 1250;
    const { figures } = await measureIdleGroups(directory, extent.idleGroups, watchMs);
    const { groups, memory, cpuPercent, openSeconds } = figures;
    const measures: Measure[] = [
      { what: `memory of ${groups} idle groups`, unit: "MiB", values: [memory] },
      { what: `CPU of ${groups} idle groups`, unit: "% of a core", values: [cpuPercent] },
      { what: `opening ${groups} groups, all answering`, unit: "s", values: [openSeconds] },
    ];
    // Waiting for quiescence takes longer than the rest of the workload.
    const asleep = extent.name === "full";
    const three = await measureIdleCluster(directory, { groups, watchMs, asleep });
    const unit = "% of a core";
    const of = `per process, ${groups} groups with three replicas`;
    measures.push(
      { what: `CPU ${of}, before quiescence`, unit, values: three.awake, goal: 10 },
      { what: `memory ${of}, over an empty node`, unit: "MiB", values: three.memory, goal: 250 },
    );
    if (asleep)
      measures.push({ what: `CPU ${of}, quiescent`, unit, values: three.asleep, goal: 2 });
    return { cases: [], measures };
  },
};

export const idleQueues: Workload = {
  name: "idle-queues",
  title: "three processes with workers on many empty queues: time to open, and idle CPU",
  run: async ({ directory, extent }) => {
    const [queues, waits] = [extent.idleGroups, extent.name !== "tiny"];
    // A tenth of the queues poll every 30 s, so only a multiple of that gives the mean.
    const watchMs = waits ? 60_000 : 250;
    const { openSeconds, cpu } = await measureIdleQueues(directory, { queues, watchMs, waits });
    const [of, unit] = [`${queues} idle queues with workers`, "% of a core"];
    const measures: Measure[] = [
      { what: `opening ${queues} queues on three members`, unit: "s", values: [openSeconds] },
      { what: `CPU of the busiest process, ${of}`, unit, values: [Math.max(...cpu)], goal: 5 },
      { what: `CPU of all three, ${of}`, unit, values: [cpu.reduce((sum, it) => sum + it)] },
    ];
    return { cases: [], measures };
  },
};

/** The cluster sizes of each extent. Those in one list run concurrently, to share the wait. */
const CLUSTER_SIZES = { full: [[3, 12], [100]], quick: [[3, 12]], tiny: [[4]] } as const;

export const idleMembers: Workload = {
  name: "idle-members",
  title: "CPU of idle members, in clusters of 3 to 100 processes",
  run: async ({ directory, extent, log }) => {
    const waits = extent.name !== "tiny";
    const watchMs = waits ? 15_000 : 250;
    const measure = async (size: number): Promise<Measure[]> => {
      log(`  ${size} members`);
      const values = await measureIdleMembers(directory, { size, watchMs, waits });
      const common = { unit: "% of a core", goal: 0.5 };
      return [
        { what: `CPU per idle member of ${size}`, values, ...common },
        {
          what: `CPU of the busiest idle member of ${size}`,
          values: [Math.max(...values)],
          ...common,
        },
      ];
    };
    const measures: Measure[] = [];
    for (const sizes of CLUSTER_SIZES[extent.name]) {
      measures.push(...(await Promise.all(sizes.map(measure))).flat());
    }
    return { cases: [], measures };
  },
};
