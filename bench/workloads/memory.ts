/** The memory and disk that a store takes on one node, with its keys in memory and evicted. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { usedBytes, warm } from "../disk.ts";
import { numberText, table, timeText } from "../headline/markdown.ts";
import { VALUE_BYTES } from "../key-load.ts";
import { Member, startWithStore } from "../member-process.ts";
import { medianText, sizeText } from "../output/markdown.ts";
import type { Extent, Workload } from "../suite.ts";

/** The `memory` option, and the keys as a multiple of the extent's. */
const LAYOUTS = [
  { memory: "2 GiB", scale: 1 },
  { memory: "128 MiB", scale: 3 },
] as const;
/** Time for the snapshots and compactions of the load to finish. */
const SETTLE_MS = { full: 10_000, quick: 2000, tiny: 0 } as const;
const READ_SECONDS = { full: 2, quick: 0.5, tiny: 0.05 } as const;
/** The read loop needs a duration. This one adds nothing measurable to a restart. */
const ONE_READ_SECONDS = 0.001;

/** Returns the figures of one layout, by their label. */
async function measure(
  dataDir: string,
  { memory, scale }: (typeof LAYOUTS)[number],
  extent: Extent,
): Promise<Record<string, string>> {
  const keys = scale * extent.keys;
  const member = new Member({ dataDir, memory });
  try {
    await startWithStore(member);
    await member.call("fill", keys);
    await sleep(SETTLE_MS[extent.name]);
    const used = await member.call("memory", null);
    await warm(join(dataDir, "snapshots"));
    const { p50, p99 } = await member.call("read", { keys, seconds: READ_SECONDS[extent.name] });
    await member.kill();
    const [disk, snapshots] = [usedBytes(dataDir), usedBytes(join(dataDir, "snapshots"))];
    const restarts: number[] = [];
    while (restarts.length < extent.repeats) {
      const start = performance.now();
      await member.start();
      await member.call("read", { keys, seconds: ONE_READ_SECONDS });
      restarts.push((performance.now() - start) / 1000);
      await member.kill();
    }
    return {
      [`Keys with values of ${VALUE_BYTES} bytes`]: numberText(keys),
      "`memory` option": memory,
      "Memory of the keys that are not evicted": sizeText(used.keys),
      "Resident memory: afterwards / peak": `${sizeText(used.resident)} / ${sizeText(used.peak)}`,
      "Data directory / its snapshots": `${sizeText(disk)} / ${sizeText(snapshots)}`,
      "Read of a random key: p50 / p99": `${timeText(p50)} / ${timeText(p99)}`,
      "Restart after `kill -9`, to the first read": medianText(restarts, "s"),
    };
  } finally {
    await member.stop();
  }
}

export const memory: Workload = {
  name: "memory",
  title: "Memory and disk of one node",
  async run({ directory, extent }) {
    const columns: Record<string, string>[] = [];
    for (const layout of LAYOUTS) {
      columns.push(await measure(join(directory, `${layout.scale}`), layout, extent));
    }
    const [head = [], ...rows] = Object.keys(columns[0] ?? {}).map((label) => [
      label,
      ...columns.map((column) => column[label] ?? ""),
    ]);
    return table(head, rows);
  },
};
