/** Faults in the first seconds of a cluster, while its nodes are still starting. */
import { mkdirSync, rmSync } from "node:fs";
import { pick } from "../integration/node/support/random.ts";
import { eventually, sleep } from "../integration/node/support/waiting.ts";
import { type ChaosCluster, FAULTS } from "./nemesis.ts";
import { type ChaosNode, EARLIER } from "./support/chaos-node.ts";

/** The ordinary faults that need no running cluster. */
const EARLY_FAULTS = ["kill", "kill all", "stand still", "partition", "slow network"];
/** From the founding to the fault. The first keyspaces are created within this time. */
const DELAY_MS_MAX = 1_500;
const LASTS_MS = 3_000;
const FOUNDER_LOST_SHARE = 0.35;

/** The members that start together, and what their load has achieved. */
export interface Founding {
  readonly cluster: ChaosCluster;
  readonly members: readonly ChaosNode[];
  hasAcknowledged(): boolean;
}

/** Starts the members and their load under one fault, and heals it. Returns its description. */
export async function foundUnderFault(founding: Founding): Promise<string> {
  const { cluster, members } = founding;
  const starts = members.map((node) => {
    const hasStarted = cluster.begin(node).then(
      () => true,
      () => false,
    );
    return { node, hasStarted };
  });
  const launched = () => members.every(({ processId }) => processId !== undefined);
  await eventually("the first processes", launched);
  const pids = members.map(({ processId }) => processId);
  const founder = members.toSorted((a, b) => (a.address < b.address ? -1 : 1))[0]!;
  const isFounded = async () =>
    (await founder.call<string[]>("versions").catch(() => [])).length > 0;
  await eventually("a cluster", isFounded);
  // A founder that runs 0.5.0 acknowledges writes alone.
  const losesFounder = cluster.random() < FOUNDER_LOST_SHARE && EARLIER === undefined;
  const what = await (losesFounder ? loseFounder(founding, founder) : injectOrdinary(founding));
  const restarts = starts.map(async ({ node, hasStarted }, at) => {
    // The fault has restarted the nodes that it killed.
    if (!(await hasStarted) && node.processId === pids[at]) await cluster.restart(node);
  });
  await Promise.all(restarts);
  return what;
}

async function injectOrdinary({ cluster }: Founding): Promise<string> {
  const possible = FAULTS.filter(
    (fault) => EARLY_FAULTS.includes(fault.name) && fault.missing?.(cluster) === undefined,
  );
  await sleep(cluster.random() * DELAY_MS_MAX);
  const fault = await pick(cluster.random, possible).begin(cluster);
  await sleep(cluster.random() * LASTS_MS);
  await fault.end();
  return fault.what;
}

/** The others stall, and the founder is lost with its disk once any write is acknowledged. */
async function loseFounder(founding: Founding, founder: ChaosNode): Promise<string> {
  const others = founding.members.filter((node) => node !== founder);
  for (const node of others) node.signal("SIGSTOP");
  const resumed = sleep(LASTS_MS).then(() => {
    for (const node of others) node.signal("SIGCONT");
  });
  await eventually("the first acknowledged write", () => founding.hasAcknowledged());
  await founder.kill();
  rmSync(founder.directory, { recursive: true });
  mkdirSync(founder.directory);
  await resumed;
  await founding.cluster.restart(founder);
  return `all others stalled, and node ${founder.index} lost its directory after the first write`;
}
