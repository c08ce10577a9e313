/** The clients on every node, which send random commands and queries. */
import type { CallOptions } from "../../ts/index.ts";
import type { Calls, IdKeyspace } from "./calls.ts";
import type { ProgressChecker } from "./invariants/progress.ts";
import type { RunOptions } from "./summary.ts";
import { isAwake, type Owner, type VirtualTime } from "./virtual-time.ts";
import type { AlarmWorkload } from "./workloads/alarms.ts";
import type { BulkWorkload } from "./workloads/bulk.ts";
import type { ClientNode, RandomWorkload } from "./workloads/random.ts";
import type { TtlWorkload } from "./workloads/ttl.ts";

/** Fraction of commands on native shards that throw. */
const FAILED = 0.05;
/** Fraction of commands with a timeout or an abort signal. */
const WITH_OPTIONS = 0.2;
export const OWN_TIMEOUT = 700;

export interface CallingNode extends ClientNode {
  readonly process: string;
}

interface CallerContext {
  readonly time: VirtualTime;
  readonly calls: Calls;
  readonly progress: ProgressChecker;
  readonly ttlWorkload: TtlWorkload;
  readonly alarms: AlarmWorkload;
  readonly bulkWorkload: BulkWorkload;
  readonly randomWorkload: RandomWorkload;
  readonly nodes: readonly CallingNode[];
  readonly keys: readonly string[];
  readonly options: RunOptions;
  /** Whether a node is being deactivated, and so rejects calls. */
  isLeaving(node: CallingNode): boolean;
}

export class Callers {
  /** Cleared to stop the clients. */
  isRunning = true;
  private readonly world: CallerContext;

  constructor(world: CallerContext) {
    this.world = world;
  }

  /** Starts the callers of a node that was just started. */
  start(node: CallingNode): void {
    const count = this.world.options.callersPerNode ?? 3;
    for (let at = 0; at < count; at++) void this.world.time.as(node.owner, () => this.caller(node));
  }

  private async caller(node: CallingNode): Promise<void> {
    const { time, calls, ttlWorkload, alarms, bulkWorkload, randomWorkload, nodes, keys } =
      this.world;
    const { owner } = node;
    const isBusy = () =>
      this.isRunning &&
      isAwake(owner) &&
      node.keyspace !== undefined &&
      !this.world.isLeaving(node);
    const wrote = this.world.progress.track({ name: `a writer at ${node.process}`, isBusy });
    while (this.isRunning) {
      const { keyspace, process } = node;
      await time.pause(owner, time.between(1, 60));
      if (keyspace === undefined) continue;
      if (time.chance(0.15)) await ttlWorkload.call(keyspace);
      if (time.chance(0.05)) await alarms.call(keyspace);
      if (time.chance(0.03)) await bulkWorkload.call(keyspace, owner);
      if (time.chance(0.3)) void randomWorkload.call({ ...node }, { ...time.pick(nodes)! });
      const key = time.pick(keys)!;
      if (time.chance(0.3)) await calls.query(keyspace, key);
      else {
        const sent: Promise<boolean>[] = [];
        for (let left = time.pick([1, 1, 2, 4])!; left > 0; left--) {
          const options = this.options(owner);
          // Commands of one tick share a log entry, whatever the outcome for each key.
          const other = time.chance(0.3) ? time.pick(keys)! : key;
          const fails = time.chance(FAILED);
          sent.push(calls.command(keyspace, process, other, options, { mayHaveId: true, fails }));
          if (time.chance(0.3)) await time.pause(owner, time.between(0, 5));
        }
        if ((await Promise.all(sent)).includes(true)) wrote();
        if (time.chance(0.3)) this.askElsewhere(key);
        this.repeatElsewhere();
      }
    }
  }

  /** Sometimes picks a timeout, or a signal that aborts immediately or in flight. */
  private options(owner: Owner): CallOptions | undefined {
    const { time } = this.world;
    if (!time.chance(WITH_OPTIONS)) return undefined;
    if (time.chance(0.5)) return { timeout: OWN_TIMEOUT };
    const caller = new AbortController();
    time.schedule(owner, time.pick([0, 1, 5, 50])! * time.between(0, 1), () => caller.abort());
    return { signal: caller.signal };
  }

  /** Queries a just-written key on a random node. */
  private askElsewhere(key: string): void {
    const { time, nodes, calls } = this.world;
    const { keyspace, owner } = time.pick(nodes)!;
    if (keyspace === undefined) return;
    const query = () => calls.query(keyspace, key).catch(() => undefined);
    void time.as(owner, query);
  }

  /** Repeats a command with an idempotency key on a random node. */
  private repeatElsewhere(): void {
    const { time, nodes, calls } = this.world;
    const { keyspace, owner } = time.pick(nodes)!;
    const call = keyspace === undefined ? undefined : calls.toRepeat.shift();
    if (call === undefined) return;
    void time.as(owner, () => calls.repeat(keyspace as IdKeyspace, call));
  }
}
