/**
 * Runs the chaos tests in test/chaos/ on real processes, with consecutive seeds, until one fails.
 *
 * ```
 * npm run test:chaos -- [--seconds N] [--seed N] [--nodes N] [--rounds N]
 *                       [--faults "kill,leave"] [--against FOLDER]
 *                       [--local-reads | --client-reads | --transactions | --queue | --indexes |
 *                        --restore-points | --shop | --disasters]
 * ```
 *
 * With `--against`, processes start on an earlier checkout's build and are upgraded one by one.
 * With `--local-reads`, followers answer frequent reads under leases.
 * With `--client-reads`, a client and the processes of a shared node do, with one and three voters.
 * With `--transactions`, the load is transactions, whose histories Porcupine judges. It needs Go.
 * With `--queue`, workers run behind a backlog while transactions add jobs.
 * With `--indexes`, keys race for unique terms, and every index is compared with a scan.
 * With `--restore-points`, random points of a transfer load are restored. It needs `minio`.
 * With `--shop`, a shop uses all features together, and faults begin while the cluster is founded.
 * With `--disasters`, clusters instead lose their majority permanently and are recovered.
 */
import { resolve } from "node:path";
import { parseArgs } from "node:util";
import { build } from "./build.mjs";
import { ROOT, run, ScriptError, script, step } from "./steps.mjs";

const { values } = parseArgs({
  options: {
    seconds: { type: "string" },
    seed: { type: "string", default: String(Math.floor(Math.random() * 1_000_000)) },
    nodes: { type: "string" },
    faults: { type: "string" },
    against: { type: "string" },
    "local-reads": { type: "boolean" },
    "client-reads": { type: "boolean" },
    transactions: { type: "boolean" },
    queue: { type: "boolean" },
    indexes: { type: "boolean" },
    "restore-points": { type: "boolean" },
    shop: { type: "boolean" },
    disasters: { type: "boolean" },
    rounds: { type: "string", default: "1" },
  },
});

/** Each has a test file of its name. */
const LOADS = [
  "local-reads",
  "client-reads",
  "transactions",
  "queue",
  "indexes",
  "restore-points",
  "shop",
];

await script(async () => {
  const unused = ["seconds", "nodes", "faults", "against", ...LOADS].find((name) => name in values);
  if (values.disasters && unused !== undefined)
    throw new ScriptError(`--disasters takes only --seed and --rounds: leave --${unused} out`);
  const chosen = LOADS.filter((name) => name in values).map((name) => `--${name}`);
  if (chosen.length > 1) throw new ScriptError(`${chosen.join(" and ")} cannot be combined`);
  await build();
  const first = Number(values.seed);
  for (let seed = first; seed < first + Number(values.rounds); seed++) {
    await step(`chaos, seed ${seed}`, () => chaos(seed));
  }
});

/** @param {number} seed */
function chaos(seed) {
  const { seconds = "60", nodes, faults, against } = values;
  const env = {
    ...process.env,
    RAFT_KV_TEST_LONG: "1",
    RAFT_KV_TEST_SEED: String(seed),
    RAFT_KV_CHAOS_SECONDS: seconds,
    ...(faults !== undefined && { RAFT_KV_CHAOS_FAULTS: faults }),
    ...(against !== undefined && { RAFT_KV_CHAOS_AGAINST: resolve(against) }),
    ...(nodes !== undefined && { RAFT_KV_CHAOS_NODES: nodes }),
  };
  const vitest = `${ROOT}node_modules/.bin/vitest`;
  const args = [
    "run",
    ...testNames().map((name) => `test/chaos/${name}.test.ts`),
    "--disable-console-intercept",
  ];
  return run(vitest, [...args, "--maxWorkers=1"], { env });
}

function testNames() {
  if (values["restore-points"]) return ["restore-points.slow", "restore-points-s3.long"];
  return [
    `${values.disasters ? "disasters" : (LOADS.find((name) => name in values) ?? "chaos")}.slow`,
  ];
}
