/**
 * One chaos run: starts node processes with clients, injects faults singly or in pairs, then checks
 * the recorded histories.
 */
import { followerReadsOf, metricOf } from "../integration/node/support/metrics.ts";
import { seeded } from "../integration/node/support/random.ts";
import { eventually, sleep } from "../integration/node/support/waiting.ts";
import {
  type GroupInfo,
  type ProcessOptions,
  waitForReplication,
} from "../integration/process/support/cluster.ts";
import { churn } from "./churn.ts";
import { foundUnderFault } from "./founding.ts";
import { failMinority, OUTAGE_MS_MAX } from "./minority.ts";
import {
  type ActiveFault,
  type ChaosCluster,
  describeGroups,
  FAULTS,
  type Fault,
  type Outage,
  withTimeout,
} from "./nemesis.ts";
import { checkProgress } from "./progress.ts";
import { PointDestination } from "./restore-points.ts";
import { automatic, Sharing } from "./sharing.ts";
import { archiveOptions } from "./shop/backups/archive.ts";
import { ROLE_VARIABLES } from "./shop/features/auditor.ts";
import { shopPolicies } from "./shop/shop.ts";
import { ShopSupervisor } from "./shop/supervisor.ts";
import { ChaosNode, EARLIER } from "./support/chaos-node.ts";
import { checkHistories, readHistories } from "./support/histories.ts";
import { checkQueueHistory, queueFile, readQueueHistory } from "./support/queue-histories.ts";
import { Rollout } from "./support/rollout.ts";
import { Testbed } from "./support/testbed.ts";
import {
  checkLists,
  checkTransactions,
  countOutcomes,
  epochsOf,
  readTransactions,
  transactionFile,
} from "./support/transaction-histories.ts";

export interface Settings {
  readonly seed: number;
  readonly seconds: number;
  /** The number of serving nodes. One client-only node is added. */
  readonly nodes: number;
  /** The faults to inject. Defaults to all supported ones. */
  readonly only?: readonly string[] | undefined;
  /** Turns `localReads` on, adds frequent readers, and finishes the last round of faults. */
  readonly localReads?: boolean;
  /** Adds transactions to a lighter single-key load. Also turns `localReads` on, and finishes the round. */
  readonly transactions?: boolean;
  /** With `transactions`, has Porcupine judge the histories of the lists. It needs Go. */
  readonly porcupine?: boolean;
  /** Adds a queue with a backlog to a lighter single-key load, and finishes the round. */
  readonly queue?: boolean;
  /** Adds races for unique terms, and compares every index with a scan after each fault. */
  readonly indexes?: boolean;
  /** Adds transfers and restore points in this kind of destination, and finishes the round. */
  readonly restorePoints?: "directory" | "s3";
  /** Adds the shop, injects a fault while the cluster is founded, and finishes the round. */
  readonly shop?: boolean;
  say(line: string): void;
}

const KEYS = { registers: 16, counters: 8, keyspaces: ["moving", "still"] };
const FEW_KEYS_PER_SHARD = 6;
const POLICIES = Object.entries({ moving: automatic(16), still: automatic(1) });
const WORK = { ...KEYS, clients: 5, pause: 25, ballast: 1_000 };
/** Few writes and many reads, or leaders would grant no leases. One register has a TTL. */
const READ_HEAVY_WORK = { clients: 2, readEvery: 8, ttl: 800 };
/** A node without replicas forwards every read, which is far more expensive. */
const FORWARDING_WORK = { ...READ_HEAVY_WORK, readEvery: 40 };
const LIGHT_WORK = { clients: 1, pause: 200 };
const CALL_OPTIONS = { timeout: 300, retry: 2, retryInterval: 200 };
const PATIENT = { timeout: 1_000, retry: 30, retryInterval: 200 };
const OPTIONS = {
  heartbeatInterval: 100,
  electionTimeout: 500,
  statsCollectionInterval: 100,
  workflowExecutionInterval: 50,
  shardIneligiblePeriodAfterSplitOrMerge: 100,
  replicaCheckInterval: 500,
  nodePurgeFailureTimeWindow: 10_000,
  nodeProbationPeriod: 0,
};
/** Snapshots are rewritten and the log's files replaced during the faults. */
const SHOP_OPTIONS = { eraseWithin: 30_000 };
/** How long a fault lasts, in milliseconds. */
const LASTS = { least: 300, most: 3_000 };
/** How long recovery may take after a fault is healed. */
const RECOVERY_MS_MAX = 60_000;
const LOCAL_READS_POLL_MS = 100;
const TWO_AT_ONCE = 0.35;

/** Runs the test and returns the violations found. */
export async function runChaos(settings: Settings): Promise<readonly string[]> {
  const { seed, nodes, restorePoints, say } = settings;
  const testbed = await Testbed.make(nodes + 1, String(seed), restorePoints === "s3");
  for (const skipped of testbed.skipped) say(`skipped: ${skipped}`);
  const points = restorePoints && (await PointDestination.open(restorePoints, testbed.directory));
  const run = new Run(settings, testbed, points);
  activeRuns.add(run);
  const faults = await run.all();
  if (faults.length === 0) await end(run, false);
  return faults;
}

const activeRuns = new Set<Run>();

/** Cleans up failed or unfinished runs, keeping their histories. */
export async function endRuns(): Promise<void> {
  for (const run of activeRuns) await end(run, true);
}

async function end(run: Run, keep: boolean): Promise<void> {
  activeRuns.delete(run);
  await Promise.all([...run.nodes, run.instance].map((node) => node?.kill()));
  run.testbed.remove(keep);
  if (keep) console.log(`histories and logs are in ${run.testbed.directory}`);
}

/** Whether all nodes agree on group placement. */
async function agree(nodes: readonly ChaosNode[]): Promise<boolean> {
  const all = await Promise.all(nodes.map((node) => node.call<GroupInfo[]>("groups")));
  const states = all.map((groups) =>
    JSON.stringify(
      groups.map(({ id, members, leaving, isConfirmed }) => [id, members, leaving, isConfirmed]),
    ),
  );
  return new Set(states).size === 1;
}

class Run implements ChaosCluster {
  readonly nodes: readonly ChaosNode[];
  readonly testbed: Testbed;
  readonly random: () => number;
  instance: ChaosNode | undefined;
  private readonly settings: Settings;
  private readonly points: PointDestination | undefined;
  private readonly shop: ShopSupervisor | undefined;
  private isFounding = false;
  private readonly sharing: Sharing;
  /** Counts the splitting faults from the seed. Under an odd one, the halves stay in the shared group. */
  private splits: number;
  /** Whether the last of them has left an explicit policy, which keeps the keyspace from sharing. */
  private hasExplicitPolicy = false;
  /** If replicas moved, several of them may have served one node's stale queries. */
  private haveReplicasMoved = false;
  private readonly outages: Outage[] = [];
  /** The latest counts of follower reads by outcome, for each process and keyspace. */
  /** Whether a leader's engine has answered any node's write. */
  private hasPuts = false;
  private readonly followerReads = new Map<string, Record<string, number>>();

  constructor(settings: Settings, testbed: Testbed, points: PointDestination | undefined) {
    this.settings = settings;
    this.points = points;
    this.testbed = testbed;
    this.random = seeded(settings.seed);
    const { nodeEnvs } = testbed;
    const seeds = nodeEnvs.slice(0, settings.nodes).map(({ address }) => address);
    this.nodes = nodeEnvs.slice(0, -1).map((nodeEnv, at) => {
      const zone = at < settings.nodes ? ("abc"[at % 3] as string) : "callers";
      const isCurrentShop = settings.shop && EARLIER === undefined;
      const own = isCurrentShop && { ...archiveOptions(testbed.directory), ...SHOP_OPTIONS };
      if (points === undefined)
        return new ChaosNode(at, zone, this.withRoles(nodeEnv), { seeds, ...OPTIONS, ...own });
      const environment = { ...nodeEnv.environment, ...points.environment };
      const options = { seeds, ...OPTIONS, backup: points.option, workflowLockPeriod: 5_000 };
      return new ChaosNode(at, zone, { ...nodeEnv, environment }, options);
    });
    this.shop = settings.shop ? new ShopSupervisor(this.nodes, testbed.directory) : undefined;
    this.splits = settings.seed;
    const { queue, indexes, shop } = settings;
    const own = [queue && "jobs", indexes && "users", shop && "products", shop && "packing"];
    const moved = ["moving", ...own.filter((name) => typeof name === "string")];
    this.sharing = new Sharing(() => this.nodes[0]!, moved);
  }

  /** A node without replicas holds no read lease, and starts after the others. */
  get victims(): readonly ChaosNode[] {
    return this.settings.localReads || this.isFounding ? this.serving() : this.nodes;
  }

  async all(): Promise<readonly string[]> {
    await (this.shop === undefined ? this.start() : this.startUnderFault(this.shop));
    await waitForReplication(this.nodes, this.settings.nodes);
    this.settings.say(`${this.nodes.length} nodes are up`);
    await this.injectFaults();
    await this.resumeSharing();
    await this.sharing.finish(this.settings.say);
    await this.waitForLocalReads();
    const ofShop = (await this.shop?.finish(this.settings.say)) ?? [];
    const unread = await this.quiesce();
    const wrong = [...ofShop, ...this.nodes.flatMap(({ faults }) => faults), ...this.longOutages()];
    if (this.settings.localReads && !this.totalReads().byEngine)
      wrong.push("no forwarded read was answered by a leader's engine");
    if (this.settings.transactions) wrong.push(...(await this.finishTransactions()));
    if (this.settings.queue) wrong.push(...(await this.finishQueue()));
    if (this.points !== undefined) {
      await Promise.all(this.nodes.map((node) => node.kill()));
      wrong.push(...(await this.points.checkAll(this.random, this.settings.say)));
    }
    return [...unread, ...wrong, ...this.checkRecorded()];
  }

  private async start(): Promise<void> {
    await Promise.all(this.serving().map((node) => node.activate()));
    for (const node of this.nodes) await this.begin(node);
  }

  private async startUnderFault(shop: ShopSupervisor): Promise<void> {
    this.isFounding = true;
    this.haveReplicasMoved = true;
    const hasAcknowledged = () => shop.acknowledged() > 0;
    const what = await foundUnderFault({ cluster: this, members: this.serving(), hasAcknowledged });
    this.isFounding = false;
    this.settings.say(`at the founding: ${what}`);
    for (const node of this.nodes) if (!node.isRunning) await this.restart(node);
    await this.checkRecovery(what);
  }

  async restart(node: ChaosNode): Promise<void> {
    const end = performance.now() + RECOVERY_MS_MAX;
    // While the last old member is away, the others may enable a feature level that excludes it.
    if (this.nodes.every((it) => it === node || it.build === undefined)) node.build = undefined;
    for (;;) {
      await node.kill();
      try {
        await this.begin(node);
        return;
      } catch (error) {
        // Rejoining may fail while other nodes are down, but the process must not crash.
        if (performance.now() < end && node.faults.length === 0) {
          this.settings.say(`node ${node.index} is started again: ${error}`);
          continue;
        }
        throw new Error(
          `node ${node.index} cannot come back: ${error}${await describeGroups(this)}`,
        );
      }
    }
  }

  /** The shop's cluster has a secret and a role, unless some of its members run 0.5.0. */
  private withRoles(nodeEnv: ChaosNode["nodeEnv"]): ChaosNode["nodeEnv"] {
    if (!this.settings.shop || EARLIER !== undefined) return nodeEnv;
    return { ...nodeEnv, environment: { ...nodeEnv.environment, ...ROLE_VARIABLES } };
  }

  async startInstance(options: ProcessOptions): Promise<ChaosNode> {
    const index = this.nodes.length;
    const seeds = this.serving().map(({ address }) => address);
    const zone = "abc"[Math.floor(this.random() * 3)] as string;
    const nodeEnv = this.withRoles(this.testbed.nodeEnvs[index]!);
    this.instance = new ChaosNode(index, zone, nodeEnv, { seeds, ...OPTIONS, ...options });
    this.instance.build = undefined;
    await this.instance.activate();
    await this.chooseModules(this.instance);
    await this.instance.call("open", POLICIES, this.hasLocalReads);
    return this.instance;
  }

  async setSplitting(isSplitting: boolean): Promise<void> {
    if (isSplitting) this.hasExplicitPolicy = this.splits++ % 2 === 0;
    const moving = this.hasExplicitPolicy
      ? { maxShards: 16, maxKeysPerShard: isSplitting ? FEW_KEYS_PER_SHARD : 1_000_000 }
      : automatic(16, isSplitting ? 4 : 1);
    await this.setPolicies({ moving, ...(this.shop && shopPolicies(isSplitting)) });
  }

  /** An explicit policy merges at once, so it stays until the cluster has recovered. */
  private async resumeSharing(): Promise<void> {
    if (!this.hasExplicitPolicy) return;
    this.hasExplicitPolicy = false;
    await this.setPolicies(Object.fromEntries(POLICIES));
  }

  private async setPolicies(byKeyspace: Readonly<Record<string, unknown>>): Promise<void> {
    const policies = Object.entries(byKeyspace);
    const calls = this.nodes
      .filter(({ isRunning }) => isRunning)
      .map((node) => Promise.all(policies.map((it) => node.call("kv.setKeyspacePolicy", ...it))));
    // One success is enough, and a paused node does not respond.
    await withTimeout(Promise.any(calls).catch(() => undefined));
  }

  async setWorking(isWorking: boolean): Promise<void> {
    const nodes = this.nodes.filter(({ isRunning }) => isRunning);
    await Promise.all(
      nodes.map(async (node) => {
        // A paused node handles these calls when it resumes.
        await withTimeout(node.call("stopWork"));
        if (isWorking) await withTimeout(this.work(node));
      }),
    );
  }

  private get hasLocalReads(): boolean {
    return this.settings.localReads === true || this.settings.transactions === true;
  }

  private serving(): readonly ChaosNode[] {
    return this.nodes.slice(0, this.settings.nodes);
  }

  async begin(node: ChaosNode): Promise<void> {
    const isServing = node.index < this.settings.nodes;
    if (!node.isRunning) await node.activate();
    await this.chooseModules(node);
    if (isServing) await node.call("open", POLICIES, this.hasLocalReads);
    await this.work(node);
  }

  /** With `localReads`, the keyspace that splits is the plain store, which has them by default. */
  private async chooseModules(node: ChaosNode): Promise<void> {
    if (this.settings.localReads) await node.call("useStore", "moving");
  }

  private async work(node: ChaosNode): Promise<void> {
    const { nodes, localReads, transactions, queue, indexes, shop } = this.settings;
    const isServing = node.index < nodes;
    const reads = isServing ? READ_HEAVY_WORK : FORWARDING_WORK;
    const isLight = transactions || queue || indexes || shop || this.points !== undefined;
    const mix = { ...(localReads && reads), ...(isLight && LIGHT_WORK) };
    await node.call("work", { ...WORK, ...mix, callOptions: CALL_OPTIONS });
    if (transactions) await node.call("transact", this.transactionFiles()[node.index], !isServing);
    if (this.points) await node.call("transfer", this.transactionFiles()[node.index]);
    if (queue && isServing) await node.call("useQueue", this.queueFiles()[node.index]);
    if (indexes) await node.call("useIndexes", !isServing);
    await this.shop?.start(node);
  }

  private queueFiles(): string[] {
    return this.testbed.nodeEnvs.map(({ history }) => queueFile(history));
  }

  /** Runs the remaining jobs, and checks that none was lost. */
  private async finishQueue(): Promise<string[]> {
    const left = await this.nodes[0]?.call<number>("drainQueue", RECOVERY_MS_MAX);
    const history = readQueueHistory(this.queueFiles());
    this.settings.say(`jobs: ${history.added.size} added, ${history.ran.size} ran`);
    return left === 0 ? checkQueueHistory(history) : [`${left} jobs are left`];
  }

  private transactionFiles(): string[] {
    return this.testbed.nodeEnvs.map(({ history }) => transactionFile(history));
  }

  /** Reads all accounts and lists once more, which also needs their locks, and checks them. */
  private async finishTransactions(): Promise<string[]> {
    const files = this.transactionFiles();
    await this.nodes[0]?.call("finishTransactions", epochsOf(readTransactions(files)));
    const calls = readTransactions(files);
    await this.countFollowerReads();
    const { say } = this.settings;
    say(`transactions: ${JSON.stringify(countOutcomes(calls))}`);
    if (!this.settings.porcupine) return checkTransactions(calls);
    say(`Porcupine judges ${epochsOf(calls).length} histories`);
    return [...checkTransactions(calls), ...checkLists(calls, this.testbed.directory)];
  }

  /** With `localReads`, waits until followers answer reads of every keyspace. */
  private async waitForLocalReads(): Promise<void> {
    if (!this.hasLocalReads) return;
    await this.countFollowerReads();
    // Transactions leave leases intermittent.
    if (this.settings.transactions && this.totalReads().local) return;
    const before = KEYS.keyspaces.map((keyspace) => this.totalReads(keyspace).local ?? 0);
    const haveGrown = async () => {
      await sleep(LOCAL_READS_POLL_MS);
      await this.countFollowerReads();
      return KEYS.keyspaces.every((name, at) => (this.totalReads(name).local ?? 0) > before[at]!);
    };
    await eventually("local reads on followers", haveGrown, RECOVERY_MS_MAX).catch((error) => {
      throw new Error(`${error.message}: ${JSON.stringify(this.totalReads())}`);
    });
  }

  private async countFollowerReads(): Promise<void> {
    for (const node of this.serving()) {
      const metrics = await node.call<string>("fleet.metrics");
      this.hasPuts ||= metricOf(metrics, "engine_writes_total") > 0;
      for (const keyspace of KEYS.keyspaces) {
        const byEngine = metricOf(metrics, `engine_reads_total\\{keyspace="${keyspace}"\\}`);
        const counts = { ...followerReadsOf(metrics, keyspace), byEngine };
        this.followerReads.set(`${keyspace}/${node.processId}`, counts);
      }
    }
  }

  /** The follower reads of one keyspace, or of all, by outcome. */
  private totalReads(keyspace = ""): Record<string, number> {
    const totals: Record<string, number> = {};
    for (const [name, counts] of this.followerReads) {
      if (!name.startsWith(keyspace)) continue;
      for (const [outcome, count] of Object.entries(counts))
        if (count > 0) totals[outcome] = (totals[outcome] ?? 0) + count;
    }
    return totals;
  }

  /** Injects faults in shuffled rounds, each kind once per round. */
  private async injectFaults(): Promise<void> {
    const { seconds, only, say } = this.settings;
    const own = this.points?.faults ?? this.shop?.faults ?? [];
    const wanted = [...FAULTS, failMinority, churn, ...own].filter(
      ({ name }) => only?.includes(name) ?? true,
    );
    const possible = wanted.filter((fault) => {
      const why = fault.missing?.(this);
      if (why !== undefined) say(`skipped: ${fault.name}: ${why}`);
      return why === undefined;
    });
    const rollout = new Rollout(this.nodes, {
      random: this.random,
      say,
      restart: (node) => this.restart(node).then(() => this.checkRecovery("an upgrade")),
    });
    const start = performance.now();
    const progress = () => (performance.now() - start) / (seconds * 1000);
    const { queue, indexes, restorePoints, shop } = this.settings;
    const finishesRound = this.hasLocalReads || queue || indexes || restorePoints || shop;
    let left: Fault[] = [];
    let isUpgrading = false;
    while (progress() < 1 || isUpgrading || (finishesRound && left.length > 0)) {
      await this.waitForLocalReads();
      if (left.length === 0) left = this.shuffled(possible);
      const first = left.pop() as Fault;
      const second = left.at(-1);
      const isPair =
        this.random() < TWO_AT_ONCE &&
        !first.isExclusive &&
        second !== undefined &&
        !second.isExclusive;
      const faults = [first, ...(isPair ? [left.pop() as Fault] : [])];
      if (faults[1]?.isEndedFirst) faults.reverse();
      const whats = await this.injectAndHeal(faults);
      const at = ((performance.now() - start) / 1000).toFixed(0);
      say(`${at.padStart(4)} s  ${whats.join("; ")}`);
      const wrong = this.nodes.flatMap((node) => node.faults);
      if (wrong.length > 0) throw new Error(wrong.join("\n"));
      isUpgrading = await rollout.advance(progress());
    }
    await rollout.confirm(this.nodes[0]!);
  }

  private async injectAndHeal(faults: readonly Fault[]): Promise<string[]> {
    const begun: ActiveFault[] = [];
    if (faults.some(({ movesReplicas }) => movesReplicas)) this.haveReplicasMoved = true;
    await this.resumeSharing();
    // These faults begin with a fully replicated cluster, which a move's new group is not.
    if (!faults.some((it) => it.movesReplicas || it === failMinority))
      await this.sharing.startMoves();
    this.shop?.archive?.copyDuring(faults);
    for (const fault of faults) begun.push(await fault.begin(this));
    for (const { outage, haveReplicasMoved } of begun) {
      if (haveReplicasMoved) this.haveReplicasMoved = true;
      if (outage !== undefined) this.outages.push(outage);
    }
    await sleep(LASTS.least + this.random() * (LASTS.most - LASTS.least));
    for (const fault of begun) await fault.end();
    const whats = begun.map(({ what }) => what);
    await this.checkRecovery(whats.join("; "));
    return whats;
  }

  private async checkRecovery(after: string): Promise<void> {
    await this.waitForRecovery(after);
    await checkProgress(this.nodes, `after: ${after}`);
    if (this.settings.indexes) await this.compareIndexes(after);
    await this.shop?.check(after);
    await this.points?.checkAfter(this, after);
  }

  /** Stops the writers, compares the indexes, and changes the keyspaces' number of shards. */
  private async compareIndexes(after: string): Promise<void> {
    const [first] = this.nodes as [ChaosNode];
    const counts = await Promise.all(this.nodes.map((node) => node.call("stopIndexWork")));
    const problems = await first.call<string[]>("compareIndexes", RECOVERY_MS_MAX);
    if (problems.length > 0) throw new Error([`after: ${after}`, ...problems].join("\n"));
    const shards = await first.call("reshardIndexes");
    this.settings.say(`the indexes match on ${shards} shards; writes: ${JSON.stringify(counts)}`);
    for (const node of this.nodes) await node.call("useIndexes", node.index >= this.settings.nodes);
  }

  /** Waits until every node can read each kind of key and all agree on placement. */
  private async waitForRecovery(after: string): Promise<void> {
    const probe = { registers: 2, counters: 1, keyspaces: KEYS.keyspaces };
    for (const node of this.nodes) {
      let unread: readonly string[] = [];
      const reads = async () => {
        unread = await node.call<string[]>("sweep", probe, PATIENT);
        return unread.length === 0;
      };
      const what = `node ${node.index} answers after: ${after}`;
      await eventually(what, reads, RECOVERY_MS_MAX).catch(async (error: Error) => {
        throw new Error([error.message, ...unread, await describeGroups(this)].join("\n"));
      });
    }
    const what = `all nodes have one state of the fleet after: ${after}`;
    await eventually(what, () => agree(this.nodes), RECOVERY_MS_MAX).catch(async (error: Error) => {
      throw new Error(`${error.message}${await describeGroups(this)}`);
    });
  }

  /** Stops all clients, and reads every key at every node. */
  private async quiesce(): Promise<string[]> {
    for (const node of this.nodes) await node.call("stopWork");
    await waitForReplication(this.nodes, this.settings.nodes);
    const unread: string[] = [];
    for (const node of this.nodes) {
      const failures = await node.call<string[]>("sweep", KEYS, PATIENT);
      unread.push(
        ...failures.map((text) => `in the end node ${node.index} could not read ${text}`),
      );
    }
    return unread;
  }

  /** The outages that exceeded the bound. */
  private longOutages(): readonly string[] {
    const longest = Math.max(0, ...this.outages.map(({ milliseconds }) => milliseconds));
    this.settings.say(`a living majority served again within ${longest} ms`);
    const tooLong = this.outages.filter(({ milliseconds }) => milliseconds > OUTAGE_MS_MAX);
    return tooLong.map(({ what }) => `more than ${OUTAGE_MS_MAX} ms: ${what}`);
  }

  private checkRecorded(): readonly string[] {
    const { nodeEnvs, directory } = this.testbed;
    const histories = readHistories(nodeEnvs.slice(0, -1).map(({ history }) => history));
    const text = Object.entries(histories.counts).map(([name, count]) => `${count} ${name}`);
    this.settings.say(`what the clients saw: ${text.join(", ")}`);
    if (this.hasLocalReads)
      this.settings.say(`reads on followers: ${JSON.stringify(this.totalReads())}`);
    const start = performance.now();
    const haveMoved =
      this.haveReplicasMoved ||
      this.sharing.hasMoved("still_0") ||
      this.nodes.some(({ hasSeenPurge }) => hasSeenPurge);
    const faults = checkHistories(histories, directory, haveMoved ? [] : ["still"]);
    const seconds = ((performance.now() - start) / 1000).toFixed(1);
    const keys = histories.operations.size;
    this.settings.say(
      `${keys} keys checked in ${seconds} s: ${faults.length === 0 ? "passed" : "FAILED"}`,
    );
    const expectsPuts = this.settings.localReads === true && EARLIER === undefined;
    return expectsPuts && !this.hasPuts ? [...faults, "no write of the store was a put"] : faults;
  }

  private shuffled<T>(all: readonly T[]): T[] {
    const order = all.map((one) => ({ one, at: this.random() }));
    return order.sort((a, b) => a.at - b.at).map(({ one }) => one);
  }
}
