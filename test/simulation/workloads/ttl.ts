/** The TTL workload, which has its own keys. */
import type { LeaderHook, ValuePerKey } from "../../../ts/shard/module/module.ts";
import { type IdKeyspace, type Ids, isExpected } from "../calls.ts";
import { ExpiryChecker } from "../invariants/expiry.ts";
import { type IdMap, idsOf } from "../mutating-module.ts";
import type { VirtualTime } from "../virtual-time.ts";

export const TTL_MS_MAX = 1_500;

export const PREFIX = "life-";
const KEYS: readonly string[] = ["a", "b", "c", "d"].map((name) => PREFIX + name);

type Module = ValuePerKey<IdMap, string, string, number, "get", Ids>;
type Context = Parameters<Module["query"]>[4];
type Hook = LeaderHook<IdMap, string, string, number, "get", Ids>;

/** Writes values with random TTLs and reports observations to `ExpiryChecker`. */
export class TtlWorkload {
  private readonly time: VirtualTime;
  private readonly ended: ExpiryChecker;
  private readonly areRenewed: boolean;
  private count = 0;

  /** `areRenewed` is true if the keyspace has a sliding TTL. */
  constructor(time: VirtualTime, areRenewed: boolean) {
    this.areRenewed = areRenewed;
    this.time = time;
    this.ended = new ExpiryChecker((error) => time.fail(error));
  }

  /** Wraps the keyspace's module so that commands on this workload's keys set a TTL. */
  module(others: Module): Module {
    return {
      ...others,
      command: (value, size, key, id, context) => {
        if (!key.startsWith(PREFIX)) return others.command(value, size, key, id, context);
        if (value !== undefined) this.seen(value, context, `command ${id}`);
        // The TTL is part of the id, so a re-execution uses the same one.
        const ends = context.now + Number(id.split("/")[1]);
        context.endsAt = ends;
        return [1, 1, new Map([[ends, id]]), 1];
      },
      query: (value, size, key, arg, context) => {
        if (key.startsWith(PREFIX)) this.seen(value, context, `query of ${key}`);
        return others.query(value, size, key, arg, context);
      },
    };
  }

  /** Wraps the keyspace's hook. For this workload's keys it records only expiries. */
  hook(others: Hook | null): Hook | null {
    if (others === null) return null;
    return {
      ...others,
      onCommandCommitted: (...command) =>
        command[2].startsWith(PREFIX) ? undefined : others.onCommandCommitted?.(...command),
      onValueExpired: (value) => this.ended.recordHookEvent(idsOf(value)[0] as string),
    };
  }

  /** Sends a random command or query. */
  async call(keyspace: IdKeyspace): Promise<void> {
    const key = this.time.pick(KEYS) as string;
    try {
      if (this.time.chance(0.5)) await this.ask(keyspace, key);
      else await this.set(keyspace, key);
    } catch (error) {
      if (!isExpected(error)) this.time.fail(error);
    }
  }

  /** Writes each key and waits for background expiry. With `hasHooks`, checks the hook events. */
  async finish(keyspace: IdKeyspace, hasHooks: boolean): Promise<void> {
    const last: string[] = [];
    for (const key of KEYS) last.push(await this.set(keyspace, key));
    await this.time.pause(undefined, 4 * TTL_MS_MAX);
    if (hasHooks) this.ended.checkHookEvents(last);
  }

  private seen(value: IdMap, { now, endsAt }: Context, who: string): void {
    this.ended.seen(this.areRenewed ? (endsAt ?? 0) : expiryOf(value), now, who);
  }

  private async set(keyspace: IdKeyspace, key: string): Promise<string> {
    const id = `life ${++this.count}/${Math.ceil(this.time.between(1, TTL_MS_MAX))}`;
    await keyspace.command(key, id);
    this.ended.acknowledged(key, id);
    return id;
  }

  private async ask(keyspace: IdKeyspace, key: string): Promise<string | undefined> {
    const judge = this.ended.beginQuery(key);
    const found = (await keyspace.query(key, "get"))?.[0];
    judge(found);
    return found;
  }
}

function expiryOf(value: IdMap): number {
  return [...value.keys()][0] as number;
}
