/** The metrics of a node's keyspaces. */
import type { Histogram } from "../../base/metrics/histogram.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import type { FollowerReadCounts } from "../../shard/read-cache/local-reads.ts";
import { NativeGroup } from "../consensus-groups/native-group.ts";
import type { Core } from "../core/core.ts";
import type { KeyspaceMetricsPort, QueryTotals } from "../core/ports.ts";
import { fingerprintOf } from "../models/fingerprint.ts";
import { heapOf } from "../wiring/shard-context.ts";
import type { LocalKeyspace } from "./local-keyspace.ts";

/** What the metrics need from `LocalKeyspaces`. */
interface Registry {
  readonly byName: ReadonlyMap<string, LocalKeyspace>;
  readonly byNumber: ReadonlyMap<number, LocalKeyspace>;
  readonly localMember: { readonly metrics: KeyspaceMetrics } | undefined;
  readonly caller: Pick<Registry, "byName">;
}

/** Adds up the counters of the keyspaces and shards on this node. */
export class KeyspaceMetrics implements KeyspaceMetricsPort {
  private readonly core: Core;
  private readonly registry: Registry;

  constructor(core: Core, registry: Registry) {
    this.core = core;
    this.registry = registry;
  }

  /** The query count and sampled latencies of each keyspace. */
  queryMetrics(): {
    readonly name: string;
    readonly count: number;
    readonly durations: Histogram;
    readonly byRemoteEngines: number;
    /** `null` for a keyspace without local reads. */
    readonly onFollowers: FollowerReadCounts | null;
  }[] {
    return [...this.registry.byNumber.values()].map(
      ({ name, queries, followers, readVersion }) => ({
        name,
        count: queries.asked,
        durations: queries.durations,
        byRemoteEngines: queries.values.answered + (queries.leases?.fetched ?? 0),
        onFollowers: readVersion === null ? null : followers.counts,
      }),
    );
  }

  queryTotals(): QueryTotals {
    const all = [...this.registry.byName.values()];
    return {
      queries: all.reduce((sum, { queries }) => sum + queries.asked, 0),
      localReads: all.reduce(
        (sum, { queries, followers }) => sum + queries.answeredDirectly + followers.counts.local,
        0,
      ),
      durations: all.map(({ queries }) => queries.durations),
    };
  }

  timeNextQueries(): void {
    for (const { queries } of this.registry.byName.values()) queries.timeNext();
  }

  hookCallsWaiting(): Map<string, number> {
    const waiting = new Map<string, number>();
    for (const { name: group, machine, leading } of this.core.host.all()) {
      const isGroup = machine instanceof NativeGroup;
      if (!isGroup && !(machine instanceof NativeShard)) continue;
      const name = isGroup ? group : machine.keyspace;
      const hook = isGroup ? machine.hook : this.registry.byName.get(name)?.hook;
      if (hook !== undefined && hook.untilDone !== true) continue;
      // Pending events of an unbound hook wait for the next hook.
      const calls = leading ? machine.hookCallsWaiting : 0;
      if (hook !== undefined || calls > 0) waiting.set(name, (waiting.get(name) ?? 0) + calls);
    }
    return waiting;
  }

  transactionLocks(): { readonly lockedKeys: number; readonly oldestLockMs: number } {
    const total = { lockedKeys: 0, oldestLockMs: 0 };
    for (const { machine, leading } of this.core.host.all()) {
      if (!leading || !(machine instanceof NativeShard)) continue;
      const { lockedKeys, oldestLockMs } = machine.transactions.statistics;
      total.lockedKeys += lockedKeys;
      total.oldestLockMs = Math.max(total.oldestLockMs, Math.round(oldestLockMs));
    }
    return total;
  }

  fingerprints(): Map<string, string> {
    const fingerprints = new Map<string, string>();
    for (const { name, module } of this.registry.byNumber.values()) {
      if (module !== undefined) fingerprints.set(name, fingerprintOf(module));
    }
    return fingerprints;
  }

  cacheHits(): number | null {
    const { calls, misses } = this.cache();
    return calls === 0 ? null : Math.max(0, 1 - misses / calls);
  }

  /** The number of calls that this node ran on keys, and how many missed the key cache. */
  cache(): { calls: number; misses: number } {
    const { localMember, caller } = this.registry;
    if (localMember !== undefined) return localMember.metrics.cache();
    let { calls, misses } = heapOf(this.core);
    for (const { queries } of caller.byName.values())
      calls += queries.asked - queries.slowPathCount;
    return { calls, misses };
  }
}
