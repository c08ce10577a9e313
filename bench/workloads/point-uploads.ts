/** What restore points add to their destination, as a share of a full backup. */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { createNode, openStore, type RaftKVNode } from "raft-kv";
import { until } from "../contenders/cluster.ts";
import { valuesOf } from "../contenders/contender.ts";
import { fillKeys, VALUE_BYTES } from "../key-load.ts";
import type { Extent, Workload } from "../suite.ts";

const CHANGED_SHARE = 0.001;
/** The longest series reaches the second level of compaction. */
const POINTS: Readonly<Record<Extent["name"], number>> = { full: 150, quick: 34, tiny: 2 };
const EVERY_MS = 1_000;
/** A prime, so that its multiples visit every key once. */
const STRIDE = 7_919;

/** The size of all finished files, including manifests. */
function bytesIn(directory: string): number {
  const names = readdirSync(directory, { recursive: true, encoding: "utf8" });
  const files = names.filter((name) => /\.(json|entries)$/.test(name));
  return files.reduce((sum, name) => sum + statSync(join(directory, name)).size, 0);
}

/** Waits for a point that has all earlier writes. */
async function untilSaved({ fleet }: RaftKVNode): Promise<void> {
  const now = Date.now();
  await until("a restore point", async () => {
    const { restorePoints } = await fleet.admin.status();
    return new Date(restorePoints?.last?.time ?? 0).getTime() > now;
  });
}

export const pointUploads: Workload = {
  name: "point-uploads",
  title: "bytes of a restore point relative to a full backup, on one durable node",
  async run({ directory, extent }) {
    const [to, keys] = [join(directory, "points"), extent.manyKeys];
    const backup = { to, every: EVERY_MS };
    const node = createNode({ dataDir: join(directory, "data"), logger: null, backup });
    try {
      await node.fleet.activate("bench");
      await node.kv.init();
      const [store, value] = [await openStore({ kv: node.kv }), valuesOf(VALUE_BYTES)];
      await fillKeys({ set: (key, value) => store.set(key, value) }, keys, (turn) => turn);
      const full = await node.fleet.admin.backup(join(directory, "backup"));
      let turn = 0;
      // Half of the changes are updates, a quarter deletions and a quarter new keys.
      const change = () => {
        const key = `key-${(++turn * STRIDE) % keys}`;
        if (turn % 4 === 0) return store.delete(key);
        return store.set(turn % 4 === 1 ? `new-${turn}` : key, value());
      };
      const percentAfter = async (changes: number) => {
        const before = bytesIn(to);
        await Promise.all(Array.from({ length: changes }, change));
        await untilSaved(node);
        return (100 * (bytesIn(to) - before)) / full.bytes;
      };
      // The fill may leave a full copy due.
      for (let point = 0; point < 2; point++) await untilSaved(node);
      const idle = await percentAfter(0);
      const shares: number[] = [];
      while (shares.length < POINTS[extent.name])
        shares.push(await percentAfter(Math.ceil(CHANGED_SHARE * keys)));
      const mean = shares.reduce((sum, share) => sum + share, 0) / shares.length;
      const what = `of ${shares.length} points with ${100 * CHANGED_SHARE} % of the keys changed`;
      const measures = [
        { what: `mean ${what}`, unit: "%", values: [mean], goal: 5 },
        { what: `largest ${what}`, unit: "%", values: [Math.max(...shares)] },
        { what: "point of an idle cluster", unit: "bytes", values: [(idle * full.bytes) / 100] },
      ];
      return { cases: [], measures };
    } finally {
      await node.close();
    }
  },
};
