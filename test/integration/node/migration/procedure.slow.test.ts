/** The procedures of the migration guide, forward and back, while every node serves calls. */
import { setTimeout as sleep } from "node:timers/promises";
import { expect, it } from "vitest";
import { RaftKVError } from "../../../../ts/index.ts";
import {
  CLOSED_CENTS,
  CLOSED_ORDERS,
  type Cluster,
  deployCanary,
  type ReleaseName,
  startWithOrders,
} from "./deployments.ts";
import type { Service } from "./releases.ts";

const OPEN_ORDERS = 8;
const CLOSED_REVENUE = CLOSED_ORDERS.length * CLOSED_CENTS;
const PAUSE_MS = 20;

function isInterruption(error: unknown): boolean {
  if (!(error instanceof RaftKVError) || error.code === "INDEX_NOT_READY") return false;
  return error.action === "retry" || error.code === "CLOSED" || error.code === "NOT_ACTIVE";
}

/** One user for each node, who adds a cent to an order, and checks the revenue and the index. */
class Load implements AsyncDisposable {
  private readonly cluster: Cluster;
  private readonly users: Promise<unknown>;
  private readonly rounds: number[];
  private readonly problems: unknown[] = [];
  private sent = 0;
  private acknowledged = 0;
  private indexRefusals = 0;
  private isRunning = true;

  constructor(cluster: Cluster) {
    this.cluster = cluster;
    this.rounds = cluster.nodes.map(() => 0);
    const use = (at: number) => this.use(at).catch((error) => this.problems.push(error));
    this.users = Promise.all(cluster.nodes.map(({ index }) => use(index)));
  }

  /** Rolls a release out, with a stop at a canary. Returns whether an index refused a read. */
  async rollOut(release: ReleaseName): Promise<boolean> {
    this.indexRefusals = 0;
    await deployCanary(this.cluster, release);
    await this.progress(OPEN_ORDERS);
    for (const app of await this.cluster.rollOut(release))
      expect(await app.countFrom(CLOSED_CENTS), release).toBe(CLOSED_ORDERS.length);
    await this.progress(2);
    return this.indexRefusals > 0;
  }

  /** Stops the users, and checks that each of their writes was applied once. */
  async finish(): Promise<void> {
    await this[Symbol.asyncDispose]();
    expect(this.problems).toEqual([]);
    for (const { app } of this.cluster.nodes)
      expect(await app.revenue()).toBe(CLOSED_REVENUE + this.acknowledged);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.isRunning = false;
    await this.users;
  }

  private async progress(rounds: number): Promise<void> {
    const goals = this.rounds.map((it) => it + rounds);
    const isDone = () => goals.every((goal, at) => this.rounds[at]! >= goal);
    await this.cluster.waitFor("every user's calls", () => this.problems.length > 0 || isDone());
    expect(this.problems).toEqual([]);
  }

  private async use(at: number): Promise<void> {
    for (; this.isRunning; this.rounds[at]!++) {
      const [order, id] = [`open ${this.rounds[at]! % OPEN_ORDERS}`, `${this.sent++}`];
      await this.call(at, (app) => app.add(order, 1, { id }));
      const least = CLOSED_REVENUE + ++this.acknowledged;
      expect(await this.call(at, (app) => app.amountOf(order))).toBeGreaterThan(0);
      const revenue = await this.call(at, (app) => app.revenue());
      expect(revenue).toBeGreaterThanOrEqual(least);
      expect(revenue).toBeLessThanOrEqual(CLOSED_REVENUE + this.sent);
      await this.checkIndex(at);
      await sleep(PAUSE_MS);
    }
  }

  private async checkIndex(at: number): Promise<void> {
    try {
      expect(await this.call(at, (app) => app.countFrom(CLOSED_CENTS))).toBe(CLOSED_ORDERS.length);
    } catch (error) {
      if (!(error instanceof RaftKVError && error.code === "INDEX_NOT_READY")) throw error;
      this.indexRefusals++;
    }
  }

  /** Like a load balancer, it tries the other nodes while the user's own restarts. */
  private async call<T>(at: number, send: (app: Service) => Promise<T>): Promise<T> {
    const { nodes } = this.cluster;
    for (let attempt = 0; ; attempt++) {
      try {
        return await send(nodes[(at + attempt) % nodes.length]!.app);
      } catch (error) {
        if (!isInterruption(error) || attempt === 2 * nodes.length) throw error;
      }
    }
  }
}

it("a rename in two deployments gives no wrong answer, forward and back", async () => {
  await using cluster = await startWithOrders();
  await using load = new Load(cluster);
  const node = cluster.nodes[0]!;
  expect(await load.rollOut("v2")).toBe(false);
  expect(await load.rollOut("v3")).toBe(true);
  await node.kv.dropIndex("orders", "total");
  await node.app.migrate();
  expect(await load.rollOut("v2")).toBe(true);
  await node.app.migrate();
  expect(await load.rollOut("v1")).toBe(false);
  await load.finish();
}, 300_000);

it("storing both fields keeps an index available throughout, forward and back", async () => {
  await using cluster = await startWithOrders();
  await using load = new Load(cluster);
  const rollOut = async (release: ReleaseName) =>
    expect(await load.rollOut(release), `an index paused for ${release}`).toBe(false);
  await rollOut("writesBoth");
  await rollOut("readsNew");
  await cluster.nodes[0]!.kv.dropIndex("orders", "total");
  for (const release of ["onlyNew", "readsNew", "writesBoth", "v1"] as const)
    await rollOut(release);
  await load.finish();
}, 300_000);
