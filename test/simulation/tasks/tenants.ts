/** Keyspaces that share groups with the main one, and whose modules only some processes have. */
import { AUTOMATIC_POLICY } from "../../../ts/base/policy.ts";
import type { Sharing } from "../../../ts/base/sharing.ts";
import { Keyspace } from "../../../ts/node/api/keyspace.ts";
import { RaftKVFunctions } from "../../../ts/node/api/raft-kv.ts";
import { StandIn } from "../../../ts/shard/leader/transfer/stand-in.ts";
import { Calls, type IdKeyspace, type Ids, idModule, KEYSPACE } from "../calls.ts";
import { checkCallOrder } from "../invariants/call-order.ts";
import { checkCounts } from "../invariants/exact-counts.ts";
import type { Oracle } from "../oracle.ts";
import { FEW } from "../policies.ts";
import type { Owner } from "../virtual-time.ts";
import type { World } from "../world.ts";
import { type Task, type TaskProcess, type TaskRunner, takesGroups } from "./runner.ts";
import type { Program } from "./workers.ts";

export const TENANTS: readonly string[] = ["tenant-a", "tenant-b", "tenant-c"];
const KEYS_PER_TENANT = 3;
const POLICY = { ...AUTOMATIC_POLICY, maxShards: 3 };
/** Probability that a process gets a module while its stand-in takes a step. */
const BOUND_DURING_STEP = 0.25;
/** How long a read may take in a cluster without faults. */
const QUIET_READ_MS_MAX = 1_000;

/**
 * The first process has all modules, so the keyspaces begin in one group. Every later one has a
 * single module. Once the first is gone, no leader serves all shards, and some have to leave.
 */
export class TenantTasks {
  private readonly world: World;
  private readonly oracle: Oracle;
  private readonly tasks: TaskRunner;
  private readonly calls: Calls;
  private readonly modules = new Map<Owner, Set<string>>();

  constructor(world: World, oracle: Oracle, tasks: TaskRunner) {
    this.world = world;
    this.oracle = oracle;
    this.tasks = tasks;
    this.calls = new Calls(world.time, ["MODULE_NOT_BOUND"]);
  }

  /** Called at startup, and again if startup is retried. */
  async bind(program: Program): Promise<void> {
    const names = this.modules.size === 0 ? TENANTS : [this.someTenant()];
    for (const name of this.modules.getOrInsert(program.owner, new Set(names)))
      await program.kv.openKeyspace(name, idModule(), null, POLICY);
  }

  /** `restart` closes a process and starts another. */
  all(restart: (owner: Owner) => Promise<void>): Task[] {
    this.world.watchers.push(({ id }) => this.bindDuringStep(id));
    const task = (name: string, pause: number, work: Task["work"]): Task => {
      const codes = ["NO_SUCH_SHARD", "SPLIT_IMPOSSIBLE", "MERGE_IMPOSSIBLE", "MODULE_NOT_BOUND"];
      return { name: `${name} (tenants)`, pause, codes, work };
    };
    const wrongNode = ["NO_SUCH_SHARD", "NOT_FOUND", "INVALID_ARGUMENT"];
    return [
      ...TENANTS.map((name) => task("command", 150, (site) => this.command(site, name))),
      task("move", 1_500, (site) => this.move(site)),
      task("split or merge", 1_500, (site) => this.reshard(site)),
      task("policy or options", 5_000, (site) => this.reconfigure(site)),
      task("bind late", 12_000, (site) => this.bindLate(site, this.someTenant())),
      { ...task("transfer", 8_000, (site) => this.transfer(site)), codes: wrongNode },
      task("deploy", 2_000, async () => {
        const [owner] = [...this.modules].find(([it, has]) => it.alive && has.size > 1) ?? [];
        if (owner !== undefined) void this.world.time.as(owner, () => restart(owner));
      }),
    ];
  }

  /** Splits, merges and moves the shards of other keyspaces, once these exist. */
  reshaping(keyspaces: readonly string[]): Task[] {
    const codes = ["NO_SUCH_SHARD", "SPLIT_IMPOSSIBLE", "MERGE_IMPOSSIBLE"];
    const task = (name: string, work: (site: TaskProcess, keyspace: string) => Promise<void>) => ({
      ...{ name: `${name} (ledger)`, pause: 2_000, codes },
      work: async (site: TaskProcess) => {
        const keyspace = this.tasks.chance.pick(keyspaces)!;
        if (this.oracle.directory?.keyspaces.get(keyspace)?.shards.length)
          await work(site, keyspace);
      },
    });
    return [
      task("move", (site, keyspace) => this.move(site, keyspace)),
      task("split or merge", (site, keyspace) => this.reshard(site, keyspace)),
    ];
  }

  /** Checks that one process with its module is enough for a keyspace, and then the final values. */
  async finish(): Promise<void> {
    const values = new Map<string, Ids>();
    for (const name of TENANTS) {
      const work = async (site: TaskProcess) => {
        const isAble = this.tasks.nodes.some(
          (node) => takesGroups(node) && this.modules.get(node.owner)?.has(name),
        );
        if (!isAble) await this.bindLate(site, name);
        for (const key of keysOf(name))
          values.set(key, (await handle(site, name).query(key, "get")) ?? []);
      };
      const codes = ["MODULE_NOT_BOUND"];
      await this.tasks.succeed({ name: `final read of ${name}`, pause: 0, codes, work });
    }
    checkCounts(this.calls.all, values);
    checkCallOrder(this.calls.all, values);
  }

  /** Binds the modules of a process that leaves on another. */
  async bindOnSuccessor(leaving: Owner, successor: Program): Promise<void> {
    await Promise.all(
      [...(this.modules.get(leaving) ?? [])].map((name) => this.bindLate(successor, name)),
    );
  }

  /** Call once the cluster has converged. */
  async checkQuietReads(): Promise<void> {
    const work = async (site: TaskProcess) => {
      for (const name of TENANTS) await this.readBesideWrite(site, name);
    };
    const { nodes } = this.tasks;
    let isDone = false;
    const onEach = async () => {
      for (const node of nodes)
        await this.tasks.once({ name: "quiet read", pause: 0, work }, [node]);
      isDone = true;
    };
    void onEach();
    await this.world.time.until("end of the quiet reads", () => isDone);
  }

  /** Writes to two keyspaces at once, so that they tend to share an entry. */
  private async command(site: TaskProcess, name: string): Promise<void> {
    await Promise.all([this.write(site, name), this.write(site, this.someTenant())]);
  }

  /** Every process reads the key at once. The leader may have handled only part of the entry. */
  private async write(site: TaskProcess, name: string): Promise<void> {
    const key = this.tasks.chance.pick(keysOf(name))!;
    if (!(await this.calls.command(handle(site, name), site.process, key))) return;
    for (const { lifecycle, owner, keyspace } of this.tasks.nodes) {
      if (lifecycle === undefined || keyspace === undefined) continue;
      const read = () => this.calls.query(handle({ lifecycle }, name), key);
      this.world.time.schedule(owner, 0, () => void read());
    }
  }

  /** The reads of a quiet shard do not wait for the entries of others. */
  private async readBesideWrite(site: TaskProcess, written: string): Promise<void> {
    const { time } = this.world;
    await this.calls.command(handle(site, written), site.process, keysOf(written)[0]!);
    for (const name of [KEYSPACE, ...TENANTS]) {
      const since = time.now;
      await Promise.all(keysOf(name).map((key) => this.calls.query(handle(site, name), key)));
      const took = Math.round(time.now - since);
      if (took > QUIET_READ_MS_MAX) throw new Error(`a read of the quiet ${name} took ${took} ms`);
    }
  }

  private async move({ lifecycle }: TaskProcess, keyspace?: string): Promise<void> {
    const { name: shard, group } = this.someShard(keyspace);
    const sharing = this.tasks.chance.pick<Sharing>([{}, {}, { apart: true }])!;
    const ports = lifecycle.adminPorts();
    await ports.directoryCommand({ type: "move", shard, group, sharing, ...ports.ownership() });
  }

  private async reshard({ fleet }: TaskProcess, keyspace?: string): Promise<void> {
    await fleet.admin[this.tasks.chance.pick(["split", "merge"] as const)!](
      this.someShard(keyspace).name,
    );
  }

  private async transfer({ fleet }: TaskProcess): Promise<void> {
    const node = this.tasks.chance.pick(Object.values(await fleet.activeNodes()).flat())!;
    await fleet.admin.transferLeader(this.someShard(KEYSPACE).name, node);
  }

  private async reconfigure({ kv }: TaskProcess): Promise<void> {
    const { chance } = this.tasks;
    const name = this.someTenant();
    if (chance.chance(0.5)) await kv.setKeyspacePolicy(name, chance.pick([POLICY, FEW])!);
    else await kv.setKeyspaceOptions(name, { electionTimeout: chance.pick([1_000, 2_000])! });
  }

  private async bindLate({ kv, owner }: Omit<Program, "fleet">, name: string): Promise<void> {
    await kv.bindKeyspace(name, idModule());
    this.modules.get(owner)?.add(name);
  }

  /** The step has committed, and its result has yet to reach the `StandIn`. */
  private bindDuringStep(shard: number): void {
    const { time } = this.world;
    const { isRunning, nodes, chance } = this.tasks;
    for (const { lifecycle, owner, keyspace } of isRunning ? nodes : []) {
      const machine = keyspace && lifecycle?.activeCore()?.host.replica(shard)?.machine;
      const name = this.oracle.fleet?.groups.byId(shard)?.settings.keyspace as string;
      if (!(machine instanceof StandIn) || !TENANTS.includes(name)) continue;
      this.world.trace("a stand-in has taken a step", shard);
      if (!chance.chance(BOUND_DURING_STEP)) continue;
      const failed = (error: Error) => this.world.trace(`not bound: ${error.message}`);
      const kv = new RaftKVFunctions(lifecycle!);
      time.schedule(owner, 0, () => void this.bindLate({ kv, owner }, name).catch(failed));
    }
  }

  private someTenant(): string {
    return this.tasks.chance.pick(TENANTS)!;
  }

  private someShard(name = this.tasks.chance.pick([KEYSPACE, ...TENANTS])!) {
    return this.tasks.chance.pick(this.oracle.directory!.keyspaces.get(name)!.shards)!;
  }
}

function keysOf(name: string): string[] {
  return Array.from({ length: KEYS_PER_TENANT }, (_, at) => `${name}/${at}`);
}

function handle({ lifecycle }: Pick<TaskProcess, "lifecycle">, name: string): IdKeyspace {
  return new Keyspace(name, lifecycle);
}
