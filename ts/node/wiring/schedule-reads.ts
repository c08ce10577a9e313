/** Reads schedules for the admin API and the dashboard. */
import type { KeySample, ScheduleReads } from "../../admin/ports.ts";
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { type CallSettings, callError, OWN_CALL } from "../../calls/call.ts";
import { EncodedResult } from "../../replica/machine/machine.ts";
import {
  type KeysReply,
  type ShardRead,
  type StatisticsReply,
  shardRead,
  type ValueReply,
} from "../../shard/protocol/requests.ts";
import type { Core } from "../core/core.ts";
import type { LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";

const NEAREST: CallSettings = { ...OWN_CALL, consistency: "stale", retry: 0 };

/** Implements `ScheduleReads` with stale reads and no retries. */
export class NodeScheduleReads implements ScheduleReads {
  private readonly core: Core;
  private readonly local: LocalKeyspaces;

  constructor(core: Core, keyspaces: LocalKeyspaces) {
    this.core = core;
    this.local = keyspaces;
  }

  now(): number {
    return this.core.engine.timeOfDay();
  }

  keyspaces(): string[] {
    const known = [...(this.local.directory?.keyspaces.values() ?? [])];
    const marked = known.filter(({ settings }) => settings.holds === "schedules");
    return marked.map(({ name }) => name).sort();
  }

  async keys(keyspace: string, limit: number): Promise<KeySample> {
    const shards = this.local.directory?.keyspaces.get(keyspace)?.shards ?? [];
    const parts = await Promise.all(
      shards.map(async ({ group, start }) => {
        const [counted, page] = await Promise.all([
          this.read<StatisticsReply>(keyspace, group, shardRead.statistics()),
          this.read<KeysReply>(keyspace, group, shardRead.keys(start, limit)),
        ]);
        return { total: counted.keys, keys: page.keys };
      }),
    );
    const total = parts.reduce((sum, part) => sum + part.total, 0);
    return { total, keys: parts.flatMap(({ keys }) => keys) };
  }

  async value(keyspace: string, key: unknown): Promise<unknown> {
    const { reply } = await this.local.get(keyspace).queries.stored(key, NEAREST);
    return (reply as ValueReply).value;
  }

  private async read<T>(keyspace: string, group: number, read: ShardRead): Promise<T> {
    const until = this.core.reads.clock.now() + NEAREST.timeout;
    const target = { keyspace };
    const attempt = await this.core.reads.attempt(group, encodeValue(read), NEAREST, until, target);
    const result = typeof attempt === "object" ? attempt.result : undefined;
    if (result instanceof EncodedResult) return decodeValue(result.bytes) as T;
    throw callError("NO_LEADER", "not applied", target);
  }
}
