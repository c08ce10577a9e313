/** A fault in which short-lived instances join the cluster and are killed. */
import { eventually, sleep } from "../integration/node/support/waiting.ts";
import type { GroupInfo } from "../integration/process/support/cluster.ts";
import { scratchDirectory } from "../integration/process/support/programs.ts";
import { type ChaosCluster, type Fault, isFullyReplicated, REPLACING_MS_MAX } from "./nemesis.ts";

/** Long enough for a round of balancing. */
const LIFETIME_MS = 1_500;

const INSTANCES = [
  { kind: "diskless", hasDisk: false, nodeProbationPeriod: 0, mayVote: false },
  { kind: "on probation", hasDisk: true, nodeProbationPeriod: 600_000, mayVote: false },
  { kind: "first", hasDisk: true, nodeProbationPeriod: 0, mayVote: true },
  { kind: "second", hasDisk: true, nodeProbationPeriod: 0, mayVote: true },
] as const;

/** Diskless instances and those on probation never vote, and the others cost no group its majority. */
export const churn: Fault = {
  name: "churn",
  isExclusive: true,
  movesReplicas: true,
  begin: async (scene) => {
    const whole = () =>
      eventually("full replication", () => isFullyReplicated(scene), REPLACING_MS_MAX);
    await whole();
    const killed: number[] = [];
    for (const { kind, hasDisk, nodeProbationPeriod, mayVote } of INSTANCES) {
      const dataDir = hasDisk ? scratchDirectory() : ":memory:";
      const instance = await scene.startInstance({ dataDir, nodeProbationPeriod });
      const id = Number.parseInt(instance.name.replace("node-", ""), 36);
      // Balancing pauses for three seconds after the death of a node that could vote.
      await sleep(LIFETIME_MS * (kind === "second" ? 3 : 1));
      await instance.kill();
      killed.push(id);
      for (const { name, members } of await activeGroups(scene)) {
        if (!mayVote && members.includes(id)) throw new Error(`a voter of ${name} is ${kind}`);
        const dead = members.filter((member) => killed.includes(member));
        if (dead.length > 1) throw new Error(`${name} took a newcomer and kept a dead voter`);
      }
    }
    const what = `${killed.length} instances joined and were killed`;
    return { what, end: async () => void (await whole()) };
  },
};

async function activeGroups({ nodes }: ChaosCluster): Promise<GroupInfo[]> {
  const groups = await nodes[0]!.call<GroupInfo[]>("groups");
  return groups.filter(({ state }) => state === "active");
}
