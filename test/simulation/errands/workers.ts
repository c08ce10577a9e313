/**
 * Which processes have the code of what passes. Usually all do; in runs with workers few, and some get it late. Others call it all the
 * same and hold its replicas, so they are elected, look after the members, and hand over.
 */
import { isBoundAnywhere } from "../../../ts/fleet/state.ts";
import type { Owner } from "../virtual-time.ts";
import {
  type AnyNode,
  type Errand,
  type Errands,
  hasCode,
  type Site,
  takesGroups,
} from "./errands.ts";

/** How many processes begin with the code. */
const WORKERS = 0.3;

/** A process, as far as it is given code. */
export type Program = Pick<Site, "fleet" | "kv" | "owner">;

/** See the head of this file. */
export class Workers {
  /** Have only some the code? */
  areFew = false;
  private readonly errands: Errands;
  private readonly give: (program: Program) => Promise<void>;
  private readonly known = new WeakMap<Owner, boolean>();

  /** `give` binds the code. */
  constructor(errands: Errands, give: (program: Program) => Promise<void>) {
    this.errands = errands;
    this.give = give;
  }

  /** A process gets the code long after its start. */
  readonly late: Errand = { name: "bind late", pause: 8_000, work: (site) => this.employ(site) };

  has({ owner }: Program): boolean {
    return this.known.get(owner) === true;
  }

  /** A process begins, perhaps once more after a failure. */
  async begin(program: Program): Promise<void> {
    const isWorker = this.known.get(program.owner) ?? this.errands.chance.chance(WORKERS);
    this.known.set(program.owner, isWorker);
    if (isWorker || !this.areFew) await this.employ(program);
  }

  /** Gives a process the code, if no other has it that may begin groups: one has to do. */
  async needOne(site: Site): Promise<void> {
    const isAble = (node: AnyNode) => this.known.get(node.owner) && takesGroups(node);
    if (!this.errands.nodes.some(isAble)) await this.employ(site);
  }

  /** Is a site told that it lacks code, although it knows of a node that would serve? */
  isWronglyRefused({ lifecycle }: Site, module: string, error: unknown): boolean {
    if (!hasCode(error, "MODULE_NOT_BOUND") || !takesGroups({ lifecycle })) return false;
    return !this.areFew || isBoundAnywhere(lifecycle.core().fleet, module);
  }

  private employ(program: Program): Promise<void> {
    this.known.set(program.owner, true);
    return this.give(program);
  }
}
