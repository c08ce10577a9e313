/** The alarm workload, which has its own keys. */
import type { LeaderHook, ValuePerKey } from "../../../ts/shard/module/module.ts";
import { type IdKeyspace, type Ids, isExpected } from "../calls.ts";
import type { IdMap } from "../mutating-module.ts";
import type { VirtualTime } from "../virtual-time.ts";

const ALARM_MS_MAX = 1_500;
/** How long after the last due time all alarms must have fired. */
const LATE_MS_MAX = 5_000;

const PREFIX = "alarm-";
const KEYS: readonly string[] = ["a", "b"].map((name) => PREFIX + name);

type Module = ValuePerKey<IdMap, string, string, number, "get", Ids>;
type Hook = LeaderHook<IdMap, string, string, number, "get", Ids>;

/**
 * Checks that each alarm fires exactly once and never early, across leader changes and clock jumps
 * (docs/guide/alarms.md).
 */
export class AlarmWorkload {
  readonly keys: readonly string[] = KEYS;
  private readonly time: VirtualTime;
  private readonly acknowledged = new Map<string, string>();
  private readonly heard = new Set<string>();
  private count = 0;

  constructor(time: VirtualTime) {
    this.time = time;
  }

  /** Wraps the keyspace's module so that commands on this workload's keys set alarms. */
  module(others: Module): Module {
    return {
      ...others,
      command: (value, size, key, id, context) => {
        if (!key.startsWith(PREFIX)) return others.command(value, size, key, id, context);
        const due = context.now + Number(id.split("/")[1]);
        context.alarms = { ...context.alarms, [id]: due };
        return this.note(value, context.now, `set ${id}`, String(due));
      },
      alarm: (value, _size, key, id, { now }) => {
        const notes = [...value.values()].map((note) => note.split(", "));
        const due = notes.find(([, what]) => what === `set ${id}`)?.[2];
        if (due === undefined) this.fail(`${key} has an alarm ${id} that nobody has set`);
        else if (now < Number(due)) this.fail(`${id} comes ${Number(due) - now} ms early`);
        if (notes.some(([, what]) => what === `came ${id}`)) this.fail(`${id} comes twice`);
        return this.note(value, now, `came ${id}`);
      },
    };
  }

  /** Wraps the keyspace's hook. For this workload's keys it records only fired alarms. */
  hook(others: Hook | null): Hook | null {
    if (others === null) return null;
    return {
      ...others,
      onCommandCommitted: (...command) =>
        command[2].startsWith(PREFIX) ? undefined : others.onCommandCommitted?.(...command),
      onAlarm: (_before, _sizeBefore, _key, id) => this.heard.add(id),
    };
  }

  /** Sets one more alarm. */
  async call(keyspace: IdKeyspace): Promise<void> {
    try {
      await this.set(keyspace, this.time.pick(KEYS) as string);
    } catch (error) {
      if (!isExpected(error)) this.time.fail(error);
    }
  }

  /** Waits until all alarms have fired. With `hasHooks`, also checks the hook events. */
  async finish(keyspace: IdKeyspace, hasHooks: boolean): Promise<void> {
    const last = [];
    for (const key of KEYS) last.push(await this.set(keyspace, key));
    await this.time.pause(undefined, ALARM_MS_MAX + LATE_MS_MAX);
    const values = await Promise.all(KEYS.map((key) => keyspace.query(key, "get")));
    const found = values.flat().map((note) => note?.split(", ")[1]);
    for (const [id, key] of this.acknowledged) {
      if (!found.includes(`came ${id}`)) throw new Error(`${id} of ${key} never fired`);
    }
    for (const id of last) {
      if (hasHooks && !this.heard.has(id)) throw new Error(`no hook was told that ${id} came`);
    }
  }

  private async set(keyspace: IdKeyspace, key: string): Promise<string> {
    const id = `alarm ${++this.count}/${Math.ceil(this.time.between(1, ALARM_MS_MAX))}`;
    await keyspace.command(key, id);
    this.acknowledged.set(id, key);
    return id;
  }

  /** Appends a timestamped event to a value, and checks that time is monotonic across shards. */
  private note(
    value: IdMap = new Map(),
    now: number,
    ...what: string[]
  ): [number, number, IdMap, number] {
    const last = Number(value.get(value.size - 1)?.split(", ")[0] ?? 0);
    if (now < last) this.fail(`the time of a key goes back from ${last} to ${now}`);
    value.set(value.size, [now, ...what].join(", "));
    return [value.size, 1, value, 1];
  }

  private fail(problem: string): void {
    this.time.fail(new Error(problem));
  }
}
