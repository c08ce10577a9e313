/** The invariants that are checked at the end of a run. */
import type { NodeLifecycle } from "../../ts/node/lifecycle.ts";
import type { Calls, IdKeyspace, Ids } from "./calls.ts";
import { checkCallOrder } from "./invariants/call-order.ts";
import { checkEqualState } from "./invariants/equal-replicas.ts";
import { checkCounts } from "./invariants/exact-counts.ts";
import type { Effects } from "./invariants/exactly-once.ts";
import type { HookChecker } from "./invariants/hooks.ts";
import { checkOneOwner } from "./invariants/one-owner.ts";
import { checkUsable, USED_MS_MAX } from "./invariants/usable.ts";
import type { Oracle } from "./oracle.ts";
import type { BackgroundTasks } from "./tasks/all.ts";
import type { Owner, VirtualTime } from "./virtual-time.ts";
import type { AlarmWorkload } from "./workloads/alarms.ts";
import type { BulkWorkload } from "./workloads/bulk.ts";
import { RANDOM_KEYS, type RandomWorkload } from "./workloads/random.ts";
import type { TtlWorkload } from "./workloads/ttl.ts";
import type { WatchClient } from "./workloads/watch.ts";
import type { World } from "./world.ts";

/** A node that is up. */
interface LiveNode {
  readonly owner: Owner;
  readonly process: string;
  readonly lifecycle: NodeLifecycle | undefined;
  readonly keyspace: IdKeyspace | undefined;
}

/** A run's history and its remaining nodes. */
export interface RunRecord {
  readonly time: VirtualTime;
  readonly world: World;
  readonly calls: Calls;
  readonly effects: Effects;
  readonly oracle: Oracle;
  readonly ttlWorkload: TtlWorkload;
  readonly alarms: AlarmWorkload;
  readonly bulkWorkload: BulkWorkload;
  readonly randomWorkload: RandomWorkload;
  readonly watchClient: WatchClient;
  readonly tasks: BackgroundTasks;
  readonly told: HookChecker | null;
  readonly nodes: readonly LiveNode[];
  readonly keys: readonly string[];
}

/** @throws the violated invariant */
export async function checkFinalState(run: RunRecord): Promise<void> {
  const { calls, effects, oracle } = run;
  await useAll(run);
  const values = await allValues(run);
  checkCounts(calls.all, values);
  effects.check(calls.all);
  checkCallOrder(calls.all, values);
  run.tasks.check(values);
  checkOneOwner(oracle.shards);
  checkNativeShards(run, values);
  await finishAll(run);
  run.told?.check(calls.all);
}

type Callable = Pick<RunRecord, "time" | "calls" | "nodes" | "keys">;

/** Checks that every key accepts one more command. */
export async function useAll({ time, calls, nodes, keys }: Callable): Promise<void> {
  const before = calls.all.length;
  for (const key of keys) {
    const { keyspace, process, owner } = time.pick(nodes)!;
    void time.as(owner, () => calls.command(keyspace as IdKeyspace, process, key));
  }
  const isUsed = () => calls.all.length > before && calls.pending.size === 0;
  await time.run(USED_MS_MAX, isUsed);
  checkUsable(calls.all.slice(before));
}

/** Reads all keys on every node and checks that the nodes agree. */
export async function allValues({ time, calls, nodes, keys }: Callable): Promise<Map<string, Ids>> {
  const values = new Map<string, Ids>();
  for (const { keyspace, owner } of nodes) {
    for (const key of keys) {
      let found: Ids | undefined;
      const query = () => calls.query(keyspace as IdKeyspace, key);
      void time.as(owner, query).then(async (ids) => {
        found = (await ids) ?? [];
      });
      await time.until(`value of ${key}`, () => found !== undefined);
      const before = values.get(key);
      if (before !== undefined && before.join() !== found?.join()) {
        throw new Error(`two nodes find different values of ${key}`);
      }
      values.set(key, found as Ids);
    }
  }
  return values;
}

/** Waits for watches to catch up, values to expire and alarms to fire. */
async function finishAll(run: RunRecord): Promise<void> {
  const {
    time,
    oracle,
    ttlWorkload,
    alarms,
    bulkWorkload,
    randomWorkload,
    watchClient,
    told,
    nodes,
    keys,
  } = run;
  watchClient.settle();
  await time.until("all changes", () => watchClient.followed.isUpToDate(keys));
  await time.until("watch catch-up", () =>
    RANDOM_KEYS.every((key) => randomWorkload.shown.isFollowed(key)),
  );
  watchClient.end();
  let isOver = false;
  const { keyspace, owner } = time.pick(nodes)!;
  const finish = async () => {
    await bulkWorkload.finish(keyspace as IdKeyspace);
    await alarms.finish(keyspace as IdKeyspace, told !== null);
    await ttlWorkload.finish(keyspace as IdKeyspace, told !== null);
    await randomWorkload.finish(keyspace as IdKeyspace, told !== null);
  };
  const over = () => {
    isOver = true;
  };
  void time.as(owner, finish).then(over, (error: unknown) => time.fail(error));
  await time.until("completion of expiries and alarms", () => isOver);
  const shards = oracle.nativeShards;
  const kept = shards.reduce((sum, { standing }) => sum + standing.keys, 0);
  if (kept !== keys.length + alarms.keys.length + bulkWorkload.keys.length)
    throw new Error("expired keys are still stored");
}

/** Checks query results and every native replica against the committed state. */
function checkNativeShards({ world, oracle }: RunRecord, values: Map<string, Ids>): void {
  const { kept, histories } = oracle;
  if (kept.size === 0) throw new Error("there are no native shards");
  for (const [key, found] of values) {
    if (found.join() === histories.of(key).join()) continue;
    throw new Error(`queries of ${key} do not find what is committed`);
  }
  for (const { group, shard } of kept.values()) {
    for (const { node, shards } of world.running) {
      const found = shards.get(group)?.state;
      if (found != null) checkEqualState(shard, found, `group ${group} on node ${node}`);
    }
  }
}
