/**
 * Shards split and merge across three processes under load, and the process that carries this out
 * is killed in the middle, again and again: the shards tile, nothing is lost or doubled.
 *
 * `RAFT_KV_TEST_KILLS=10 RAFT_KV_TEST_SEED=1 npx vitest run test/integration/process/moving-shards.long.test.ts`
 * repeats seed 1 with 10 kills.
 */

import { expect, it } from "vitest";
import { SEED } from "../../../scripts/seed.mjs";
import { seeded } from "../node/support/random.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import {
  checkCounts,
  type GroupInfo,
  type LoadReport,
  leaderOf,
  type ProcessNode,
  startCaller,
  startCounting,
  waitForProgress,
  waitForReplication,
} from "./support/cluster.ts";

const KILLS = Number(process.env.RAFT_KV_TEST_KILLS ?? 4);
const REPEAT = `RAFT_KV_TEST_KILLS=${KILLS} RAFT_KV_TEST_SEED=${SEED} npx vitest run test/integration/process/moving-shards.long.test.ts`;
const KEYS = 120;
const HASH_END = 2 ** 27;
const DIRECTORY = "RaftKV.Keyspaces";
/** About the length of a split or merge, so that the kill can hit any step. */
const KILL_WITHIN_MS = 400;
const LOAD = { keyspace: "counts", clients: 24, keys: KEYS };
const QUICK = {
  statsCollectionInterval: 50,
  workflowExecutionInterval: 20,
  shardIneligiblePeriodAfterSplitOrMerge: 50,
};
const MANY = { maxShards: 16, maxKeysPerShard: 20, loadPerQueryToMissingKey: 0 };
const FEW = { ...MANY, maxKeysPerShard: 1_000_000 };

interface Shard {
  readonly start: number;
  readonly end: number;
  readonly state: string;
}

/** The directory's preferred leader, once it has `count` voters. */
async function preferredLeader(asked: ProcessNode, count: number): Promise<string> {
  const members = await eventually(`${count} voters of the directory`, async () => {
    const groups = await asked.call<GroupInfo[]>("groups");
    const directory = groups.find(({ name }) => name === DIRECTORY);
    return directory?.members.length === count && directory.members;
  });
  return `node-${members[0]?.toString(36)}`;
}

function tile(shards: readonly Shard[]): boolean {
  let from = 0;
  for (const { start, end } of shards) {
    if (start !== from || end <= start) return false;
    from = end;
  }
  return from === HASH_END;
}

async function shardsOf(node: ProcessNode): Promise<Shard[]> {
  const shards = await node.call<Shard[]>("kv.shards", "counts");
  expect(tile(shards), JSON.stringify(shards)).toBe(true);
  return shards;
}

it(
  `no write is lost when the resharding coordinator is killed, seed ${SEED}`,
  async () => {
    console.log(`repeat with: ${REPEAT}`);
    const random = seeded(SEED);
    const nodes = await startCounting(3, FEW, QUICK);
    // The client is never killed, so it must not be the directory's preferred leader.
    const callers = [await startCaller(nodes, QUICK), await startCaller(nodes, QUICK)];
    const preferred = await preferredLeader(nodes[0] as ProcessNode, 5);
    const caller = callers.find(({ name }) => name !== preferred) as ProcessNode;
    const others = [...nodes, ...callers].filter((node) => node !== caller);
    await caller.call("load", LOAD);
    await waitForProgress(caller, 500);
    for (let kill = 0; kill < KILLS; kill++) {
      const splits = kill % 2 === 0;
      // A shard created while a node was down has two members and cannot lose either.
      await waitForReplication(nodes, 3);
      // A node that crashes repeatedly does not regain leadership automatically.
      await caller.call("admin", "transferLeader", DIRECTORY, preferred);
      await caller.call("kv.setKeyspacePolicy", "counts", splits ? MANY : FEW);
      const victim = await leaderOf(others, DIRECTORY);
      // The timing does not matter: any workflow in progress must be resumed.
      await sleep(random() * KILL_WITHIN_MS);
      await victim.kill();
      await waitForProgress(caller, 200);
      await victim.activate();
      if (nodes.includes(victim)) await victim.call("open", "counts", FEW);
      const { longestPause, errors } = await caller.call<LoadReport>("progress");
      const pause = `${longestPause.toFixed(0)} ms without a command`;
      console.log(`killed while it ${splits ? "split" : "merged"}: ${pause}`, errors);
      await caller.call("resetPauses");
      await eventually(splits ? "some shards" : "one shard", async () => {
        const { length } = await shardsOf(caller);
        return splits ? length >= 4 : length === 1;
      });
    }
    const report = await caller.call<LoadReport>("stopLoad");
    for (const node of nodes) {
      await shardsOf(node);
      expect(checkCounts(await node.call<number[]>("counts", "counts", KEYS), report)).toEqual([]);
    }
  },
  KILLS * 30_000 + 60_000,
);
