/** A shard of many keys is split, and merged again, under 64 clients; and a larger one under one. */
import { join } from "node:path";
import { type Move, measureSplit } from "../split-pause.ts";
import type { Measure, Workload } from "../suite.ts";

function measuresOf(name: string, moves: readonly Move[]): Measure[] {
  const of = (what: string, figure: (move: Move) => number): Measure => {
    return { what: `${name}: ${what}`, unit: "ms", values: moves.map(figure) };
  };
  return [
    { ...of("added to the longest wait", ({ wait, calm }) => Math.max(0, wait - calm)), goal: 10 },
    of("longest wait", ({ wait }) => wait),
    of("longest wait in as long a time without", ({ calm }) => calm),
    of("range closed", ({ pause }) => pause),
    of("in all", ({ took }) => took),
  ];
}

export const split: Workload = {
  name: "split",
  title: "split and merge under load: the longest wait of any call",
  run: async ({ directory, extent }) => {
    const measures: Measure[] = [];
    for (const [keys, clients] of [
      [extent.splitKeys, 64],
      [extent.manyKeys, 1],
    ] as const) {
      const load = { keys, clients, turns: extent.failovers };
      const moves = await measureSplit(join(directory, `node-${clients}`), load);
      for (const [kind, ofKind] of Object.entries(moves)) {
        measures.push(...measuresOf(`${kind} of ${keys} keys, ${clients} calling`, ofKind));
      }
    }
    return { cases: [], measures };
  },
};
