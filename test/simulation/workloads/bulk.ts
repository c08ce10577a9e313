/** The workload of bulk commands and key scans. */
import type { LeaderHook, ValuePerKey } from "../../../ts/shard/module/module.ts";
import { type IdKeyspace, type Ids, isExpected } from "../calls.ts";
import type { IdMap } from "../mutating-module.ts";
import type { Owner, VirtualTime } from "../virtual-time.ts";

const PREFIX = "swept-";
const KEYS: readonly string[] = ["a", "b", "c", "d"].map((name) => PREFIX + name);
/** Argument prefix of bulk commands. */
export const ALL = "all ";
/** The longest pause of a scan at one key. */
const WALK_PAUSE_MS_MAX = 300;

type Module = ValuePerKey<IdMap, string, string, number, "get", Ids>;
type Hook = LeaderHook<IdMap, string, string, number, "get", Ids>;

/**
 * Checks that bulk commands and scans visit each key at most once, and miss none that exists
 * throughout (docs/guide/bulk-operations.md).
 */
export class BulkWorkload {
  readonly keys: readonly string[] = KEYS;
  private readonly time: VirtualTime;
  /** Keys known to exist. */
  private readonly made = new Set<string>();
  private readonly acknowledged: string[] = [];
  private count = 0;

  constructor(time: VirtualTime) {
    this.time = time;
  }

  /** Wraps the keyspace's module so that only this workload's keys record bulk commands. */
  module(others: Module): Module {
    return {
      ...others,
      command: (value, size, key, id, context) => {
        if (!key.startsWith(PREFIX)) {
          if (id.startsWith(ALL)) return [0, 1, value, size];
          return others.command(value, size, key, id, context);
        }
        const ids: IdMap = value ?? new Map();
        return [0, 1, ids.set(ids.size, id), 1];
      },
    };
  }

  /** Wraps the keyspace's hook to filter out this workload's events. */
  hook(others: Hook | null): Hook | null {
    if (others === null) return null;
    return {
      ...others,
      onCommandCommitted: (...command) => {
        const [, , key, id] = command;
        const isOwn = key.startsWith(PREFIX) || id.startsWith(ALL);
        return isOwn ? undefined : others.onCommandCommitted?.(...command);
      },
    };
  }

  /** Runs a bulk command or a scan. */
  async call(keyspace: IdKeyspace, owner: Owner): Promise<void> {
    try {
      if (this.time.chance(0.7)) await this.commandOnAll(keyspace);
      else await this.scan(keyspace, owner);
    } catch (error) {
      if (!isExpected(error)) this.time.fail(error);
    }
  }

  /** Runs a last bulk command and checks that each acknowledged one reached every key once. */
  async finish(keyspace: IdKeyspace): Promise<void> {
    await this.commandOnAll(keyspace);
    for (const key of KEYS) {
      const found = (await keyspace.query(key, "get")) ?? [];
      const twice = found.find((id, at) => found.indexOf(id) < at);
      if (twice !== undefined) throw new Error(`${twice} met ${key} twice`);
      const missing = this.acknowledged.find((id) => !found.includes(id));
      if (missing !== undefined) throw new Error(`${missing} skipped ${key}`);
    }
  }

  private async scan(keyspace: IdKeyspace, owner: Owner): Promise<void> {
    const missing = new Set(this.made);
    const met = new Set<string>();
    for await (const key of keyspace.keys()) {
      if (met.has(key)) throw new Error(`a scan visited ${key} twice`);
      met.add(key);
      missing.delete(key);
      if (this.time.chance(0.1))
        await this.time.pause(owner, this.time.between(0, WALK_PAUSE_MS_MAX));
    }
    if (missing.size > 0) throw new Error(`a scan skipped ${[...missing]}`);
  }

  private async commandOnAll(keyspace: IdKeyspace): Promise<void> {
    for (const key of KEYS.filter((key) => !this.made.has(key))) {
      await keyspace.command(key, `made ${++this.count}`);
      this.made.add(key);
    }
    const id = ALL + ++this.count;
    await keyspace.commandOnAllKeys(id).catch((error: { failures?: { key: string }[] }) => {
      // Commands on the random workload's keys fail by chance.
      if (!error.failures?.every(({ key }) => !key.startsWith(PREFIX))) throw error;
    });
    this.acknowledged.push(id);
  }
}
