/** Transfers between accounts, on the headline benchmark's deployments. */
import { LOOPBACK } from "../contenders/peers.ts";
import { type Deployment, deploy } from "../headline/deployment.ts";
import type { Timing } from "../headline/plan.ts";
import { CONTENDERS, type DataSet, SMALL_DATA } from "../headline/scenarios.ts";
import type { Workload } from "../suite.ts";
import { type Entrant, measureRound, measureRounds } from "../transactions/rounds.ts";
import { latencyTable, throughputTable } from "../transactions/tables.ts";
import type { Pairs } from "../transactions/tellers.ts";

const CALLERS = [32, 32, 32];
const ONE_CALLER = [1, 0, 0];

async function openBanks(deployments: readonly Deployment[], data: DataSet): Promise<void> {
  for (const { applications } of deployments) {
    await Promise.all(applications.map((it, at) => it.call("openBank", { data, fills: at === 0 })));
  }
}

function transferEntrants(deployments: readonly Deployment[], pairs: Pairs): Entrant[] {
  return deployments.flatMap((deployment): Entrant[] => {
    const label = CONTENDERS[deployment.name];
    const load = { deployment, pairs, callers: CALLERS };
    if (deployment.name === "redis" || deployment.name === "etcd") {
      return [{ label, method: "transaction", ...load }];
    }
    const methods = ["atomic", "transaction"] as const;
    return methods.map((method) => ({ label: `${label}, \`${method}\``, method, ...load }));
  });
}

function latencyEntrants(deployment: Deployment): Entrant[] {
  const load = { deployment, callers: ONE_CALLER };
  return [
    { label: "Single-key command", method: "deposit", pairs: "one shard", ...load },
    { label: "`atomic`, one shard", method: "atomic", pairs: "one shard", ...load },
    { label: "`atomic`, two shards", method: "atomic", pairs: "two shards", ...load },
    { label: "`transaction`, two shards", method: "transaction", pairs: "two shards", ...load },
  ];
}

async function measure(deployments: readonly Deployment[], timing: Timing): Promise<string[]> {
  const schedule = { ...timing, warmUpSeconds: timing.warmUpSeconds / 2 };
  const tables: string[] = [];
  const report = (title: string, lines: readonly string[]) => {
    tables.push("", `### ${title}`, ...lines);
  };
  await openBanks(deployments, SMALL_DATA);
  const spread = transferEntrants(deployments, "any");
  for (const entrant of spread) {
    await measureRound(entrant, { seconds: 2 * timing.jitSeconds, warmUpSeconds: 0 });
  }
  const rates = await measureRounds(spread, schedule);
  report("10,000 accounts, 32 callers per process", throughputTable(rates));
  // A starved caller gets its turn when the round ends, so short rounds would hide starvation.
  const longer = { rounds: Math.ceil(timing.rounds / 3), seconds: 4 * timing.seconds };
  const hot = await measureRounds(transferEntrants(deployments, "hot"), { ...schedule, ...longer });
  report("10 accounts, 32 callers per process", throughputTable(hot));
  const members = deployments.filter(({ name }) => name === "members");
  await openBanks(members, { ...SMALL_DATA, shards: 6 });
  const single = members.flatMap(latencyEntrants);
  // The first round looks up the accounts' shards, and single-key commands are not optimized yet.
  for (const entrant of single.slice(0, 1)) {
    await measureRound(entrant, { seconds: timing.jitSeconds, warmUpSeconds: 0 });
  }
  const latencies = await measureRounds(single, schedule);
  report("One caller on a member, six fixed shards", latencyTable(latencies));
  return tables;
}

export const transactions: Workload = {
  name: "transactions",
  title: "Transfers on three processes, beside etcd and WATCH/MULTI on Redis",
  async run({ directory, peers, plan }) {
    if (plan === undefined) throw new Error("this workload needs the headline's options");
    const { contenders, timing, peersFolder, profileFolder } = plan;
    const available: readonly string[] = ["members", "clients", ...peers.found];
    const environment = { directory, network: LOOPBACK, peersFolder, profileFolder };
    const names = contenders.filter((name) => available.includes(name));
    const started = await Promise.allSettled(names.map((name) => deploy(name, environment)));
    const deployments = started.flatMap((it) => (it.status === "fulfilled" ? [it.value] : []));
    try {
      for (const it of started) if (it.status === "rejected") throw it.reason;
      return await measure(deployments, timing);
    } finally {
      await Promise.all(deployments.map((deployment) => deployment.stop()));
    }
  },
};
