/** Selects and runs the background tasks of a simulation. */
import { isInMemory } from "../../../ts/base/durability.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../../ts/calls/transactions/ids.ts";
import { RaftKVFunctions } from "../../../ts/node/api/raft-kv.ts";
import type { Calls, Ids } from "../calls.ts";
import { BackupChecker } from "../invariants/backup.ts";
import type { ObservationChecker } from "../invariants/committed-reads.ts";
import { findConvergenceProblem } from "../invariants/convergence.ts";
import type { ProgressChecker } from "../invariants/progress.ts";
import { Registrations } from "../invariants/registrations.ts";
import type { Oracle } from "../oracle.ts";
import { BacklogTasks } from "../parts/backlog.ts";
import { CacheTasks } from "../parts/cache.ts";
import { LockTasks } from "../parts/locks.ts";
import type { Part } from "../parts/part.ts";
import { PresenceTasks } from "../parts/presence.ts";
import { QueueTasks } from "../parts/queue.ts";
import type { RunOptions, TaskKind } from "../summary.ts";
import type { Owner } from "../virtual-time.ts";
import type { World } from "../world.ts";
import { Backups, RESTORED, restoredModule } from "./backups.ts";
import { ListingTasks } from "./listings.ts";
import { Operator } from "./operator.ts";
import { type AnyNode, type Task, TaskRunner, takesGroups } from "./runner.ts";
import { ScheduleTasks } from "./schedules.ts";
import { staleLeaderTask } from "./stale-leaders.ts";
import { TENANTS, TenantTasks } from "./tenants.ts";
import { LEDGER_KEYSPACES, TransactionTasks } from "./transactions.ts";
import { guestsModule, TRANSIENT_GROUP, TransientGroup } from "./transient-group.ts";
import { TRANSIENT_KEYSPACE, TransientKeyspace } from "./transient-keyspace.ts";
import { UniqueIndexTasks } from "./unique-indexes.ts";
import { type Program, Workers } from "./workers.ts";

/** Probability that a run includes each kind of task. */
const CHOSEN = 0.5;
/** The kinds that are expensive, and run only in modes of their own. */
const OWN_MODES: readonly TaskKind[] = ["backlog", "indexes", "snapshots", "sharing", "ledger"];
/** How long the cluster may take to converge. */
const CONVERGENCE_MS_MAX = 60_000;

interface TaskContext {
  readonly world: World;
  readonly oracle: Oracle;
  readonly calls: Calls;
  readonly progress: ProgressChecker;
  readonly shown: ObservationChecker;
  readonly nodes: readonly AnyNode[];
  readonly keys: readonly string[];
  readonly options: RunOptions;
  /** Closes and restarts a node. */
  restart(owner: Owner): Promise<void>;
}

/** Each seed gets a subset of the tasks, because all together would starve one another. */
export class BackgroundTasks {
  private readonly run: TaskContext;
  private readonly tasks: TaskRunner;
  private readonly saved: BackupChecker;
  private readonly passing: TransientKeyspace;
  private readonly keyspaces: Registrations;
  private readonly groups: Registrations;
  private readonly group: TransientGroup;
  private readonly jobs: ScheduleTasks;
  private readonly parts: readonly Part<unknown>[];
  private readonly transactions: TransactionTasks;
  private readonly backlog: BacklogTasks;
  private readonly indexes: UniqueIndexTasks | undefined;
  readonly tenants: TenantTasks | undefined;
  private readonly workers: Workers;
  private readonly kinds: readonly TaskKind[];
  private readonly chosen: readonly Task[];

  constructor(run: TaskContext, seed: number) {
    const { world, oracle, calls, shown, nodes, keys, options } = run;
    const tasks = new TaskRunner(world, nodes, run.progress, seed);
    const present = () => oracle.directory?.keyspaces.get(TRANSIENT_KEYSPACE)?.number ?? -1;
    this.run = run;
    this.tasks = tasks;
    this.saved = new BackupChecker(calls, shown, keys);
    this.keyspaces = new Registrations(present);
    this.workers = new Workers(tasks, async (program) => {
      await program.fleet.bindGroupModule(TRANSIENT_GROUP, guestsModule);
      await this.passing.bind(program);
    });
    this.passing = new TransientKeyspace(world.time, tasks, this.keyspaces, this.workers);
    const { backup, restore } = new Backups(tasks, this.saved);
    this.jobs = new ScheduleTasks(world.time, tasks);
    const operator = new Operator(tasks, calls, keys);
    const group = () => {
      const found = oracle.fleet?.groups.get(TRANSIENT_GROUP);
      return found?.state === "active" ? found.id : -1;
    };
    this.groups = new Registrations(group);
    this.group = new TransientGroup(tasks, this.groups, this.workers);
    const parts = [LockTasks, QueueTasks, CacheTasks, PresenceTasks];
    this.parts = parts.map((Kind) => new Kind(world.time, tasks));
    const hasSnapshots = options.tasks?.includes("snapshots") === true;
    const hasLedger = options.tasks?.includes("ledger") === true;
    // The nodes of a cut otherwise pin their shards less than one write apart.
    world.chaos.delaysCalls = hasSnapshots;
    this.transactions = new TransactionTasks(world, tasks, hasSnapshots || hasLedger);
    this.backlog = new BacklogTasks(world.time, tasks);
    if (options.tasks?.includes("indexes")) this.indexes = new UniqueIndexTasks(world, tasks);
    if (options.tasks?.includes("sharing")) this.tenants = new TenantTasks(world, oracle, tasks);
    const kinds: Record<TaskKind, Task[]> = {
      backups: [backup, restore],
      removals: this.passing.all(),
      options: operator.options(),
      groups: this.group.all(),
      moves: operator.moves(),
      looks: operator.inspections(),
      restarts: [{ name: "restart", pause: 3_000, work: ({ owner }) => run.restart(owner) }],
      schedules: this.jobs.all(),
      workers: [this.workers.late],
      parts: this.parts.flatMap((part) => part.all()),
      transactions: this.transactions.all(),
      listings: new ListingTasks(tasks, calls, keys).all(),
      pauses: [staleLeaderTask(world, calls, keys)],
      backlog: this.backlog.all(),
      indexes: this.indexes?.all() ?? [],
      snapshots: this.transactions.withSnapshots(),
      sharing: this.tenants?.all(run.restart) ?? [],
      ledger: hasLedger
        ? [
            ...this.transactions.acrossGroups(),
            ...(this.tenants?.reshaping([...LEDGER_KEYSPACES, TRANSACTION_IDS_KEYSPACE]) ?? []),
          ]
        : [],
    };
    // Pauses slow down every other task.
    const drawn = (Object.keys(kinds) as TaskKind[]).filter((kind) =>
      kind === "pauses" ? seed % 4 === 1 : !OWN_MODES.includes(kind) && tasks.chance.chance(CHOSEN),
    );
    this.kinds = options.tasks ?? drawn;
    this.chosen = this.kinds.flatMap((kind) => kinds[kind]);
    this.workers.areFew = this.chosen.includes(this.workers.late);
    // A legacy group has voters only where its module is bound.
    this.group.isLegacy = seed % 2 === 0 && !this.workers.areFew;
  }

  get hasLegacyGroup(): boolean {
    return this.group.isLegacy;
  }

  /** Whether all voters of a group may lack its module for a long time. */
  mayLackCode(group: number): boolean {
    const found = this.run.oracle.fleet?.groups.byId(group);
    if (found?.shards !== undefined) return found.shards.every(({ id }) => this.mayLackCode(id));
    const passes =
      found?.name === TRANSIENT_GROUP || found?.settings.keyspace === TRANSIENT_KEYSPACE;
    const isPart = [...this.parts, this.backlog].some(({ name }) =>
      `${found?.settings.keyspace}`.startsWith(name),
    );
    return isPart || this.isOfTenants(group) || (passes && this.workers.areFew);
  }

  /** A process cannot leave until another has its modules. */
  findSuccessor(leaving: Owner): void {
    const { owner, lifecycle, fleet } =
      this.run.nodes.find((it) => it.owner !== leaving && takesGroups(it)) ?? {};
    if (owner === undefined || lifecycle === undefined || fleet === undefined) return;
    const successor = { owner, fleet, kv: new RaftKVFunctions(lifecycle) };
    for (const modules of [this.workers, this.tenants])
      void this.run.world.time.as(owner, async () => modules?.bindOnSuccessor(leaving, successor));
  }

  /** Whether a group has no other shards than those of tenants. */
  isOfTenants(group: number): boolean {
    const found = this.run.oracle.fleet?.groups.byId(group);
    const isOwn = TENANTS.includes(`${found?.settings.keyspace}`);
    return found?.shards?.every(({ id }) => this.isOfTenants(id)) ?? isOwn;
  }

  private get hasTransactions(): boolean {
    return this.kinds.some((kind) => ["transactions", "snapshots", "ledger"].includes(kind));
  }

  /** Whether the main keyspace needs an ordered index. */
  get hasListings(): boolean {
    return this.kinds.includes("listings");
  }

  /** Counts by task and outcome. */
  get outcomes(): ReadonlyMap<string, number> {
    return this.tasks.outcomes;
  }

  /** Binds the tasks' modules in a starting process. */
  async bind(site: Program): Promise<void> {
    if (this.chosen.length === 0) return;
    await site.kv.bindKeyspace(RESTORED, restoredModule);
    await this.workers.begin(site);
    await this.jobs.bind(site);
    if (this.hasTransactions) await this.transactions.bind(site);
    await this.indexes?.bind(site);
    await this.tenants?.bind(site);
  }

  start(): void {
    for (const task of this.chosen) void this.tasks.repeat(task);
  }

  /** Drops transient in-memory groups after all nodes crashed. The main keyspace is preserved. */
  loseMemory(): void {
    const { world, oracle } = this.run;
    for (const group of oracle.fleet?.groups.values() ?? []) {
      if (!isInMemory(group)) continue;
      if (group.settings.keyspace === TRANSIENT_KEYSPACE) this.keyspaces.lost();
      else if (group.name === TRANSIENT_GROUP) this.groups.lost();
      else continue;
      world.forget(group.id);
    }
  }

  /** Stops starting new tasks. */
  stop(): void {
    this.tasks.isRunning = false;
  }

  /** Waits for running tasks to finish and for the cluster to converge. */
  async finish(): Promise<void> {
    const { world, oracle } = this.run;
    await world.time.until("completion of background tasks", () => this.tasks.inFlight === 0);
    await this.jobs.finish();
    if (this.hasTransactions) await this.transactions.finish();
    await this.indexes?.finish();
    await this.tenants?.finish();
    if (this.kinds.includes("parts")) for (const part of this.parts) await part.finish();
    if (this.kinds.includes("backlog")) await this.backlog.finish();
    if (this.kinds.includes("removals")) await this.tasks.succeed(this.passing.use);
    if (this.kinds.includes("groups")) await this.tasks.succeed(this.group.use);
    const problem = () => findConvergenceProblem(world, oracle.fleet!, oracle.directory!);
    if (!(await world.time.run(CONVERGENCE_MS_MAX, () => !problem()))) throw new Error(problem());
    await this.tenants?.checkQuietReads();
  }

  /** Checks backups against the final values. */
  check(values: ReadonlyMap<string, Ids>): void {
    this.saved.check(values);
  }
}
