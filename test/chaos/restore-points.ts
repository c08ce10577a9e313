/** The destination of a chaos run's restore points: its faults, and the checks of its points. */
import { join } from "node:path";
import { onTestFinished } from "vitest";
import { createNode, RaftFleet, type RestorePoint, type StatusView } from "../../ts/index.ts";
import { s3Environment, startMinio } from "../integration/backup/support/minio.ts";
import {
  type FaultRule,
  startFaultyProxy,
  useEnvironment,
} from "../integration/backup/support/s3.ts";
import { pick } from "../integration/node/support/random.ts";
import { eventually, sleep } from "../integration/node/support/waiting.ts";
import type { ChaosCluster, Fault } from "./nemesis.ts";
import { checkProgress } from "./progress.ts";

/** As in `programs/transaction-work.mjs`. */
const BANK = { accounts: 8, openingBalance: 100, keyspaces: ["moving", "still"] };
/** Short enough for points to expire during a run. */
const KEEP_MS = 30_000;
const RESTORES_AT_END = 5;
const SLOW_REQUEST_MS = 1_500;
/** A stalled request must time out before the next point can begin. */
const NEXT_POINT_MS_MAX = 180_000;

interface Account {
  readonly balance: number;
  readonly moves: number;
}

/** A restore needs a module, but runs none of its commands. */
const READER = {
  command: (account: Account | undefined) => [null, 1, account, 8] as const,
  query: (account: Account) => [account, 1] as const,
};

/** A directory or a bucket to which the nodes write points. */
export class PointDestination {
  /** The nodes' `backup` option. */
  readonly option: { readonly to: string; readonly every: number; readonly keep: number };
  /** The nodes' variables, which lead them through the proxy. The checks bypass it. */
  environment: Readonly<Record<string, string>> = {};
  faults: readonly Fault[] = [];
  private rule: FaultRule | undefined;
  /** The number of transfers in each point that was restored. */
  private readonly restored = new Map<string, number>();

  private constructor(to: string) {
    this.option = { to, every: 1_000, keep: KEEP_MS };
  }

  static async open(kind: "directory" | "s3", directory: string): Promise<PointDestination> {
    if (kind === "directory") return new PointDestination(join(directory, "points"));
    const minio = await startMinio();
    onTestFinished(() => minio.stop());
    useEnvironment(minio.environment);
    const destination = new PointDestination(`s3://${await minio.newBucket()}/points`);
    const proxy = await startFaultyProxy(minio.endpoint, (request) => destination.rule?.(request));
    destination.environment = s3Environment(proxy);
    destination.faults = destination.storeFaults();
    return destination;
  }

  /** Checks a random point that the fault may have affected, once points are written again. */
  async checkAfter(cluster: ChaosCluster, what: string): Promise<void> {
    const [first] = cluster.nodes;
    const status = async () => (await first?.call<StatusView>("status"))?.restorePoints;
    const before = (await status())?.last?.id;
    const isNewer = () => sleep(200).then(async () => (await status())?.last?.id !== before);
    await eventually(`a new point after: ${what}`, isNewer, NEXT_POINT_MS_MAX).catch(
      async (error: Error) => {
        throw new Error(`${error.message}: ${JSON.stringify(await status())}`);
      },
    );
    const point = pick(cluster.random, (await this.list()).slice(-4));
    await this.restore(point).catch(async (error: Error) => {
      const isListed = (await this.list()).some(({ id }) => id === point.id);
      if (isListed) throw new Error(`point ${point.id} after: ${what}`, { cause: error });
    });
  }

  /** Verifies all points and restores some. The nodes must have stopped. */
  async checkAll(random: () => number, say: (line: string) => void): Promise<string[]> {
    const points = await this.list();
    for (const point of points) await RaftFleet.admin.backupStatus(...this.sourceOf(point));
    for (let count = 0; count < RESTORES_AT_END; count++) await this.restore(pick(random, points));
    const transfers = [...this.restored.values()];
    say(`${points.length} points verified; transfers in the restored ones: ${transfers}`);
    return transfers.some((count) => count > 0) ? [] : ["no restored point has a transfer"];
  }

  private list(): Promise<RestorePoint[]> {
    return RaftFleet.admin.restorePoints(this.option.to);
  }

  private sourceOf({ time }: RestorePoint) {
    return [this.option.to, { time }] as const;
  }

  /** Restores into a new cluster. @throws unless the totals hold */
  private async restore(point: RestorePoint): Promise<void> {
    const node = createNode({ dataDir: ":memory:", logger: null });
    try {
      await node.fleet.activate("new");
      await node.kv.init();
      for (const name of BANK.keyspaces) await node.kv.openKeyspace(name, READER);
      await node.fleet.admin.restore(...this.sourceOf(point));
      const read = async (_: unknown, at: number) =>
        (await node.kv.query(at % 3 === 0 ? "still" : "moving", `account-${at}`, "value")) ?? {
          balance: BANK.openingBalance,
          moves: 0,
        };
      const accounts = (await Promise.all(
        Array.from({ length: BANK.accounts }, read),
      )) as Account[];
      const sum = (of: keyof Account) => accounts.reduce((total, it) => total + it[of], 0);
      if (sum("balance") !== BANK.accounts * BANK.openingBalance || sum("moves") % 2 !== 0)
        throw new Error(`point ${point.id} has part of a transfer: ${JSON.stringify(accounts)}`);
      this.restored.set(point.id, sum("moves") / 2);
    } finally {
      await node.close();
    }
  }

  private storeFaults(): Fault[] {
    const fault = (name: string, ruleOf: (random: () => number) => FaultRule): Fault => ({
      name,
      // Progress is checked on all nodes.
      isExclusive: name !== "lossy store",
      begin: async (cluster) => {
        this.rule = ruleOf(cluster.random);
        const end = async () => {
          if (name !== "lossy store") await checkProgress(cluster.nodes, `with a ${name}`);
          this.rule = undefined;
        };
        return { what: name, end };
      },
    });
    return [
      fault("slow store", () => () => sleep(SLOW_REQUEST_MS).then(() => undefined)),
      fault("full store", () => (request) => (request.startsWith("PUT") ? "full" : undefined)),
      fault("unreachable store", (random) => {
        const how = pick(random, ["cut", "stall"] as const);
        return () => how;
      }),
      fault(
        "lossy store",
        () => () => pick(Math.random, ["cut", "lose reply", undefined] as const),
      ),
    ];
  }
}
