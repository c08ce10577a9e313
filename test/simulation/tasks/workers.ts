/** Decides which processes bind the modules of the transient keyspace and group. */
import { isBoundAnywhere } from "../../../ts/cluster/placement/state.ts";
import type { Owner } from "../virtual-time.ts";
import {
  type AnyNode,
  hasCode,
  type Task,
  type TaskProcess,
  type TaskRunner,
  takesGroups,
} from "./runner.ts";

/** Fraction of processes that bind the modules at startup. */
const WORKERS = 0.3;

export type Program = Pick<TaskProcess, "fleet" | "kv" | "owner">;

/**
 * Usually all processes bind the modules. In runs with workers only a few do, some of them late.
 * The others still make calls and hold replicas, so they get elected, manage membership and
 * transfer leadership.
 */
export class Workers {
  /** Whether only some processes bind the modules. */
  areFew = false;
  private readonly tasks: TaskRunner;
  private readonly give: (program: Program) => Promise<void>;
  private readonly known = new WeakMap<Owner, boolean>();

  /** `give` binds the modules. */
  constructor(tasks: TaskRunner, give: (program: Program) => Promise<void>) {
    this.tasks = tasks;
    this.give = give;
  }

  /** Binds the modules long after startup. */
  readonly late: Task = { name: "bind late", pause: 8_000, work: (site) => this.employ(site) };

  has({ owner }: Program): boolean {
    return this.known.get(owner) === true;
  }

  /** Called at startup, and again if startup is retried. */
  async begin(program: Program): Promise<void> {
    const isWorker = this.known.get(program.owner) ?? this.tasks.chance.chance(WORKERS);
    this.known.set(program.owner, isWorker);
    if (isWorker || !this.areFew) await this.employ(program);
  }

  /** Binds the modules here unless an eligible node already has them. One must suffice. */
  async needOne(site: TaskProcess): Promise<void> {
    const isAble = (node: AnyNode) => this.known.get(node.owner) && takesGroups(node);
    if (!this.tasks.nodes.some(isAble)) await this.employ(site);
  }

  /** Binds the modules of a process that leaves on another, if that lacks them. */
  async bindOnSuccessor(leaving: Owner, successor: Program): Promise<void> {
    if (this.known.get(leaving) && !this.has(successor)) await this.employ(successor);
  }

  /** Whether a node reported `MODULE_NOT_BOUND` although it knows a node with the module. */
  isWronglyRefused({ lifecycle }: TaskProcess, module: string, error: unknown): boolean {
    if (!hasCode(error, "MODULE_NOT_BOUND") || !takesGroups({ lifecycle })) return false;
    return !this.areFew || isBoundAnywhere(lifecycle.core().fleet, module);
  }

  private employ(program: Program): Promise<void> {
    this.known.set(program.owner, true);
    return this.give(program);
  }
}
