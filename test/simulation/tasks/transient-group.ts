/** Tasks on a transient consensus group. */

import { groupModule } from "../../../ts/cluster/placement/group.ts";
import type { DataModule } from "../../../ts/index.ts";
import type { Ids } from "../calls.ts";
import type { Registrations } from "../invariants/registrations.ts";
import { hasCode, type Task, type TaskProcess, type TaskRunner } from "./runner.ts";
import type { Workers } from "./workers.ts";

export const TRANSIENT_GROUP = "guests";
const CODES: readonly string[] = ["NOT_FOUND", "ALREADY_ADDED", "MODULE_NOT_BOUND"];

/** Keeps the ids of its commands. */
export const guestsModule: DataModule<Ids, string, null, null, Ids> = {
  init: () => [],
  command: (ids, id) => [null, [...ids, id]],
  query: (ids) => ids,
};

/** Repeatedly removes and re-adds a group under the same name while it is in use. */
export class TransientGroup {
  /** Whether the group is like those of 0.1.0, whose logs hold commands. */
  isLegacy = false;
  private readonly tasks: TaskRunner;
  private readonly registrations: Registrations;
  private readonly workers: Workers;
  private count = 0;

  constructor(tasks: TaskRunner, registrations: Registrations, workers: Workers) {
    this.workers = workers;
    this.tasks = tasks;
    this.registrations = registrations;
  }

  /** Adds the group if it is missing, and sends a command. */
  readonly use: Task = this.task("use", 0, async (site) => {
    await this.workers.needOne(site);
    if (numberAt(site) < 0) await this.add(site);
    await this.command(site);
  });

  all(): Task[] {
    return [
      this.task("add", 600, (site) => this.add(site)),
      this.task("remove", 3_000, ({ fleet }) => fleet.removeConsensusGroup(TRANSIENT_GROUP)),
      this.task("command", 100, (site) => this.command(site)),
      this.task("query", 100, (site) => this.query(site)),
      this.task("leader", 500, ({ fleet }) => fleet.whereisLeader(TRANSIENT_GROUP)),
    ];
  }

  private task(name: string, pause: number, work: Task["work"]): Task {
    const checked = async (site: TaskProcess) => {
      const isTrue = this.registrations.mayMiss(site.owner, numberAt(site));
      await work(site).catch((error: unknown) => {
        const isWrong = this.workers.isWronglyRefused(site, groupModule(TRANSIENT_GROUP), error);
        if (hasCode(error, "NOT_FOUND") ? isTrue() : !isWrong) throw error;
        throw new Error(`"${error}", and it is there`, { cause: error });
      });
    };
    return { name: `${name} (${TRANSIENT_GROUP})`, pause, codes: CODES, work: checked };
  }

  private async add(site: TaskProcess): Promise<void> {
    if (!this.workers.has(site)) return;
    const durability = !this.isLegacy && this.tasks.chance.chance(0.5) ? "memory" : "fsync";
    await site.fleet.addConsensusGroup(TRANSIENT_GROUP, 3, { module: guestsModule, durability });
    this.registrations.opened(site.owner, numberAt(site));
  }

  private async command(site: TaskProcess): Promise<void> {
    const id = `${numberAt(site)}/${++this.count}`;
    await this.registrations.command(
      "",
      id,
      site.fleet.command.bind(site.fleet, TRANSIENT_GROUP, id),
    );
    if (this.isLegacy && this.tasks.isRunning) this.queryEverywhere();
  }

  /** A follower can acknowledge a command before the leader has applied it. */
  private queryEverywhere(): void {
    const query = this.task("query", 0, (site) => this.query(site));
    for (const node of this.tasks.nodes) void this.tasks.once(query, [node]);
  }

  private async query({ fleet }: TaskProcess): Promise<void> {
    const judge = this.registrations.beginQuery("");
    const ids = (await fleet.query(TRANSIENT_GROUP, null)) as Ids;
    const repeated = ids.find((id, at) => ids.indexOf(id) < at);
    if (repeated !== undefined) throw new Error(`${repeated} took effect 2 times`);
    judge(ids);
  }
}

/** The group's id as known to a node, or -1. */
function numberAt({ lifecycle }: TaskProcess): number {
  return lifecycle.gateway().core.group(TRANSIENT_GROUP)?.id ?? -1;
}
