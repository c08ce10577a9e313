/**
 * Checks that memory, disk usage and file handles do not grow under sustained load with resharding,
 * snapshots and crashes.
 *
 * The data set has a constant size, so usage should level off after a warm-up. Runs of ten minutes
 * or more check growth rates. Shorter runs check only absolute limits and lost or duplicated
 * writes.
 *
 * `npm run soak -- --minutes 60` prints one line per minute and a final table.
 */

import { expect, it } from "vitest";
import { SEED } from "../../scripts/seed.mjs";
import { seeded } from "../integration/node/support/random.ts";
import { sleep } from "../integration/node/support/waiting.ts";
import {
  checkCounts,
  type LoadReport,
  type ProcessNode,
  startCaller,
  startCounting,
  waitForProgress,
  waitForReplication,
} from "../integration/process/support/cluster.ts";
import {
  extent,
  METRICS,
  measure,
  type ResourceUsage,
  type Sample,
  slope,
} from "./support/resource-usage.ts";

const MINUTES = Number(process.env.RAFT_KV_SOAK_MINUTES ?? 0.4);
/** In shorter runs, growth rates would reflect only the warm-up. */
const SLOPE_MINUTES_MIN = 10;
/** The fraction of a run that is ignored while the heap, caches and logs fill. */
const WARM_UP = 0.5;
/** The maximum growth per minute and maximum value of each metric. */
const LIMITS: Readonly<
  Record<keyof ResourceUsage, { readonly slope: number; readonly most: number }>
> = {
  memory: { slope: 4, most: 700 },
  disk: { slope: 8, most: 600 },
  handles: { slope: 0.5, most: 200 },
};
const UNITS = { memory: "MiB", disk: "MiB", handles: "handles" } as const;
const KEYS = 200;
const MANY = { maxShards: 8, maxKeysPerShard: 40 };
const FEW = { maxShards: 8, maxKeysPerShard: 1_000_000 };
/** About 1 MiB of log per second, which forces repeated snapshots. */
const LOAD = { keyspace: "counts", clients: 16, keys: KEYS, ballast: 4_000, pause: 25 };
const QUICK = {
  statsCollectionInterval: 100,
  workflowExecutionInterval: 50,
  shardIneligiblePeriodAfterSplitOrMerge: 100,
};
const SAMPLE_MS = 2_000;
/** The interval between policy changes. */
const TURN_MS = 4_000;
const KILL_EVERY_TURNS = 10;
/** Memory and handle growth is checked only on the other nodes, which never restart. */
const KILLED_NODES = 2;
const KILLED = Array.from({ length: KILLED_NODES }, (_, at) => `node ${at}`);

/** A node's self-reported memory usage. */
interface Memory {
  readonly heapUsed: number;
  readonly journalCachedBytes: number;
  readonly groups: number;
}

type Samples = Map<string, Record<keyof ResourceUsage, Sample[]>>;

it(
  `resource usage stays flat for ${MINUTES} minutes, seed ${SEED}`,
  async () => {
    console.log(`repeat with: npm run soak -- --minutes ${MINUTES} --seed ${SEED}`);
    const nodes = await startCounting(3, FEW, QUICK);
    const caller = await startCaller(nodes, QUICK);
    await caller.call("load", LOAD);
    await waitForProgress(caller, 100);
    const soak = new Soak(nodes, caller);
    await soak.run();
    const report = await caller.call<LoadReport>("stopLoad");
    for (const node of nodes) {
      const counts = await node.call<number[]>("counts", "counts", KEYS);
      expect(checkCounts(counts, report)).toEqual([]);
    }
    const { text, faults } = evaluate(soak.samples);
    console.log(text);
    expect(faults).toEqual([]);
  },
  MINUTES * 60_000 * 1.5 + 240_000,
);

class Soak {
  readonly samples: Samples = new Map();
  private readonly nodes: readonly ProcessNode[];
  private readonly caller: ProcessNode;
  private readonly start = performance.now();
  private readonly random = seeded(SEED);
  private kills = 0;
  private said = 0;

  constructor(nodes: readonly ProcessNode[], caller: ProcessNode) {
    this.nodes = nodes;
    this.caller = caller;
  }

  async run(): Promise<void> {
    for (let turn = 0; this.minute() < MINUTES; turn++) {
      await this.caller.call("kv.setKeyspacePolicy", "counts", turn % 2 === 0 ? MANY : FEW);
      if (turn % KILL_EVERY_TURNS === KILL_EVERY_TURNS - 1) await this.kill();
      const end = performance.now() + TURN_MS;
      while (performance.now() < end) {
        this.sample();
        await this.say();
        await sleep(SAMPLE_MS);
      }
      await waitForProgress(this.caller, 10);
    }
  }

  private minute(): number {
    return (performance.now() - this.start) / 60_000;
  }

  /** One of the first nodes is killed, and comes back. */
  private async kill(): Promise<void> {
    const victim = this.nodes[Math.floor(this.random() * KILLED_NODES)] as ProcessNode;
    await victim.kill();
    this.kills++;
    await waitForProgress(this.caller, 20);
    await victim.activate();
    await victim.call("open", "counts", FEW);
    await waitForReplication(this.nodes, this.nodes.length);
  }

  private sample(): void {
    const minute = this.minute();
    for (const [at, node] of [...this.nodes, this.caller].entries()) {
      const { processId, directory } = node;
      if (processId === undefined) continue;
      const name = node === this.caller ? "caller" : `node ${at}`;
      const figures = measure(processId, directory);
      const all = this.samples.get(name) ?? { memory: [], disk: [], handles: [] };
      this.samples.set(name, all);
      for (const figure of METRICS) all[figure].push({ minute, value: figures[figure] });
    }
  }

  private async say(): Promise<void> {
    if (this.minute() < this.said) return;
    this.said++;
    const { acknowledged, errors } = await this.caller.call<LoadReport>("progress");
    const shards = await this.caller.call<unknown[]>("kv.shards", "counts");
    const done = acknowledged.reduce((sum, count) => sum + count, 0);
    const sizes = [...this.samples].map(([name, all]) => {
      const [memory, disk, handles] = METRICS.map((figure) => all[figure].at(-1)?.value ?? 0);
      return `${name} ${memory?.toFixed(0)}/${disk?.toFixed(0)} MiB ${handles} handles`;
    });
    const { heapUsed, journalCachedBytes, groups } = await this.caller.call<Memory>("memory");
    const [heap, cached] = [heapUsed, journalCachedBytes].map((bytes) => bytes / 2 ** 20);
    sizes.push(`of it ${heap?.toFixed(0)} heap, ${cached?.toFixed(0)} log, ${groups} groups`);
    const minute = `${this.minute().toFixed(0)} min`.padStart(7);
    const work = `${done} commands, ${shards.length} shards, ${this.kills} kills`;
    console.log(`${minute}  ${work}; ${sizes.join(", ")} ${JSON.stringify(errors)}`);
  }
}

/** Returns a table of all metrics and the limits that were exceeded. */
function evaluate(samples: Samples): { readonly text: string; readonly faults: string[] } {
  const rows: string[] = [];
  const faults: string[] = [];
  for (const [name, all] of samples) {
    for (const figure of METRICS) {
      const late = all[figure].filter(({ minute }) => minute >= MINUTES * WARM_UP);
      const { most, mean } = extent(late);
      const growth = slope(late);
      const limit = LIMITS[figure];
      const wasRestarted = figure !== "disk" && KILLED.includes(name);
      const isSteep = MINUTES >= SLOPE_MINUTES_MIN && growth > limit.slope && !wasRestarted;
      if (isSteep) faults.push(`${figure} of ${name} grows by ${growth.toFixed(2)} a minute`);
      if (most > limit.most) faults.push(`${figure} of ${name} came to ${most.toFixed(0)}`);
      const cells = [mean, most].map((value) => value.toFixed(0).padStart(9));
      const growths = [growth, limit.slope].map((value) => value.toFixed(2).padStart(9));
      rows.push([name.padEnd(8), figure.padEnd(8), ...cells, ...growths, UNITS[figure]].join(" "));
    }
  }
  const heads = ["mean", "most", "a minute", "allowed"].map((head) => head.padStart(9));
  const head = ["node".padEnd(8), "figure".padEnd(8), ...heads].join(" ");
  return { text: [head, ...rows].join("\n"), faults };
}
