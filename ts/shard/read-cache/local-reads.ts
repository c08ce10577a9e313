/** Answers linearizable queries under a read lease. */

import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import { LEASE_TICK_MS } from "../../replica/addon/frames.ts";
import { ImmediatePages } from "../../replica/addon/pages.ts";
import type { ReadLease } from "../../replica/addon/read-lease.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { restoreOnFailure } from "../cache/failed-queries.ts";
import { nextDueTime } from "../module/alarms.ts";
import type { Expiry } from "../module/expiry.ts";
import type { ValuePerKey } from "../module/module.ts";
import { isInExpiringQuery, queryContext, runQuery, runQueryWithExpiry } from "../module/query.ts";
import type { Shard } from "../protocol/entry.ts";
import type { HostedShard, LookupKey } from "../protocol/hosted-shard.ts";
import { RecordPage } from "../protocol/record-page.ts";
import type { ListRead } from "../protocol/requests.ts";
import type { FollowerIndex, FollowerKey, LeaseHolder } from "./follower-cache.ts";
import type { KeyLookup } from "./key-lookup.ts";

/** Reads per second of one shard from which a process asks for a lease. */
export const LEASE_READS_PER_SECOND_MIN = 50;
/** The window over which that rate is measured, in ticks of the lease clock: a quarter second. */
const DEMAND_WINDOW_TICKS = 8;

/** The results of a query that only the leader can answer. */
const NEEDS_CLOCK = new Refusal("NOT_YET", "the query needs the shard's clock");
const IS_DUE = new Refusal("NOT_YET", "the key may be due within the lease");

/** How many linearizable queries a follower or a client answered, or forwarded and why. */
export class FollowerReadCounts {
  local = 0;
  /** The key, or one that shares its slot, has a lock or a write that is not applied here yet. */
  written = 0;
  /** The shard no longer owns the key. */
  moved = 0;
  /** The value is on disk or queued for decoding, or the replica is busy. A client lacks it. */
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
  /** Too many other clients hold a lease on the shard. */
  tooManyHolders = 0;
}

/** What the followers of one keyspace on a node share. */
export class KeyspaceFollowers {
  readonly index: FollowerIndex = new Map();
  readonly counts: FollowerReadCounts = new FollowerReadCounts();
  /** Passes on to a shard's leader the load of local reads, and how many found no key. */
  countLoad: (group: number, load: number, missing: number) => void = () => undefined;
}

/** What a query needs besides its key. */
export interface QueryCode extends Pick<HostedShard, "keyspace" | "group"> {
  readonly module: ValuePerKey;
  readonly expiry: Expiry | null;
}

/** The shard that a follower reads. */
export interface FollowedShard extends QueryCode, Pick<HostedShard, "isListed"> {
  readonly lookup: KeyLookup;
}

/**
 * Runs the queries on one shard under a read lease, and asks for the lease while they are frequent.
 * docs/internals/read-leases.md has the protocol.
 *
 * While the lease covers a key, no write to it can commit without this process noticing, so its
 * value is the latest. The shard's time is known only to be at most the lease's horizon, so a query
 * whose result could depend on the exact time is left to the leader.
 */
export abstract class LeasedReads implements LeaseHolder {
  protected readonly engine: NativeEngine;
  /** Allocated on demand, because it takes memory. */
  protected lease: ReadLease | null = null;
  private readonly code: QueryCode;
  private readonly counts: FollowerReadCounts;
  private readonly followers: KeyspaceFollowers;
  /** The load of the current window's answers. */
  private readonly answered = { load: 0, missing: 0 };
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

  constructor(code: QueryCode, engine: NativeEngine, followers: KeyspaceFollowers) {
    this.code = code;
    this.engine = engine;
    this.counts = followers.counts;
    this.followers = followers;
  }

  abstract isCurrent(key: FollowerKey): boolean;

  /** Asks the engine for a lease, which it releases once the requests stop. */
  protected abstract requestLease(readsPerSecond: number): void;

  /** Forgets the lease and its keys, whose stamps mean nothing to the next one. */
  protected abstract dropLease(): void;

  answer(key: FollowerKey, argument: unknown): unknown {
    key.isInUse = true;
    const { tick } = this.lease as ReadLease;
    const answer = this.evaluate(key, argument);
    if (answer === IS_DUE) this.counts.expiry++;
    else if (answer === NEEDS_CLOCK) this.counts.clock++;
    else this.counts.local++;
    // Last, because it may replace the lease.
    this.countDemand(tick);
    return answer;
  }

  /** Runs a query on a key that was current when the lease was last found running. */
  protected evaluate(key: FollowerKey, argument: unknown): unknown {
    if (key.value === undefined) {
      this.answered.missing++;
      return undefined;
    }
    const canBeDue = key.ends !== 0 || key.alarms !== null;
    if (canBeDue && this.isDueBy(key, (this.lease as ReadLease).horizon)) return IS_DUE;
    const { clockReads } = this;
    const answer = restoreOnFailure(this.engine, this.code.module, key, this.run(key, argument));
    return this.clockReads === clockReads ? answer : NEEDS_CLOCK;
  }

  /** Whether the leader may have to expire the key, renew its TTL or fire an alarm by then. */
  private isDueBy({ ends, alarms }: FollowerKey, horizon: number): boolean {
    if (nextDueTime(ends, alarms) <= horizon) return true;
    const { expiry } = this.code;
    return expiry?.since === "use" && ends !== 0 && horizon + expiry.after > ends;
  }

  private run(key: FollowerKey, argument: unknown): unknown {
    const { code, context, answered } = this;
    const { keyspace, module } = code;
    return key.ends === 0 && !isInExpiringQuery()
      ? runQuery(keyspace, module, answered, key, argument, null, context)
      : runQueryWithExpiry(keyspace, module, answered, key, argument, null, context);
  }

  protected answeredPage(load: number, tick: number): void {
    this.counts.local++;
    this.answered.load += load;
    this.countDemand(tick);
  }

  protected forwardUncovered(lease: ReadLease, hash: number): null {
    const obstacle = lease.obstacle(hash);
    if (obstacle === "closed") this.dropLease();
    return this.forward(obstacle === "closed" || obstacle === "pending" ? "noLease" : obstacle);
  }

  protected forward(reason: keyof FollowerReadCounts): null {
    this.counts[reason]++;
    this.countDemand(this.engine.leaseClock());
    return null;
  }

  private countDemand(tick: number): void {
    this.reads++;
    if (tick - this.windowStart >= DEMAND_WINDOW_TICKS) this.endWindow(tick);
  }

  private endWindow(tick: number): void {
    const { reads, windowStart, answered } = this;
    const { load, missing } = answered;
    if (load + missing > 0) this.followers.countLoad(this.code.group, load, missing);
    answered.load = answered.missing = 0;
    this.reads = 0;
    this.windowStart = tick;
    const perSecond = (1_000 * reads) / ((tick - windowStart) * LEASE_TICK_MS);
    if (windowStart >= 0 && perSecond >= LEASE_READS_PER_SECOND_MIN)
      this.requestLease(Math.round(perSecond));
  }
}

/** A follower's side of a shard's local reads. It takes the values from its own replica. */
export class LocalReads extends LeasedReads {
  /** Identifies the code that answers queries; `null` if only the leader may answer. */
  version: string | null = null;
  private readonly shard: FollowedShard;
  /** The version that the engine was last given. */
  private allowed: string | null = null;
  /** The last tick at which the replica had a transaction. */
  private lockedAt = -1;
  private readonly pages = new ImmediatePages();

  constructor(shard: FollowedShard, engine: NativeEngine, followers: KeyspaceFollowers) {
    super(shard, engine, followers);
    this.shard = shard;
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

  /**
   * Reads a page of stored values. Returns `null` if the leader must be asked. A write to any key may
   * move it into the page, so the lease must cover them all, and none may be locked.
   */
  page(read: ListRead): RecordPage | null {
    const { lease, shard } = this;
    const { valueQuery } = shard.module;
    if (valueQuery === undefined || (read.query !== undefined && read.query !== valueQuery))
      return null;
    if (!this.isAllowed || !shard.isListed) return null;
    if (lease === null) return this.forward("noLease");
    const { stamp } = lease;
    if (!lease.coversShard(read.start, stamp)) return this.forwardUncovered(lease, read.start);
    if (this.mayHaveLocks(lease.tick)) return this.forward("written");
    const page = this.loadPage(read);
    if (page === null || page.bytes.length > read.bytes) return this.forward("loading");
    // Writes that began after the first check may be in the page or not, but the lease must still run.
    if (!lease.covers(read.start, stamp)) return this.forwardUncovered(lease, read.start);
    if (!page.isPlainUntil(lease.horizon))
      return this.forward(page.isPlainUntil(0) ? "expiry" : "loading");
    this.answeredPage(read.query === undefined ? 0 : page.count, lease.tick);
    return page;
  }

  /** Listing the transactions takes time for each, so finding some settles it for a tick. */
  private mayHaveLocks(tick: number): boolean {
    if (tick !== this.lockedAt && this.engine.describeTransactions(this.shard.group) === null)
      return false;
    this.lockedAt = tick;
    return true;
  }

  /** The page includes expired keys, because only the leader knows the shard's time. */
  private loadPage({
    start,
    end,
    lower,
    upper,
    reverse,
    limit,
    index,
  }: ListRead): RecordPage | null {
    const { engine, shard } = this;
    const [from, to] = [Buffer.from(lower, "latin1"), Buffer.from(upper, "latin1")];
    const page = this.pages.read(() =>
      engine.listShard(shard.group, start, end, from, to, reverse, limit, 0, false, index),
    );
    return page && new RecordPage(page);
  }

  private load(sought: LookupKey): FollowerKey<Shard> | null {
    try {
      return this.shard.lookup.asLeaseHolder(sought);
    } catch {
      // The leader has its own copy, and the engine reports a damaged one.
      return null;
    }
  }

  protected dropLease(): void {
    this.shard.lookup.followerCache.clear();
    this.lease = null;
  }

  protected requestLease(readsPerSecond: number): void {
    this.lease ??= this.engine.readLease(this.shard.group);
    this.engine.requestReadLease(this.shard.group, readsPerSecond);
  }
}
