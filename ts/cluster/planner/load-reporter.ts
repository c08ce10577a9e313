/** Tells the directory's leader how busy this member is, and how much of that each shard causes. */

import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import type { Work } from "../../shard/module/work-meter.ts";
import type { CpuSupply } from "./spare-cores.ts";

/** The RPC `{ keyspaces }`, which names all automatic keyspaces. Its reply is a `MemberLoad`. */
export const LOAD_CALL = "automatic.load";

/** Caps the share of a call in work outside the module, which may have other causes. */
const CALL_OVERHEAD_MS_MAX = 0.5;
/** A call that is cheaper than this costs its caller more when it has to be forwarded. */
const FORWARDING_MS = 0.05;
/** The share of calls from which a shard mainly serves its leader's own process. */
const LOCAL_SHARE = 2 / 3;

/** A shard's range and contents. */
export interface ShardContents {
  readonly group: number;
  readonly start: number;
  readonly end: number;
  readonly keys: number;
  readonly bytes: number;
  /** The bytes of one key, if that has most of a large shard's. */
  readonly keyBytes?: number | undefined;
  /** Its idempotency keys. */
  readonly ids?: IdLoad | undefined;
}

/** The memory that a shard's idempotency keys take. */
export interface IdLoad {
  readonly bytes: number;
  /** What one shard should hold at most. A leader of 0.5.0 refuses new ids beyond it. */
  readonly capacity: number;
  /** The share of that in use. */
  readonly used: number;
}

/** A shard as its leader measured it. Times are fractions of what a thread can use. Wire format. */
export interface ShardLoad extends ShardContents {
  /** Its share of the leader's busier thread. */
  readonly cpu: number;
  readonly moduleCpu: number;
  readonly hotKeyCpu: number;
  /** Whether another leader would make this member busier, since it makes most calls itself. */
  readonly isLocal: boolean;
}

/** A member since its last report. Wire format. */
export interface MemberLoad {
  /** The fraction of the time that each thread was busy. The event loop includes the application. */
  readonly eventLoop: number;
  readonly engine: number;
  readonly spareCores: number;
  /** The share of a core that its quota allows, up to 1. */
  readonly capacity: number;
  readonly machine: string;
  /** Its option `memory`. */
  readonly memory: number;
  /** Whether it sheds leaders because of stalls, restarts, or a slow disk or network. */
  readonly isUnfit: boolean;
  /** The automatic shards that it leads. */
  readonly shards: readonly ShardLoad[];
}

/** Cumulative times in milliseconds. */
export interface ThreadTimes {
  readonly elapsed: number;
  readonly eventLoop: number;
  /** The event loop's time on groups, apart from calls of this process that ran immediately. */
  readonly served: number;
  readonly engine: number;
}

/** A shard that this member leads. */
export interface LedShard extends ShardContents, Work {
  readonly keyspace: string;
}

/** Dependencies of `LoadReporter`. */
export interface LoadReporterPorts {
  readonly calls: Pick<NodeRpc, "handle">;
  times(): ThreadTimes;
  /** The led shards of all keyspaces, with their work since the last call. */
  takeShards(): readonly LedShard[];
  takeConditions(periodMs: number): CpuSupply & Pick<MemberLoad, "machine" | "memory" | "isUnfit">;
}

/** Answers `LOAD_CALL`. It measures only when asked, and has no timer. */
export class LoadReporter {
  private readonly ports: LoadReporterPorts;
  private before: ThreadTimes = { elapsed: 0, eventLoop: 0, served: 0, engine: 0 };

  constructor(ports: LoadReporterPorts) {
    this.ports = ports;
    ports.calls.handle(LOAD_CALL, ({ keyspaces }) => this.report(keyspaces as string[]));
  }

  /** Reports the period since the last call. */
  report(keyspaces: readonly string[]): MemberLoad {
    const { ports, before } = this;
    const automatic = new Set(keyspaces);
    const now = ports.times();
    this.before = now;
    const spent = (on: keyof ThreadTimes) => now[on] - before[on];
    const periodMs = Math.max(1, spent("elapsed"));
    const conditions = ports.takeConditions(periodMs);
    // A thread that exhausts its quota also counts the time for which it is throttled.
    const busiestMs = Math.min(periodMs, Math.max(spent("eventLoop"), spent("engine")));
    const availableMs = Math.max(periodMs * conditions.capacity, busiestMs);
    const share = (milliseconds: number) => Math.min(1, milliseconds / availableMs);
    const led = ports.takeShards();
    const sum = (of: keyof Work) => led.reduce((total, shard) => total + shard[of], 0);
    const isEngineBusier = spent("engine") > spent("eventLoop");
    const overheadMs = isEngineBusier ? spent("engine") : spent("served") - sum("moduleMs");
    const perCallMs = Math.min(Math.max(0, overheadMs) / (sum("calls") || 1), CALL_OVERHEAD_MS_MAX);
    const shards = led
      .filter(({ keyspace }) => automatic.has(keyspace))
      .map((shard): ShardLoad => {
        const { group, start, end, keys, bytes, keyBytes, ids } = shard;
        const { calls, localCalls, moduleMs, hotKeyMs } = shard;
        const cpu = share(calls * perCallMs + (isEngineBusier ? 0 : moduleMs));
        const [moduleCpu, hotKeyCpu] = [share(moduleMs), share(hotKeyMs)];
        const isLocal = localCalls > calls * LOCAL_SHARE && moduleMs < calls * FORWARDING_MS;
        return {
          group,
          start,
          end,
          keys,
          bytes,
          keyBytes,
          ids,
          cpu,
          moduleCpu,
          hotKeyCpu,
          isLocal,
        };
      });
    const threads = { eventLoop: share(spent("eventLoop")), engine: share(spent("engine")) };
    return { ...threads, ...conditions, shards };
  }
}
