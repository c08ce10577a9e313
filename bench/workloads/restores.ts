/** Backups and restores with an S3 server on loopback, compared with a directory. */
import { spawnSync } from "node:child_process";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { createNode, openStore, type RaftKVNode } from "raft-kv";
import { startMinio } from "../../test/integration/backup/support/minio.ts";
import { fillKeys } from "../key-load.ts";
import type { Context, Measure, Workload } from "../suite.ts";

const PLACES = ["directory", "S3"] as const;
type Place = (typeof PLACES)[number];

/** Runs `work` on a new durable node. */
async function onNewNode<T>(dataDir: string, work: (node: RaftKVNode) => Promise<T>): Promise<T> {
  const node = createNode({ dataDir, logLevel: "error" });
  try {
    await node.fleet.activate("bench");
    await node.kv.init();
    return await work(node);
  } finally {
    await node.close();
    rmSync(dataDir, { recursive: true });
  }
}

/** Returns the keys per second of a backup or restore. */
async function rateOf(keys: number, work: () => Promise<{ keys: number }>): Promise<number> {
  const start = performance.now();
  const done = await work();
  if (done.keys !== keys) throw new Error(`expected ${keys} keys, not ${done.keys}`);
  return keys / ((performance.now() - start) / 1000);
}

async function measure({ directory, extent }: Context, bucket?: string): Promise<Measure[]> {
  const { manyKeys: keys, failovers: rounds } = extent;
  const places: readonly Place[] = bucket === undefined ? ["directory"] : PLACES;
  const locations = { directory: join(directory, "backup"), S3: `s3://${bucket}/backup` };
  const dataDir = join(directory, "node");
  const measures: Measure[] = [];
  await onNewNode(dataDir, async ({ kv, fleet }) => {
    const store = await openStore({ kv });
    await fillKeys({ set: (key, value) => store.set(key, value) }, keys, (turn) => turn);
    for (const place of places) {
      const values = [await rateOf(keys, () => fleet.admin.backup(locations[place]))];
      measures.push({ what: `backup to ${place}`, unit: "keys/s", values });
    }
  });
  const rates: Record<Place, number[]> = { directory: [], S3: [] };
  for (let round = 0; round < rounds; round++) {
    for (const place of round % 2 === 0 ? places : [...places].reverse()) {
      const restore = ({ fleet }: RaftKVNode) =>
        rateOf(keys, () => fleet.admin.restore(locations[place]));
      rates[place].push(await onNewNode(dataDir, restore));
    }
  }
  for (const place of places)
    measures.push({ what: `restore from ${place}`, unit: "keys/s", values: rates[place] });
  if (bucket === undefined) return measures;
  const values = rates.S3.map((rate, round) => (rates.directory[round] as number) / rate);
  return [...measures, { what: "restore time, S3 vs directory", unit: "x", values, goal: 1.5 }];
}

export const restores: Workload = {
  name: "restores",
  title: "backup and restore of a store on one durable node, with a directory and with MinIO",
  run: async (context) => {
    if (spawnSync("minio", ["--version"]).error !== undefined) {
      context.log("S3 is skipped: minio is not on PATH");
      return { cases: [], measures: await measure(context) };
    }
    const minio = await startMinio();
    Object.assign(process.env, minio.environment);
    try {
      return { cases: [], measures: await measure(context, await minio.newBucket()) };
    } finally {
      await minio.stop();
    }
  },
};
