/** A shard of many keys is split, and merged again, under 64 clients; and a larger one under one. */
import { join } from "node:path";
import { measureSplit } from "../split-pause.ts";
import type { Workload } from "../suite.ts";

export const split: Workload = {
  name: "split",
  title: "split and merge under load: the longest wait of any call",
  run: async ({ directory, extent }) => {
    const { figures } = await measureSplit(join(directory, "node"), extent.splitKeys, 64);
    const { figures: large } = await measureSplit(join(directory, "large"), extent.manyKeys, 1);
    const { keys, calm, split, merge } = figures;
    const one = (what: string, unit: string, value: number) => ({ what, unit, values: [value] });
    const measures = [
      { ...one(`longest wait in a split of ${keys} keys`, "ms", split.wait), goal: 10 },
      one(`longest wait in a merge of ${keys} keys`, "ms", merge.wait),
      one("longest wait without either", "ms", calm),
      one("range closed in the split", "ms", split.pause),
      one("range closed in the merge", "ms", merge.pause),
      one("the split in all", "s", split.seconds),
      one("the merge in all", "s", merge.seconds),
      one(`one client: longest wait in a split of ${large.keys} keys`, "ms", large.split.wait),
      one("one client: longest wait in their merge", "ms", large.merge.wait),
      one("one client: longest wait without either", "ms", large.calm),
      one("one client: the split in all", "s", large.split.seconds),
    ];
    return { cases: [], measures };
  },
};
