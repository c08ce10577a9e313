/** Tasks on a transient keyspace. */

import type { GroupOptions } from "../../../ts/config/options/raft-options.ts";
import { Keyspace } from "../../../ts/node/api/keyspace.ts";
import { keyspaceModule } from "../../../ts/node/keyspaces/local-keyspaces.ts";
import { type Ids, idModule } from "../calls.ts";
import type { Registrations } from "../invariants/registrations.ts";
import type { VirtualTime } from "../virtual-time.ts";
import { hasCode, type Task, type TaskProcess, type TaskRunner } from "./runner.ts";
import type { Program, Workers } from "./workers.ts";

export const TRANSIENT_KEYSPACE = "passing";
const KEYS: readonly string[] = ["a", "b", "c", "d", "e", "f"];
const POLICIES = [
  { maxShards: 1 },
  { maxShards: 3, maxKeysPerShard: 3 },
  { minShards: 2, maxShards: 2 },
  { kind: "automatic", maxShards: 3 },
  { kind: "automatic", minShards: 2, maxShards: 3 },
] as const;
/** How long a watch may run, and how long it may outlive its keyspace. */
const WATCH_MS_MAX = 8_000;
const WATCH_END_MS_MAX = 25_000;
const POLL_MS = 100;

type Passing = Keyspace<string, string, number, "get", Ids>;

/**
 * Repeatedly removes and reopens a keyspace under the same name while it is called and watched.
 * `Registrations` checks the results.
 */
export class TransientKeyspace {
  private readonly time: VirtualTime;
  private readonly tasks: TaskRunner;
  private readonly registrations: Registrations;
  private readonly workers: Workers;
  private readonly handles = new WeakMap<object, Passing>();
  /** The last watch's resume token, and the registration it saw. */
  private left = { token: "", number: 0 };
  private count = 0;

  constructor(
    time: VirtualTime,
    tasks: TaskRunner,
    registrations: Registrations,
    workers: Workers,
  ) {
    this.workers = workers;
    this.time = time;
    this.tasks = tasks;
    this.registrations = registrations;
  }

  /** Each process keeps its handle across removals of the keyspace. */
  async bind({ kv, owner }: Program): Promise<void> {
    this.handles.set(owner, await kv.bindKeyspace(TRANSIENT_KEYSPACE, idModule()));
  }

  /** Opens the keyspace and writes every key. */
  readonly use: Task = this.task("use", 0, async (site) => {
    await this.workers.needOne(site);
    await this.open(site);
    await Promise.all(KEYS.map((key) => this.at(site).command(key, "last")));
  });

  /** Watches are included only for native shards. */
  all(): Task[] {
    const command = this.task("command", 100, (site) => this.commands(site));
    return [
      this.task("open", 600, (site) => this.open(site)),
      this.task("open", 2_000, (site) => this.open(site)),
      this.task("remove", 4_000, (site) => this.remove(site)),
      this.task("options", 2_000, ({ kv }) =>
        kv.setKeyspaceOptions(TRANSIENT_KEYSPACE, this.someOptions()),
      ),
      ...[command, command],
      this.task("query", 100, (site) => this.query(site)),
      this.task("walk", 500, (site) => this.walk(site)),
      this.task("command on all keys", 1_000, (site) => this.sweep(site)),
      this.task("watch", 300, (site) => this.watch(site)),
    ];
  }

  private task(name: string, pause: number, work: Task["work"]): Task {
    const checked = async (site: TaskProcess) => {
      const isTrue = this.registrations.mayMiss(site.owner, numberAt(site));
      try {
        await work(site);
      } catch (error) {
        const isWrong = this.workers.isWronglyRefused(
          site,
          keyspaceModule(TRANSIENT_KEYSPACE),
          error,
        );
        if (hasCode(error, "NO_SUCH_KEYSPACE") ? !isTrue() : isWrong) {
          throw new Error(`"${error}", and it is there`, { cause: error });
        }
        throw error;
      }
    };
    const codes = [
      "NO_SUCH_KEYSPACE",
      "MODULE_NOT_BOUND",
      ...(name === "watch" ? ["HISTORY_GONE"] : []),
    ];
    return { name: `${name} (${TRANSIENT_KEYSPACE})`, pause, codes, work: checked };
  }

  private async open(site: TaskProcess): Promise<void> {
    if (!this.workers.has(site)) return;
    const { chance } = this.tasks;
    await site.kv.openKeyspace(
      TRANSIENT_KEYSPACE,
      idModule(),
      null,
      chance.pick(POLICIES)!,
      this.someOptions(),
    );
    this.registrations.opened(site.owner, numberAt(site));
  }

  private someOptions(): GroupOptions {
    const { chance } = this.tasks;
    const durability = chance.chance(0.5) ? "memory" : "fsync";
    // With three replicas, some voter nearly always has the module.
    return { durability, replicas: this.workers.areFew ? chance.pick([1, 1, 3])! : 3 };
  }

  private async remove(site: TaskProcess): Promise<void> {
    const judge = this.registrations.beginRemoval();
    await site.kv.deregisterKeyspace(TRANSIENT_KEYSPACE);
    judge();
    if (this.tasks.chance.chance(0.5)) await this.open(site);
  }

  private async commands(site: TaskProcess): Promise<void> {
    const { chance } = this.tasks;
    const sent = Array.from({ length: chance.pick([1, 1, 3])! }, () => this.command(site));
    await Promise.allSettled(sent);
    await Promise.all(sent);
  }

  /** The command's id, and some keys, contain the registration number known to the node. */
  private async command(site: TaskProcess): Promise<void> {
    const { registrations, tasks } = this;
    const number = numberAt(site);
    const key = tasks.chance.pick([...KEYS, `${number}/own`])!;
    const id = `${number}/${++this.count}`;
    const options = tasks.chance.chance(0.2) ? { id } : {};
    await registrations.command(key, id, () => this.at(site).command(key, id, options));
  }

  private async sweep(site: TaskProcess): Promise<void> {
    await this.at(site).commandOnAllKeys(`all ${++this.count}`);
  }

  private async query(site: TaskProcess): Promise<void> {
    const key = this.tasks.chance.pick(KEYS)!;
    const judge = this.registrations.beginQuery(key);
    judge((await this.at(site).query(key, "get")) ?? []);
  }

  private async walk(site: TaskProcess): Promise<void> {
    const names: string[] = [];
    for await (const key of this.at(site).keys()) {
      if (names.includes(key)) throw new Error(`a scan visited ${key} twice`);
      names.push(key);
      await this.tasks.maybeSleep(site, 2_000);
    }
    this.registrations.numberOf(names);
  }

  /** Some watches resume from the previous one's token. */
  private async watch(site: TaskProcess): Promise<void> {
    const { chance } = this.tasks;
    const leaving = new AbortController();
    let { token, number } = chance.chance(0.5) ? this.left : { token: "", number: 0 };
    const keys = chance.chance(0.3) && token === "" ? { keys: KEYS.slice(0, 3) } : {};
    const options = { present: true, from: token, signal: leaving.signal, ...keys };
    const changes = this.at(site).watch<Ids>(options);
    void this.leave(site, leaving, () => number);
    try {
      for await (const { before = [], after = [] } of changes) {
        number = this.registrations.observe(
          [`${number}/`, ...before, ...after].slice(number === 0 ? 1 : 0),
        );
        if (!("keys" in keys)) this.left = { token: changes.token, number };
        await this.tasks.maybeSleep(site, 2_000);
      }
    } finally {
      leaving.abort();
    }
  }

  /** Aborts a watch after a while. If its keyspace was removed, it must end by itself. */
  private async leave(
    site: TaskProcess,
    leaving: AbortController,
    number: () => number,
  ): Promise<void> {
    const { time, registrations } = this;
    await time.pause(site.owner, this.tasks.chance.between(0, WATCH_MS_MAX));
    const end = time.now + WATCH_END_MS_MAX;
    while (number() !== 0 && number() !== registrations.present() && !leaving.signal.aborted) {
      if (time.now > end) time.fail(new Error(`a watch at ${site.name} outlives its keyspace`));
      await time.pause(site.owner, POLL_MS);
    }
    leaving.abort();
  }

  private at({ owner, lifecycle }: TaskProcess): Passing {
    return this.handles.get(owner) ?? new Keyspace(TRANSIENT_KEYSPACE, lifecycle);
  }
}

/** The registration number known to a node, or -1. */
function numberAt({ lifecycle }: TaskProcess): number {
  return lifecycle.gateway().keyspaces.get(TRANSIENT_KEYSPACE).number;
}
