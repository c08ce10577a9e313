/**
 * A chaos run for lease holders without a replica. The first machine runs a shared node with three
 * processes, further machines run ordinary members, and the last one runs a client.
 */
import { pick, seeded } from "../integration/node/support/random.ts";
import { eventually, sleep } from "../integration/node/support/waiting.ts";
import type { GroupInfo } from "../integration/process/support/cluster.ts";
import { type ActiveFault, withTimeout } from "./nemesis.ts";
import type { Settings } from "./run.ts";
import { automatic, Sharing } from "./sharing.ts";
import { ChaosNode } from "./support/chaos-node.ts";
import { checkHistories, readHistories } from "./support/histories.ts";
import { Rollout } from "./support/rollout.ts";
import { Testbed } from "./support/testbed.ts";

const SHARED_PROCESSES = 3;
const KEYS = { registers: 8, counters: 4, keyspaces: ["moving", "still"] };
const POLICIES = Object.entries({ moving: automatic(3), still: automatic(1) });
const CALL_OPTIONS = { timeout: 500, retry: 2, retryInterval: 200 };
const PATIENT = { timeout: 1_000, retry: 30, retryInterval: 200 };
/** Few writes and many reads, or leaders would grant no leases. One register has a TTL. */
const WORK = { ...KEYS, clients: 1, pause: 40, ballast: 200, ttl: 800, callOptions: CALL_OPTIONS };
const READ_EVERY_MS = 8;
const OPTIONS = {
  heartbeatInterval: 100,
  electionTimeout: 500,
  statsCollectionInterval: 100,
  workflowExecutionInterval: 50,
  shardIneligiblePeriodAfterSplitOrMerge: 100,
  nodeProbationPeriod: 0,
};
/** How long a fault lasts, in milliseconds. Some end within a lease. */
const LASTS = { least: 100, most: 1_200 };
const RECOVERY_MS_MAX = 90_000;
const POLL_MS = 100;
const WALL_JUMP_SECONDS_MAX = 7_200;

/** A process's reads under a client's lease, by keyspace; `null` while it is a member. */
type LeasedReads = Readonly<Record<string, number>> | null;

const activeRuns = new Set<HolderRun>();

/** Runs the test and returns the violations found. */
export async function runHolderChaos(settings: Settings): Promise<readonly string[]> {
  const testbed = await Testbed.make(settings.nodes, String(settings.seed));
  for (const skipped of testbed.skipped) settings.say(`skipped: ${skipped}`);
  const run = new HolderRun(settings, testbed);
  activeRuns.add(run);
  const violations = await run.all();
  if (violations.length === 0) await run.end(false);
  return violations;
}

/** Cleans up failed or unfinished runs, keeping their histories. */
export async function endHolderRuns(): Promise<void> {
  for (const run of activeRuns) await run.end(true);
}

class HolderRun {
  private readonly settings: Settings;
  private readonly testbed: Testbed;
  private readonly random: () => number;
  private readonly shared: readonly ChaosNode[];
  private readonly members: readonly ChaosNode[];
  private readonly client: ChaosNode;
  private readonly processes: readonly ChaosNode[];
  private readonly histories: string[] = [];
  /** The latest counts of each process that has run, by its id. */
  private readonly leasedReads = new Map<number | undefined, LeasedReads>();
  private readonly sharing = new Sharing(() => this.sharedMember(), ["moving"]);

  /** A fault returns `undefined` if this machine or layout does not support it. */
  private readonly faults: Record<string, () => Promise<ActiveFault | undefined>> = {
    "kill holder": async () => this.kill(await this.anyHolder()),
    "freeze holder": async () => this.freeze(await this.anyHolder()),
    takeover: async () => this.kill(await this.sharedMember()),
    handover: async () => {
      const member = await this.sharedMember();
      await member.call("close");
      return { ...(await this.kill(member)), what: "closed the shared member" };
    },
    "freeze member": async () => this.freeze(await this.anyMember()),
    "kill member": async () => this.members[0] && this.kill(pick(this.random, this.members)),
    "break connections": async () => {
      const [member, holder] = [await this.anyMember(), await this.anyHolder()];
      await holder.call("cutOff", [await member.call("memberId")]);
      const what = `cut ${this.nameOf(holder)} off from ${this.nameOf(member)}`;
      return { what, end: () => holder.call("cutOff", []) };
    },
    partition: async () => this.partition(),
    "wall clock": async () => this.moveClock(),
    "split and merge": async () => {
      await this.setPolicy({ maxShards: 3, maxKeysPerShard: 4 });
      await this.waitForShards((count) => count > 1);
      const end = async () => {
        await this.setPolicy({ maxShards: 3, maxKeysPerShard: 1_000_000 });
        await this.waitForShards((count) => count === 1);
        await this.setPolicy(automatic(3));
      };
      return { what: "split and merged shards", end };
    },
    "transfer leaders": async () => this.members[0] && this.transferLeaders(),
  };

  constructor(settings: Settings, testbed: Testbed) {
    this.settings = settings;
    this.testbed = testbed;
    this.random = seeded(settings.seed);
    const { nodes } = settings;
    const seeds = testbed.nodeEnvs.slice(0, nodes).map(({ address }) => address);
    const processOn = (machine: number, options: object) => {
      const nodeEnv = testbed.nodeEnvs[machine]!;
      const history = `${nodeEnv.history}.${this.histories.length}`;
      this.histories.push(history);
      const zone = "abc"[machine % 3]!;
      return new ChaosNode(machine, zone, { ...nodeEnv, history }, { seeds, ...options });
    };
    const shared = { ...OPTIONS, shared: true };
    this.shared = Array.from({ length: SHARED_PROCESSES }, () => processOn(0, shared));
    this.members = seeds.slice(1).map((_, at) => processOn(at + 1, OPTIONS));
    this.client = processOn(nodes, { isClient: true });
    this.processes = [...this.shared, ...this.members, this.client];
  }

  async all(): Promise<readonly string[]> {
    await Promise.all([this.shared[0]!, ...this.members].map((node) => node.activate()));
    for (const node of this.processes) await this.begin(node);
    await this.injectFaults();
    await this.sharing.finish(this.settings.say);
    await this.waitForLocalReads();
    for (const node of this.processes) await node.call("stopWork");
    const unread: string[] = [];
    for (const node of this.processes)
      unread.push(...(await node.call<string[]>("sweep", KEYS, PATIENT)));
    const histories = readHistories(this.histories);
    const counts = [...this.leasedReads.values()].flatMap((reads) => Object.values(reads ?? {}));
    this.settings.say(`recorded calls: ${JSON.stringify(histories.counts)}`);
    this.settings.say(`local reads without a replica: ${counts.reduce((a, b) => a + b)}`);
    const violations = checkHistories(histories, this.testbed.directory, []);
    return [...unread, ...this.processes.flatMap(({ faults }) => faults), ...violations];
  }

  async end(keep: boolean): Promise<void> {
    activeRuns.delete(this);
    await Promise.all(this.processes.map((node) => node.kill()));
    this.testbed.remove(keep);
    if (keep) console.log(`histories and logs are in ${this.testbed.directory}`);
  }

  private async begin(node: ChaosNode): Promise<void> {
    if (!node.isRunning) await node.activate();
    await node.call("useStore", "moving");
    await node.call("open", POLICIES, true);
    await node.call("work", { ...WORK, readEvery: READ_EVERY_MS });
  }

  /** Injects faults in shuffled rounds, each kind once per round. */
  private async injectFaults(): Promise<void> {
    const { seconds, only, say } = this.settings;
    const names = Object.keys(this.faults).filter((name) => only?.includes(name) ?? true);
    const rollout = new Rollout(this.processes, {
      random: this.random,
      say,
      restart: (node) => this.restart(node),
    });
    const start = performance.now();
    const progress = () => (performance.now() - start) / (seconds * 1000);
    let isUpgrading = false;
    do {
      const order = names.map((name) => ({ name, at: this.random() }));
      for (const { name } of order.sort((a, b) => a.at - b.at)) {
        await this.waitForLocalReads();
        await this.sharing.startMoves();
        const fault = await this.faults[name]!();
        if (fault === undefined) {
          say(`skipped: ${name}`);
          continue;
        }
        await sleep(LASTS.least + this.random() * (LASTS.most - LASTS.least));
        await fault.end();
        say(`${((performance.now() - start) / 1000).toFixed(0).padStart(4)} s  ${fault.what}`);
        isUpgrading = await rollout.advance(progress());
      }
    } while (progress() < 1 || isUpgrading);
    await rollout.confirm(await this.sharedMember());
  }

  /** Waits until the client and the shared processes but the member read each keyspace locally. */
  private async waitForLocalReads(): Promise<void> {
    const count = () =>
      Promise.all(
        [...this.shared, this.client].map(async (node) => {
          const reads = await node.call<LeasedReads>("leasedReads", KEYS.keyspaces);
          if (reads !== null) this.leasedReads.set(node.processId, reads);
          return reads;
        }),
      );
    const before = await count();
    const haveGrown = async () => {
      await sleep(POLL_MS);
      const grown = (await count()).filter((reads, at) =>
        KEYS.keyspaces.every((name) => (reads?.[name] ?? 0) > (before[at]?.[name] ?? 0)),
      );
      return grown.length >= SHARED_PROCESSES;
    };
    await eventually("local reads without a replica", haveGrown, RECOVERY_MS_MAX).catch(
      async (error: Error) => {
        throw new Error(`${error.message}: ${JSON.stringify([before, await count()])}`);
      },
    );
  }

  private sharedMember(): Promise<ChaosNode> {
    const find = async () => {
      const roles = await Promise.all(this.shared.map((node) => node.call("leasedReads", [])));
      return this.shared[roles.indexOf(null)];
    };
    return eventually("a member of the shared node", find, RECOVERY_MS_MAX);
  }

  private async anyMember(): Promise<ChaosNode> {
    return pick(this.random, [await this.sharedMember(), ...this.members]);
  }

  private async anyHolder(): Promise<ChaosNode> {
    const member = await this.sharedMember();
    return pick(this.random, [...this.shared.filter((node) => node !== member), this.client]);
  }

  private nameOf(node: ChaosNode): string {
    if (node === this.client) return "the client";
    const at = this.shared.indexOf(node);
    return at < 0 ? `member ${node.index}` : `shared process ${at}`;
  }

  private async kill(node: ChaosNode): Promise<ActiveFault> {
    await node.kill();
    return { what: `killed ${this.nameOf(node)}`, end: () => this.restart(node) };
  }

  private async restart(node: ChaosNode): Promise<void> {
    const restart = async () => {
      await node.kill();
      // Starting fails while no member answers.
      return this.begin(node).then(
        () => true,
        (error) => void this.settings.say(`${this.nameOf(node)} is started again: ${error}`),
      );
    };
    await eventually("a restart", restart, RECOVERY_MS_MAX);
  }

  private freeze(node: ChaosNode): ActiveFault {
    node.signal("SIGSTOP");
    return { what: `froze ${this.nameOf(node)}`, end: async () => node.signal("SIGCONT") };
  }

  /** Silently drops the packets to or from one machine. */
  private partition(): ActiveFault | undefined {
    const { network, nodeEnvs } = this.testbed;
    if (network === undefined) return undefined;
    const machines = nodeEnvs.map((_, at) => at);
    const [victim, isInwards] = [pick(this.random, machines), this.random() < 0.5];
    const set = (isPassing: boolean) => {
      for (const other of machines.filter((it) => it !== victim)) {
        if (isInwards) network.setPassing(other, victim, isPassing);
        else network.setPassing(victim, other, isPassing);
      }
    };
    set(false);
    const what = `dropped the packets ${isInwards ? "to" : "from"} machine ${victim}`;
    return { what, end: async () => set(true) };
  }

  /** Moves the clock of each machine by a different amount. */
  private moveClock(): ActiveFault | undefined {
    const { wallClocks, nodeEnvs } = this.testbed;
    if (wallClocks === undefined) return undefined;
    const jumps = nodeEnvs.map(() => Math.floor((2 * this.random() - 1) * WALL_JUMP_SECONDS_MAX));
    const set = (factor: number) => {
      for (const [machine, seconds] of jumps.entries())
        wallClocks.setJump(machine, seconds * factor);
    };
    set(1);
    return { what: `moved the wall clocks by ${jumps.join(", ")} s`, end: async () => set(0) };
  }

  private async transferLeaders(): Promise<ActiveFault> {
    for (const node of [await this.sharedMember(), ...this.members]) {
      for (const { id, role, leader, voters = [] } of await node.call<GroupInfo[]>("groups")) {
        const others = voters.filter((voter) => voter !== leader);
        if (role !== "leader" || others.length === 0) continue;
        await withTimeout(node.call("transferLeader", id, pick(this.random, others)).catch(String));
      }
    }
    return { what: "transferred the leaders", end: async () => undefined };
  }

  private async setPolicy(policy: object): Promise<void> {
    await this.shared[0]!.call("kv.setKeyspacePolicy", "moving", policy);
  }

  private async waitForShards(isWanted: (count: number) => boolean): Promise<void> {
    const hasShards = async () =>
      isWanted((await this.client.call<unknown[]>("kv.shards", "moving")).length);
    await eventually("a split or merge", hasShards, RECOVERY_MS_MAX);
  }
}
