/**
 * A cluster permanently loses nodes and is recovered as in docs/operations/recovery.md. Afterwards
 * it must be healthy or name its broken shards. Data may be missing only if the recovery reported
 * possible loss.
 */
import { expect, it } from "vitest";
import type { RecoveryResult, StatusView } from "../../ts/index.ts";
import { eventually } from "../integration/node/support/waiting.ts";
import {
  type CallFailed,
  type ProcessNode,
  waitForReplication,
} from "../integration/process/support/cluster.ts";
import { AgingCluster, KEYS } from "./support/aging-cluster.ts";

const SEED = Number(process.env.RAFT_KV_TEST_SEED ?? 1);
const BEYOND_REPAIR = /no replica left|is inconsistent with/;
const ATTEMPTS_MAX = 6;

/** Destroys some nodes and returns their names. Others crash at the same time. */
async function destroyNodes(cluster: AgingCluster): Promise<string[]> {
  const lost: ProcessNode[] = [];
  const most = Math.min(cluster.pick([2, 3]), cluster.nodes.size - 1, cluster.running.length);
  while (lost.length < most) {
    lost.push(cluster.pick(cluster.running));
    cluster.nodes.delete(lost.at(-1)!);
  }
  const down = cluster.running.filter(() => cluster.pick([true, false, false]));
  await Promise.all([...lost, ...down].map((node) => node.kill()));
  return lost.map(({ name }) => name);
}

/** Waits until a starting node accepts `recoverGroups` calls. */
function waitUntilRecoverable(node: ProcessNode): Promise<unknown> {
  return eventually("a survivor to open", () =>
    node.call("fleet.recoverGroups", {}).catch(({ code }: CallFailed) => code !== "NOT_ACTIVE"),
  );
}

/** Recovers, following the advice in each response. Returns whether data may be lost. */
async function recover(cluster: AgingCluster, lost: Set<string>): Promise<boolean> {
  const node = cluster.pick(cluster.running);
  let mayHaveLost = false;
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const options = { lostNodes: [...lost], acceptDataLoss: true };
    console.log("recover at", node.name, "without", ...lost);
    const advice = await node.call<RecoveryResult>("fleet.recoverGroups", options).then(
      ({ groups }) => {
        console.log(groups.map(({ group, action }) => `${group} ${action}`).join(", "));
        mayHaveLost ||= groups.some((it) => it.mayHaveLostData);
        return groups.flatMap((it) => (it.action === "waiting" ? [it.explanation] : [])).join();
      },
      (error: CallFailed) => error.message,
    );
    if (advice === "") return mayHaveLost;
    console.log(advice);
    // Survivors that were down may have an outdated membership.
    for (const [name] of advice.matchAll(/node-\w+/g)) lost.add(name);
    for (const { name } of cluster.nodes) lost.delete(name);
    lost.delete(/"(\S+)", which is not a node/.exec(advice)?.[1] ?? "");
    // A surviving majority has already purged the lost nodes.
    if (lost.size === 0) return mayHaveLost;
  }
  throw new Error("the advice leads to no recovery");
}

/** Waits for transient problems to clear and returns the permanent ones. */
async function settle(cluster: AgingCluster): Promise<readonly string[]> {
  let problems: readonly string[] = [];
  const isExplained = (problem: string) =>
    problems.some(
      (it) =>
        BEYOND_REPAIR.test(it) && it.startsWith(problem.replace("no leader", "no replica left")),
    );
  await eventually("other problems to end", async () => {
    ({ problems } = await cluster.admin<StatusView>("status"));
    return problems.every(isExplained);
  }).finally(() => console.log("problems:", problems));
  return problems;
}

it(`a cluster recovers from lost nodes: npm run test:chaos -- --disasters --seed ${SEED}`, async () => {
  const cluster = new AgingCluster(SEED);
  await cluster.age();
  const lost = new Set(await destroyNodes(cluster));
  const down = [...cluster.nodes].filter(({ isRunning }) => !isRunning);
  console.log("start", ...down.map(({ name }) => name));
  const starts = Promise.allSettled(down.map((node) => cluster.start(node)));
  await Promise.race([starts, Promise.all(down.map(waitUntilRecoverable))]);
  const mayHaveLost = await recover(cluster, lost);
  // Restart applications whose startup failed during the outage.
  for (const [at, { status }] of (await starts).entries()) {
    if (status === "rejected") await down[at]!.kill().then(() => cluster.start(down[at]!));
  }

  if ((await settle(cluster)).length > 0) return expect(mayHaveLost).toBe(true);
  await waitForReplication(cluster.running, cluster.running.length);
  const counts = await cluster.countUp();
  expect(Math.max(...counts)).toBeLessThanOrEqual(cluster.count);
  if (!mayHaveLost) expect(new Set(counts)).toEqual(new Set([cluster.count]));
  for (const node of cluster.running)
    expect(await node.call("counts", "counts", KEYS)).toEqual(counts);
  await expect
    .poll(() => cluster.admin("verify"), { timeout: 60_000 })
    .toMatchObject({ verified: true });
});
