/** The startup time and memory of a client of three `raft-kv serve` processes. */
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, openStore, type RaftKVFunctions } from "raft-kv";
import { fill } from "../contenders/contender.ts";
import { LOOPBACK } from "../contenders/peers.ts";
import { MEMBERS, startServeCluster } from "../contenders/serve.ts";
import type { Context, Measure, Workload } from "../suite.ts";

const STARTUP_TIMEOUT_MS = 30_000;

async function measureCluster(context: Context, secret?: string): Promise<Measure[]> {
  const directory = join(context.directory, secret === undefined ? "plain" : "secured");
  const access = secret === undefined ? { insecure: true } : { secret };
  const { servers, seeds } = await startServeCluster(directory, LOOPBACK, access);
  try {
    const connection = await connect({ seeds, ...access, connectTimeout: STARTUP_TIMEOUT_MS });
    try {
      const store = await openStore({ kv: connection.kv });
      await waitForReplicas(connection.kv);
      await fill(store);
    } finally {
      await connection.close();
    }
    return await measureStartup(context, seeds, secret);
  } finally {
    await Promise.all(servers.map((server) => server.stop()));
  }
}

/** The store may have been created before the last member joined. */
async function waitForReplicas(kv: RaftKVFunctions): Promise<void> {
  const [name = ""] = await kv.listKeyspaces();
  const signal = AbortSignal.timeout(STARTUP_TIMEOUT_MS);
  while ((await kv.shards(name)).some(({ members }) => members.length < MEMBERS)) {
    await sleep(100, undefined, { signal });
  }
}

async function measureStartup(
  { extent }: Context,
  seeds: readonly string[],
  secret: string | undefined,
): Promise<Measure[]> {
  const times: number[] = [];
  const sizes: number[] = [];
  for (let round = 0; round < extent.rounds; round++) {
    const start = performance.now();
    const child = spawn(
      process.execPath,
      [join(import.meta.dirname, "first-answer.mjs"), ...seeds],
      {
        env: {
          ...process.env,
          RAFT_KV_SECRET: secret,
          RAFT_KV_INSECURE: String(secret === undefined),
        },
        stdio: ["ignore", "pipe", "inherit"],
      },
    );
    child.stdout.once("data", (bytes) => {
      times.push(performance.now() - start);
      sizes.push(Number(String(bytes)) / 2 ** 20);
    });
    const [code] = await once(child, "close");
    if (code !== 0) throw new Error(`the client exited with ${code}`);
  }
  const mode = secret === undefined ? "without TLS" : "with a secret";
  return [
    { what: `process start to first answer, ${mode}`, unit: "ms", values: times, goal: 300 },
    { what: `resident memory added, ${mode}`, unit: "MiB", values: sizes, goal: 30 },
  ];
}

export const client: Workload = {
  name: "client",
  title: "startup time and memory of a client of three servers",
  async run(context) {
    const plain = await measureCluster(context);
    return { cases: [], measures: [...plain, ...(await measureCluster(context, randomUUID()))] };
  },
};
