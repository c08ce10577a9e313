/** Answers linearizable queries on a follower, under a read lease. */

import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import { LEASE_TICK_MS } from "../../../replica/addon/frames.ts";
import type { ReadLease } from "../../../replica/addon/read-lease.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import { nextDueTime } from "../../module/alarms.ts";
import type { Expiry } from "../../module/expiry.ts";
import type { ValuePerKey } from "../../module/module.ts";
import {
  isInExpiringQuery,
  type LoadCounter,
  queryContext,
  runQuery,
  runQueryWithExpiry,
} from "../../module/query.ts";
import type { HostedShard, LookupKey } from "../../protocol/hosted-shard.ts";
import type { FollowerIndex, FollowerKey, LeaseHolder } from "./follower-cache.ts";
import type { KeyLookup } from "./key-lookup.ts";
import { restoreOnFailure, runTracked } from "./reads.ts";

/** Reads per second of one shard from which a follower asks for a lease. */
export const LEASE_READS_PER_SECOND_MIN = 50;
/** The window over which that rate is measured, in ticks of the lease clock: a quarter second. */
const DEMAND_WINDOW_TICKS = 8;

/** The result of a query that only the leader can answer. */
const FOR_LEADER = new Refusal("NOT_YET", "the query needs the shard's clock");

/** How many linearizable queries a keyspace's followers answered, or forwarded and why. */
export class FollowerReadCounts {
  local = 0;
  /** The key, or one that shares its slot, has a lock or a write that is not applied here yet. */
  written = 0;
  /** The shard no longer owns the key. */
  moved = 0;
  /** The value is on disk or queued for decoding, or the replica is busy. */
  loading = 0;
  /** The key expires, needs a TTL renewal or has an alarm within the lease. */
  expiry = 0;
  /** The query read `context.now`. */
  clock = 0;
  /** There is no lease: too few reads, an election, a transfer or an unreachable leader. */
  noLease = 0;
  /** The leader refuses a lease: for the write rate, this node's delays, or its own code. */
  writeHeavy = 0;
  late = 0;
  version = 0;
  unsupported = 0;
}

/** What the followers of one keyspace on a node share. */
export class KeyspaceFollowers {
  readonly index: FollowerIndex = new Map();
  readonly counts: FollowerReadCounts = new FollowerReadCounts();
}

/** The shard that is read. */
export interface FollowedShard
  extends LoadCounter,
    Pick<HostedShard, "group" | "keyspace" | "isListed" | "answerMissing"> {
  readonly module: ValuePerKey;
  readonly expiry: Expiry | null;
  readonly lookup: KeyLookup;
}

/**
 * A follower's side of a shard's local reads. docs/internals/read-leases.md has the protocol.
 *
 * While the lease covers a key, no write to it can commit without this replica noticing, so its
 * value is the latest. The shard's time is known only to be at most the lease's horizon, so a query
 * whose result could depend on the exact time is left to the leader.
 */
export class LocalReads implements LeaseHolder {
  /** Identifies the code that answers queries; `null` if only the leader may answer. */
  version: string | null = null;
  private readonly shard: FollowedShard;
  private readonly engine: NativeEngine;
  private readonly counts: FollowerReadCounts;
  /** The version that the engine was last given. */
  private allowed: string | null = null;
  /** Allocated on demand, because it takes memory. */
  private lease: ReadLease | null = null;
  /** The reads in the current window, and the tick at which that began. */
  private reads = 0;
  private windowStart = -1;
  /** How often queries have read `context.now`. A counter, because queries can nest. */
  private clockReads = 0;
  private readonly context = queryContext(() => {
    this.clockReads++;
    // The query's result is discarded, so any plausible time will do.
    return this.engine.timeOfDay();
  });

  constructor(shard: FollowedShard, engine: NativeEngine, counts: FollowerReadCounts) {
    this.shard = shard;
    this.engine = engine;
    this.counts = counts;
  }

  /** Whether this replica currently takes part in read leases, as a follower or a leader. */
  get isAllowed(): boolean {
    return this.allowed !== null;
  }

  /** Passes the version to the engine, or withdraws it if the replica must not serve. */
  allow(mayServe: boolean): void {
    const version = mayServe ? this.version : null;
    if (version === null && this.allowed === null) return;
    this.allowed = version;
    this.engine.allowReadLeases(this.shard.group, version);
  }

  isCurrent(key: FollowerKey): boolean {
    const lease = this.lease as ReadLease;
    return lease.covers(key.hash, key.stamp) && key.isFresh && this.shard.isListed;
  }

  /** Reads a key's latest value into the cache. Returns `null` if the leader must be asked. */
  lookUp(sought: LookupKey): FollowerKey | null {
    if (!this.shard.isListed) return null;
    const { lease } = this;
    if (lease === null) return this.forward("noLease");
    const { hash } = sought;
    const { stamp } = lease;
    if (!lease.covers(hash, stamp)) return this.forwardUncovered(lease, hash);
    // Checked before the load, since the lease does not report the resolve that unlocks a key.
    if (this.engine.mayBeLocked(this.shard.group, sought.encoded)) return this.forward("written");
    const key = this.load(sought);
    if (key === null) return this.forward("loading");
    // The replica may have closed, handed the key off or received a write during the load.
    if (!lease.covers(hash, stamp)) return this.forwardUncovered(lease, hash);
    this.shard.lookup.followerCache.publish(key, this, stamp);
    return key;
  }

  answer(key: FollowerKey, argument: unknown): unknown {
    const lease = this.lease as ReadLease;
    key.isInUse = true;
    this.countDemand(lease.tick);
    if (key.value === undefined) {
      this.counts.local++;
      return this.shard.answerMissing();
    }
    if ((key.ends !== 0 || key.alarms !== null) && this.isDueBy(key, lease.horizon)) {
      this.counts.expiry++;
      return FOR_LEADER;
    }
    const { clockReads } = this;
    const answer =
      typeof key.value === "object" ? this.runOnObject(key, argument) : this.run(key, argument);
    if (this.clockReads !== clockReads) {
      this.counts.clock++;
      return FOR_LEADER;
    }
    this.counts.local++;
    return answer;
  }

  /** Whether the leader may have to expire the key, renew its TTL or fire an alarm by then. */
  private isDueBy({ ends, alarms }: FollowerKey, horizon: number): boolean {
    if (nextDueTime(ends, alarms) <= horizon) return true;
    const { expiry } = this.shard;
    return expiry?.since === "use" && ends !== 0 && horizon + expiry.after > ends;
  }

  /** A query that fails may have modified the cached object. */
  private runOnObject(key: FollowerKey, argument: unknown): unknown {
    if (key.chunked !== null) return this.runOnChunks(key, argument);
    return restoreOnFailure(this.engine, key, this.run(key, argument));
  }

  /** Kept separate so that other queries do not allocate its closure context. */
  private runOnChunks(key: FollowerKey, argument: unknown): unknown {
    return runTracked(this.engine, key, () => this.run(key, argument));
  }

  private run(key: FollowerKey, argument: unknown): unknown {
    const { shard, context } = this;
    const { keyspace, module } = shard;
    return key.ends === 0 && !isInExpiringQuery()
      ? runQuery(keyspace, module, shard, key, argument, null, context)
      : runQueryWithExpiry(keyspace, module, shard, key, argument, null, context);
  }

  private load(sought: LookupKey): FollowerKey | null {
    try {
      return this.shard.lookup.asLeaseHolder(sought);
    } catch {
      // The leader has its own copy, and the engine reports a damaged one.
      return null;
    }
  }

  private forwardUncovered(lease: ReadLease, hash: number): null {
    const obstacle = lease.obstacle(hash);
    if (obstacle === "closed") {
      // The stamps of the next lease are not comparable with those of this one.
      this.shard.lookup.followerCache.clear();
      this.lease = null;
    }
    return this.forward(obstacle === "closed" || obstacle === "pending" ? "noLease" : obstacle);
  }

  private forward(reason: keyof FollowerReadCounts): null {
    this.counts[reason]++;
    this.countDemand(this.engine.leaseClock());
    return null;
  }

  private countDemand(tick: number): void {
    this.reads++;
    if (tick - this.windowStart >= DEMAND_WINDOW_TICKS) this.endWindow(tick);
  }

  /** Asks for a lease if reads are frequent. The engine releases it once the requests stop. */
  private endWindow(tick: number): void {
    const { engine, shard, reads, windowStart } = this;
    this.reads = 0;
    this.windowStart = tick;
    const perSecond = (1_000 * reads) / ((tick - windowStart) * LEASE_TICK_MS);
    if (windowStart < 0 || perSecond < LEASE_READS_PER_SECOND_MIN) return;
    this.lease ??= engine.readLease(shard.group);
    engine.requestReadLease(shard.group, Math.round(perSecond));
  }
}
