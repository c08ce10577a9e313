/** Administrative tasks. */
import type { GroupOptions } from "../../../ts/config/options/raft-options.ts";
import { type Calls, type Ids, KEYSPACE } from "../calls.ts";
import { checkVisible } from "../invariants/visible.ts";
import { type IdMap, idsOf } from "../mutating-module.ts";
import { GROUP } from "../workloads/random.ts";
import type { Task, TaskProcess, TaskRunner } from "./runner.ts";

const REPLICAS: readonly number[] = [1, 2, 3, 3, 3, 4, 5];
const ELECTION_TIMEOUTS: readonly number[] = [1_000, 2_000];
const DRAINED_MS_MAX = 3_000;
/** How long a watch may run before it must catch up. */
const WATCH_MS_MAX = 3_000;
const POLL_MS_MAX = 100;

/** Reconfigures and inspects the main keyspace and the nodes under load. */
export class Operator {
  private readonly tasks: TaskRunner;
  private readonly calls: Calls;
  private readonly keys: readonly string[];

  constructor(tasks: TaskRunner, calls: Calls, keys: readonly string[]) {
    this.tasks = tasks;
    this.calls = calls;
    this.keys = keys;
  }

  /** Changes of options. */
  options(): Task[] {
    const keyspace = ({ kv }: TaskProcess) =>
      kv.setKeyspaceOptions(KEYSPACE, this.someOptions(true));
    const group = ({ fleet }: TaskProcess) =>
      fleet.setConsensusGroupOptions(GROUP, this.someOptions(false));
    return [
      { name: "options", pause: 3_000, work: keyspace },
      { name: "options of a group", pause: 3_000, work: group },
    ];
  }

  /** Moves of keys, leaders and replicas. */
  moves(): Task[] {
    const codes = ["NO_SUCH_SHARD", "SPLIT_IMPOSSIBLE", "MERGE_IMPOSSIBLE"];
    const wrongNode = ["NOT_FOUND", "INVALID_ARGUMENT"];
    return [
      { name: "split or merge", pause: 1_500, codes, work: (site) => this.move(site) },
      { name: "transfer", pause: 2_000, codes: wrongNode, work: (site) => this.transfer(site) },
      { name: "drain", pause: 6_000, codes: wrongNode, work: (site) => this.drain(site) },
    ];
  }

  /** Read-only tasks. */
  inspections(): Task[] {
    const admin = (
      name: string,
      work: (admin: TaskProcess["fleet"]["admin"]) => Promise<unknown>,
    ) => {
      return { name, pause: 2_000, work: ({ fleet }: TaskProcess) => work(fleet.admin) };
    };
    return [
      { name: "verify", pause: 2_000, work: (site) => this.verify(site) },
      { name: "keys", pause: 1_000, work: (site) => this.pages(site) },
      { name: "query", pause: 300, work: (site) => this.query(site) },
      { name: "keys in shard", pause: 1_000, work: (site) => this.keysInShard(site) },
      { name: "watch", pause: 300, codes: ["HISTORY_GONE"], work: (site) => this.watch(site) },
      admin("get", (it) => it.get(KEYSPACE, this.tasks.chance.pick(this.keys)!)),
      admin("status", (it) => it.status()),
      admin("groups", (it) => it.groups()),
      admin("shards", (it) => it.shards(KEYSPACE)),
      admin("top", (it) => it.top()),
    ];
  }

  private someOptions(mayMove: boolean): GroupOptions {
    const { chance } = this.tasks;
    const places = mayMove ? (["memory", "memory"] as const) : [];
    return chance.pick<GroupOptions>([
      { replicas: chance.pick(REPLICAS)! },
      { durability: chance.pick(["fsync", "buffered", ...places] as const)! },
      { replicas: chance.pick(REPLICAS)!, electionTimeout: chance.pick(ELECTION_TIMEOUTS)! },
    ])!;
  }

  private async someShard({ kv }: TaskProcess): Promise<string> {
    const names = await kv.reduceKeyspaceShardNames(KEYSPACE, [] as string[], (name, all) => [
      ...all,
      name,
    ]);
    return this.tasks.chance.pick(names)!;
  }

  private async someNode({ fleet }: TaskProcess): Promise<string> {
    return this.tasks.chance.pick(Object.values(await fleet.activeNodes()).flat())!;
  }

  private async move(site: TaskProcess): Promise<void> {
    const verb = this.tasks.chance.pick(["split", "merge"] as const)!;
    await site.fleet.admin[verb](await this.someShard(site));
  }

  private async transfer(site: TaskProcess): Promise<void> {
    await site.fleet.admin.transferLeader(await this.someShard(site), await this.someNode(site));
  }

  private async drain(site: TaskProcess): Promise<void> {
    const node = await this.someNode(site);
    await site.fleet.admin.drain(node, { wait: false });
    await site.fleet.admin.safeToStop(node);
    await this.tasks.sleep(site, DRAINED_MS_MAX);
    await site.fleet.admin.drain(node, { undo: true });
  }

  private async verify({ fleet }: TaskProcess): Promise<void> {
    const { groups } = await fleet.admin.verify();
    const different = groups.find(({ result }) => result === "different");
    if (different !== undefined) throw new Error(`${different.group} is said to differ`);
  }

  private async pages(site: TaskProcess): Promise<void> {
    const there = this.keys.filter((key) => this.calls.acknowledgedOn(key).size > 0);
    const found: unknown[] = [];
    for (let from: number | null = 0; from !== null;) {
      const page = await site.fleet.admin.keys(KEYSPACE, { from, limit: 7 });
      found.push(...page.keys);
      from = page.next;
      await this.tasks.maybeSleep(site, 1_000);
    }
    if (new Set(found).size < found.length) throw new Error(`pages have a key twice: ${found}`);
    const missing = there.find((key) => !found.includes(key));
    if (missing !== undefined) throw new Error(`pages lack ${missing}`);
  }

  private async query({ fleet }: TaskProcess): Promise<void> {
    const key = this.tasks.chance.pick(this.keys)!;
    const before = this.calls.acknowledgedOn(key);
    const found = await fleet.admin.query(KEYSPACE, key, "get");
    checkVisible(key, before, Array.isArray(found) ? (found as string[]) : []);
  }

  /** Watches a few keys for a while, then waits until it has seen all acknowledged writes. */
  private async watch(site: TaskProcess): Promise<void> {
    const keys = [0, 1, 2].map(() => this.tasks.chance.pick(this.keys)!);
    const values = new Map<string, Ids>();
    const leaving = new AbortController();
    const options = { keys, present: true, signal: leaving.signal };
    const follow = async () => {
      for await (const { key, before, after } of site.keyspace.watch<IdMap>(options)) {
        const isNext = idsOf(before).join() === (values.get(key) ?? []).join();
        if (!keys.includes(key) || !isNext) throw new Error(`a watch is not to get this of ${key}`);
        values.set(key, idsOf(after));
      }
    };
    const catchUp = async () => {
      await this.tasks.sleep(site, WATCH_MS_MAX);
      for (const key of keys) {
        const { size } = this.calls.acknowledgedOn(key);
        const isBehind = () => (values.get(key)?.length ?? 0) < size && !leaving.signal.aborted;
        while (isBehind()) await this.tasks.sleep(site, POLL_MS_MAX);
      }
    };
    await Promise.race([follow(), catchUp()]).finally(() => leaving.abort());
  }

  private async keysInShard(site: TaskProcess): Promise<void> {
    const keys = await site.kv.listKeysInShard(await this.someShard(site));
    if (new Set(keys).size < keys.length) throw new Error(`a shard lists a key twice: ${keys}`);
  }
}
