/** Background tasks: operator and application actions that run alongside the client load. */

import { RaftKVError } from "../../../ts/base/errors.ts";
import type { RaftFleetFunctions } from "../../../ts/node/api/raft-fleet.ts";
import { RaftKVFunctions } from "../../../ts/node/api/raft-kv.ts";
import type { NodeLifecycle } from "../../../ts/node/lifecycle.ts";
import type { IdKeyspace } from "../calls.ts";
import type { ProgressChecker } from "../invariants/progress.ts";
import { isAwake, type Owner, VirtualTime } from "../virtual-time.ts";
import type { World } from "../world.ts";

/** The product's longest timeout is a minute, and the node may also be paused. */
const TASK_MS_MAX = 90_000;
/** Poll interval. */
const POLL_MS = 100;
/** Error codes of a node that has left. */
const LEFT: readonly string[] = ["NOT_ACTIVE", "CLOSED"];

/** A node, which may be down. */
export interface AnyNode {
  readonly name: string;
  /** The node and its incarnation. */
  readonly process: string;
  readonly owner: Owner;
  readonly lifecycle: NodeLifecycle | undefined;
  readonly keyspace: IdKeyspace | undefined;
  readonly fleet: RaftFleetFunctions | undefined;
}

/** The process that runs a task. */
export interface TaskProcess {
  readonly name: string;
  readonly process: string;
  readonly owner: Owner;
  readonly lifecycle: NodeLifecycle;
  readonly fleet: RaftFleetFunctions;
  readonly kv: RaftKVFunctions;
  readonly keyspace: IdKeyspace;
}

export interface Task {
  readonly name: string;
  /** The longest delay between two runs, in milliseconds. */
  readonly pause: number;
  /** Allowed error codes, in addition to retryable ones. */
  readonly codes?: readonly string[];
  /** Whether it must succeed every few seconds in a healthy cluster. */
  readonly mustProgress?: boolean;
  work(site: TaskProcess): Promise<unknown>;
}

/**
 * Runs tasks on random nodes. Each must settle in bounded time, unless its process crashes, and may
 * fail only with its declared codes.
 */
export class TaskRunner {
  /** A separate random stream, so that tasks do not consume that of clients and faults. */
  readonly chance: VirtualTime;
  /** Counts by task and outcome. */
  readonly outcomes = new Map<string, number>();
  /** Cleared to stop repeating tasks. */
  isRunning = true;
  inFlight = 0;
  private readonly open = new Set<TaskProcess>();
  private readonly world: World;
  readonly nodes: readonly AnyNode[];

  readonly progress: ProgressChecker;

  constructor(world: World, nodes: readonly AnyNode[], progress: ProgressChecker, seed: number) {
    this.progress = progress;
    this.world = world;
    this.nodes = nodes;
    this.chance = new VirtualTime(seed ^ 0x55555555);
  }

  /** A leader whose clock is ahead ends leases early. */
  get haveClocksAgreed(): boolean {
    return !this.world.wasClockMoved;
  }

  /** Runs a task repeatedly, one run at a time. */
  async repeat(task: Task): Promise<void> {
    let owner: Owner | undefined;
    // A run that is assigned to a paused process does not even begin.
    const onAssigned = (site: TaskProcess) => {
      ({ owner } = site);
    };
    const isBusy = () => this.isRunning && owner !== undefined && isAwake(owner);
    const completed = task.mustProgress ? this.progress.track({ name: task.name, isBusy }) : null;
    for (;;) {
      await this.world.time.pause(undefined, this.chance.between(0, task.pause));
      if (!this.isRunning) return;
      if (await this.once(task, this.nodes, onAssigned)) completed?.();
    }
  }

  /** Runs a task on one of the live `nodes` and returns whether it succeeded. */
  async once(
    task: Task,
    nodes: readonly AnyNode[] = this.nodes,
    onAssigned?: (site: TaskProcess) => void,
  ): Promise<boolean> {
    const { time } = this.world;
    const node = this.chance.pick(nodes.filter(({ keyspace }) => keyspace !== undefined));
    if (node?.lifecycle === undefined || node.fleet === undefined) return false;
    const { name, process, owner, lifecycle, fleet } = node;
    const site = {
      name,
      process,
      owner,
      lifecycle,
      fleet,
      keyspace: node.keyspace!,
      kv: new RaftKVFunctions(lifecycle),
    };
    onAssigned?.(site);
    this.inFlight++;
    const outcome = await Promise.race([
      time.as(owner, () => this.execute(task, site)).then((it) => it),
      this.waitForCrash(task, site),
    ]);
    this.open.delete(site);
    this.inFlight--;
    const line = `${task.name}: ${outcome}`;
    this.outcomes.set(line, (this.outcomes.get(line) ?? 0) + 1);
    this.world.trace(`at ${name} ${line}`);
    return outcome === "done";
  }

  /** Retries a task until it succeeds, which it must soon after faults stop. */
  async succeed(task: Task): Promise<void> {
    const { time } = this.world;
    let isDone = false;
    const again = async () => {
      // A drained node does not lead, even if it is the only one with the module.
      while (!(await this.once(task, this.nodes.filter(takesGroups))))
        await time.pause(undefined, POLL_MS);
      isDone = true;
    };
    void again();
    await time.until(`success of ${task.name}`, () => isDone, TASK_MS_MAX);
  }

  /** Sleeps for up to `most` milliseconds. */
  sleep({ owner }: TaskProcess, most: number): Promise<void> {
    return this.world.time.pause(owner, this.chance.between(0, most));
  }

  /** Occasionally sleeps for up to `most` milliseconds. */
  async maybeSleep({ owner }: TaskProcess, most: number): Promise<void> {
    const { chance, world } = this;
    if (chance.chance(0.2)) await world.time.pause(owner, most * chance.random() ** 3);
  }

  private async execute(task: Task, site: TaskProcess): Promise<string> {
    this.world.trace(`at ${site.name} ${task.name} begins`);
    try {
      await task.work(site);
      return "done";
    } catch (error) {
      if (error instanceof RaftKVError) {
        const { code, action } = error;
        const core = site.lifecycle.activeCore();
        // The fleet drops a leaving node shortly before the node closes.
        const isOut = core === undefined || core.cluster.fleetUnavailableError() !== undefined;
        const hasLeft = LEFT.includes(code) && isOut;
        if (action === "retry" || hasLeft || task.codes?.includes(code)) return code;
      }
      const what = error instanceof RaftKVError ? `${error.code}, ${error.message}` : error;
      this.world.time.fail(new Error(`${task.name} at ${site.name}: ${what}`, { cause: error }));
      return "failed";
    }
  }

  private async waitForCrash({ name }: Task, site: TaskProcess): Promise<string> {
    const { time } = this.world;
    this.open.add(site);
    for (const end = time.now + TASK_MS_MAX; site.owner.alive && this.open.has(site);) {
      if (time.now > end) time.fail(new Error(`${name} at ${site.name} is not settled`));
      await time.pause(undefined, POLL_MS);
    }
    return "died";
  }
}

export function hasCode(error: unknown, ...codes: readonly string[]): error is RaftKVError {
  return error instanceof RaftKVError && codes.includes(error.code);
}

/** Whether a node is neither drained nor leaving. */
export function takesGroups({ lifecycle }: Pick<AnyNode, "lifecycle">): boolean {
  const core = lifecycle?.activeCore();
  const node = core?.fleet.nodes.get(core.nodeId);
  return node?.state === "active" && node.drained !== true;
}
