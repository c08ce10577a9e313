/** Exactly-once writes and bounded resources while thousands of clients come and go. */
import { expect, onTestFinished, test } from "vitest";
import { connect, type RaftKVFunctions } from "../../../ts/index.ts";
import { freeAddresses } from "../../../ts/tools/testing/cluster/ports.ts";
import { type Server, serve } from "../cli/servers.ts";
import { json, raftKv } from "../cli/support.ts";
import { collect, sleep } from "../node/support/waiting.ts";
import { programPath, type Running, scratchDirectory, start } from "./support/programs.ts";

const WAVES = 20;
const CLIENTS_PER_WAVE = 100;
const WRITES_PER_CLIENT = 5;
/** No member restarts in the second half, since that would hide a leak. */
const WAVES_WITH_FAILOVER = [0, 2, 4, 6];
const MIB = 2 ** 20;
const PATIENT = { timeout: 60_000, interval: 200 };

interface Usage {
  readonly rss: number;
  readonly heapUsed: number;
  readonly files: number;
}

/** Three `raft-kv serve` processes. */
class Cluster {
  readonly seeds: string[];
  readonly members: Server[] = [];
  private readonly directories: string[];

  constructor(seeds: string[]) {
    this.seeds = seeds;
    this.directories = seeds.map(() => scratchDirectory());
  }

  async start(at: number): Promise<void> {
    const network = ["--listen", this.seeds[at]!, "--seeds", this.seeds.join()];
    const files = ["--data", this.directories[at]!, "--module", programPath("ledger.mjs")];
    this.members[at] = await serve([...network, ...files]);
  }

  async restart(killed: Server): Promise<void> {
    await killed.ended;
    await this.start(this.members.indexOf(killed));
  }

  async leader(kv: RaftKVFunctions): Promise<Server> {
    for (; ; await sleep(100)) {
      const [shard] = await kv.shards("ledger");
      const leader = this.members.find(({ node }) => node === shard!.leader);
      if (leader !== undefined) return leader;
    }
  }

  /** Asserts that the three members are the only nodes, and the ledger's voters. */
  async expectMembers(kv: RaftKVFunctions, names: string[]): Promise<void> {
    const nodes = await json(raftKv(["nodes", "--json", "--connect", this.members[0]!.admin]));
    expect((nodes as { name: string }[]).map(({ name }) => name).sort()).toEqual(names);
    expect(await votersOf(kv)).toEqual(names);
  }

  usage(): Promise<Usage[]> {
    const label = crypto.randomUUID();
    return Promise.all(
      this.members.map(async (member) => {
        member.send(label);
        return JSON.parse(await member.line((line) => line.includes(label)));
      }),
    );
  }

  async clients(name: string, count: number): Promise<Running> {
    const clients = start("ledger-clients.mjs", [this.seeds.join(), name, String(count)]);
    await printed(clients, "connected");
    return clients;
  }
}

async function votersOf(kv: RaftKVFunctions): Promise<string[]> {
  return [...(await kv.shards("ledger"))[0]!.members].sort();
}

function printed(child: Running, prefix: string): Promise<string> {
  return child.line((line) => line.startsWith(prefix));
}

/**
 * Freezes a client whose write is committed but unanswered, so that it must retry when it resumes.
 * The followers read the entry only after its leader has died.
 */
async function pauseMidWrite(cluster: Cluster, kv: RaftKVFunctions): Promise<[Running, string]> {
  for (let attempt = 0; attempt < 10; attempt++) {
    const client = await cluster.clients(`paused-${attempt}`, 1);
    const key = `paused-${attempt}/0/unanswered`;
    client.send("before 1");
    await printed(client, "finished before");
    const leader = await cluster.leader(kv);
    const followers = cluster.members.filter((member) => member !== leader);
    for (const { process } of followers) process.kill("SIGSTOP");
    client.send("unanswered 1");
    await Promise.race([printed(leader, `executing ${key}`), sleep(1_000)]);
    client.process.kill("SIGSTOP");
    await sleep(200);
    leader.process.kill("SIGKILL");
    await leader.ended;
    for (const { process } of followers) process.kill("SIGCONT");
    await cluster.restart(leader);
    if ((await kv.query("ledger", key, null, { retry: 100 })) === 1) return [client, key];
    client.process.kill("SIGKILL");
  }
  throw new Error("the write never reached the followers");
}

test("2,000 clients vanish, one is paused and leaders die: every write applies once", async () => {
  const cluster = new Cluster(await freeAddresses(3));
  await Promise.all([0, 1, 2].map((at) => cluster.start(at)));
  const names = cluster.members.map(({ node }) => node).sort();
  const observer = await connect({ seeds: cluster.seeds, logger: null });
  onTestFinished(() => observer.close());
  const { kv } = observer;
  await expect.poll(() => votersOf(kv), PATIENT).toEqual(names);
  const [paused, pausedKey] = await pauseMidWrite(cluster, kv);

  const acknowledged = new Set<string>();
  let halfway: Usage[] = [];
  for (let wave = 0; wave < WAVES; wave++) {
    if (wave === WAVES / 2) halfway = await cluster.usage();
    const clients = await cluster.clients(`wave-${wave}`, CLIENTS_PER_WAVE);
    clients.onLine(
      (line) => line.startsWith("acknowledged") && acknowledged.add(line.split(" ")[1]!),
    );
    await cluster.expectMembers(kv, names);
    const victim = WAVES_WITH_FAILOVER.includes(wave) ? await cluster.leader(kv) : undefined;
    clients.send(`complete ${WRITES_PER_CLIENT}`);
    await printed(clients, "acknowledged");
    victim?.process.kill("SIGKILL");
    await printed(clients, "finished complete");
    clients.send("interrupted 1");
    await clients.line((line) => line.includes("/interrupted"));
    clients.process.kill("SIGKILL");
    await clients.ended;
    if (victim !== undefined) await cluster.restart(victim);
  }

  const mostFiles = async () => Math.max(...(await cluster.usage()).map(({ files }) => files));
  await expect.poll(mostFiles, PATIENT).toBeLessThan(CLIENTS_PER_WAVE);
  for (const [at, { heapUsed, rss }] of (await cluster.usage()).entries()) {
    expect.soft(heapUsed - halfway[at]!.heapUsed).toBeLessThan(4 * MIB);
    expect.soft(rss - halfway[at]!.rss).toBeLessThan(48 * MIB);
  }

  paused.process.kill("SIGCONT");
  expect(await printed(paused, `acknowledged ${pausedKey}`)).toBe(`acknowledged ${pausedKey} 1`);
  paused.send("after 1");
  await printed(paused, "finished after");

  const keys = (await collect(kv.keys("ledger"))) as string[];
  const isComplete = (key: string) => key.endsWith("/complete");
  expect(keys.filter(isComplete)).toHaveLength(WAVES * CLIENTS_PER_WAVE);
  expect([...acknowledged].filter((key) => !keys.includes(key))).toEqual([]);
  for (const key of keys) {
    expect(await kv.query("ledger", key, null), key).toBe(isComplete(key) ? WRITES_PER_CLIENT : 1);
  }
  await cluster.expectMembers(kv, names);
}, 600_000);
