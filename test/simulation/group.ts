/** A model of a Raft group without Raft's messages. */
import { SHARED_PREFIX, shardPrefixLength } from "../../ts/replica/addon/shard-descriptor.ts";
import { stamped } from "./frames.ts";
import type { World } from "./world.ts";

/** The outcome of an appended entry. "lost" means that it is in no log. */
export type Outcome = "applied" | "lost" | "unknown";

/** One shard's share of an entry. */
export interface Part {
  readonly shard: number;
  readonly body: Uint8Array;
}

/** Adds a shard to a shared group or, without a descriptor, removes it. */
export interface ShardChange {
  readonly shard: number;
  readonly descriptor: Uint8Array | null;
}

/**
 * A committed entry. A leader's first has no parts. Unless the group is shared, any other has one,
 * under the group's id.
 */
export interface Entry {
  readonly term: number;
  readonly leader: number;
  readonly parts: readonly Part[];
  readonly change?: ShardChange | undefined;
}

type Done = (outcome: Outcome, index: number) => void;

interface Appended extends Entry {
  readonly parts: Part[];
  /** One for each part, or for the change. */
  readonly done: Done[];
  readonly appendedAt: number;
}

/** A native shard's serialized state after the entry at `index`. */
export interface ShardFile {
  readonly descriptor: Uint8Array;
  readonly index: number;
  readonly pieces: readonly Uint8Array[];
}

/** The state after the entry at `index`: a state machine's pieces, or a file per native shard. */
export interface Snapshot {
  readonly index: number;
  readonly pieces: readonly Uint8Array[];
  readonly shards?: ReadonlyMap<number, ShardFile>;
}

/** How long an entry of a shared group takes the parts of further shards. */
const ROUND_MS = 1;
const LEASE_MS = 120;
/** How often a leader without the module polls for a voter that has it. */
const TRANSFEREE_POLL_MS = 500;
/**
 * Probability that a voter without the module, whose election timeout is doubled, may still win.
 */
const UNBOUND_ELECTED = 0.1;

/**
 * The committed log, the leader's uncommitted entries and the membership.
 *
 * It provides only Raft's guarantees: a random prefix of a deposed leader's uncommitted entries
 * survives, and the next leader is elected after the last lease expires.
 */
export class SimulatedGroup {
  readonly id: number;
  readonly descriptor: Uint8Array;
  /** Whether the engine applies the log: this is a native shard or a shared group. */
  readonly isNative: boolean;
  readonly isShared: boolean;
  /** The descriptors of a shared group's shards, as of its last committed entry. */
  readonly shards = new Map<number, Uint8Array>();
  /** The shards that it has removed, which no entry brings back. */
  readonly tombstones = new Set<number>();
  /** Entry `index` is at position `index - 1`. */
  readonly log: Entry[] = [];
  voters: number[];
  learners: number[] = [];
  term = 0;
  /** The node that leads, 0 = none. */
  leader = 0;
  /** The newest snapshot; members that are behind it may get it instead of entries. */
  snapshot: Snapshot | null = null;
  removed = false;
  private readonly world: World;
  private appended: Appended[] = [];
  private leaseUntil = 0;
  private electing = false;
  private committing = false;

  constructor(world: World, id: number, descriptor: Uint8Array, voters: readonly number[]) {
    this.world = world;
    this.id = id;
    this.descriptor = descriptor;
    this.isNative = shardPrefixLength(descriptor) > 0;
    this.isShared = descriptor[0] === SHARED_PREFIX[0];
    this.voters = [...voters];
    this.elect(world.time.between(5, 40));
  }

  get members(): number[] {
    return [...this.voters, ...this.learners];
  }

  /** The entries in the leader's log that have yet to commit. */
  get uncommitted(): number {
    return this.appended.length;
  }

  /** The voters that have the module bound. */
  get boundVoters(): number[] {
    return this.voters.filter((node) => this.world.engine(node)?.isBound(this.id));
  }

  /** The voters that may be elected: those that apply its log. */
  get candidates(): number[] {
    if (!this.isNative) return this.boundVoters;
    return this.voters.filter((node) => this.world.engine(node)?.follows(this.id));
  }

  /** Whether a majority of voters responds. */
  get hasMajority(): boolean {
    const up = this.voters.filter((node) => this.world.engine(node)?.follows(this.id));
    return up.length * 2 > this.voters.length;
  }

  /** Whether the group accepts commands. */
  get isServed(): boolean {
    return this.hasMajority && this.world.engine(this.leader)?.leads(this) === true;
  }

  /** Since when a majority of voters has been started, joined and unpaused, or `Infinity`. */
  get majoritySince(): number {
    const { voters, world } = this;
    const since = voters.map((node) => {
      const engine = world.engine(node);
      const isThere = engine?.isAwake && engine.disk.cluster !== 0;
      return isThere ? engine.votesSince : Number.POSITIVE_INFINITY;
    });
    return since.sort((a, b) => a - b)[Math.floor(voters.length / 2)] ?? Number.POSITIVE_INFINITY;
  }

  /** Renews the leader's lease and returns its expiry in virtual time, or 0 without a majority. */
  lease(): number {
    if (!this.hasMajority) return 0;
    this.leaseUntil = this.world.time.now + LEASE_MS;
    return this.leaseUntil;
  }

  /** The leader appends an entry, or adds a part to the last one. A shard has one part per entry. */
  append(bytes: Uint8Array, done: Done, shard = this.id): void {
    this.appendParts([{ shard, body: this.isNative ? bytes : this.stamped(bytes) }], [done]);
  }

  /** The same for parts that must share an entry. */
  appendParts(parts: Part[], done: Done[]): void {
    const last = this.appended.at(-1);
    const isOpen =
      last?.term === this.term &&
      last.change === undefined &&
      this.world.time.now - last.appendedAt <= ROUND_MS &&
      last.parts.every((it) => parts.every(({ shard }) => it.shard !== shard));
    if (!isOpen) this.appendEntry(parts, done);
    else {
      last.parts.push(...parts);
      last.done.push(...done);
    }
  }

  /** The leader appends an entry that adds or removes a shard. */
  appendChange(change: ShardChange, done: Done): void {
    this.appendEntry([], [done], change);
  }

  private appendEntry(parts: Part[], done: Done[], change?: ShardChange): void {
    if (this.removed) {
      for (const tell of done) tell("lost", 0);
      return;
    }
    const { term, leader, world } = this;
    this.appended.push({ term, leader, parts, change, done, appendedAt: world.time.now });
    this.commitSoon();
  }

  private stamped(body: Uint8Array): Uint8Array {
    const { time } = this.world;
    const now = time.wallTime(this.world.engine(this.leader)?.owner);
    return stamped(body, now, time.random());
  }

  /** Removes the leader. Unless it steps down voluntarily, the election waits for its lease. */
  depose(byItself: boolean, transferee?: number): void {
    const { leader } = this;
    this.leader = 0;
    if (byItself) {
      this.world.engine(leader)?.endLease(this.id);
      this.leaseUntil = 0;
    }
    this.elect(byItself ? 0 : this.world.time.between(20, 200), transferee);
  }

  /** Called when the last replica is gone. Uncommitted entries get an unknown outcome. */
  end(): void {
    this.removed = true;
    for (const done of this.appended.splice(0).flatMap((it) => it.done)) done("unknown", 0);
  }

  /** Schedules an election after at least `delay` milliseconds. */
  elect(delay: number, transferee?: number): void {
    if (this.electing || this.removed) return;
    this.electing = true;
    const { time } = this.world;
    const wait = Math.max(delay, this.leaseUntil - time.now + 1);
    time.schedule(undefined, wait, () => {
      this.electing = false;
      if (this.leader !== 0 || this.removed) return;
      const next =
        transferee !== undefined && this.candidates.includes(transferee)
          ? transferee
          : this.winner();
      if (next === undefined || !this.hasMajority) this.elect(time.between(20, 100));
      else this.lead(next);
    });
  }

  private winner(): number | undefined {
    const { boundVoters, candidates, world } = this;
    const isAny =
      boundVoters.length < candidates.length &&
      (boundVoters.length === 0 || world.time.chance(UNBOUND_ELECTED));
    return world.time.pick(isAny ? candidates : boundVoters);
  }

  /** The bound voters that are preferred to the leader: it is unbound, or they serve more shards. */
  private betterLeaders(): number[] {
    const { boundVoters, leader, world } = this;
    if (!boundVoters.includes(leader)) return boundVoters;
    const served = (node: number) => new Set(world.engine(node)?.servedShards(this.id));
    const own = served(leader);
    if (own.size >= this.shards.size) return [];
    return boundVoters.filter(
      (node) => served(node).size > own.size && own.isSubsetOf(served(node)),
    );
  }

  /** Transfers leadership from a node that lacks modules to a voter that has more. */
  private seekTransferee(): void {
    const { term, world } = this;
    world.time.schedule(undefined, world.time.between(0, TRANSFEREE_POLL_MS), () => {
      if (this.term !== term || this.leader === 0 || this.removed) return;
      const better = this.betterLeaders();
      if (better.length === 0) this.seekTransferee();
      else this.depose(true, world.time.pick(better));
    });
  }

  private lead(node: number): void {
    const { time } = this.world;
    this.settleAppended();
    this.term++;
    this.leader = node;
    this.push({ term: this.term, leader: node, parts: [] });
    this.world.trace("leads", node, this.id);
    this.world.engine(node)?.becomeLeader(this);
    if (this.isShared || !this.boundVoters.includes(node)) this.seekTransferee();
    for (const member of this.members) {
      const { term } = this;
      const engine = this.world.engine(member);
      if (member === node || engine === undefined) continue;
      time.schedule(engine.owner, time.between(0.5, 60), () => {
        if (this.term === term) engine.announceLeader(this);
      });
    }
  }

  /** Commits a random prefix of the previous leader's uncommitted entries. */
  private settleAppended(): void {
    const { time } = this.world;
    const { appended } = this;
    this.appended = [];
    const kept = Math.floor(time.random() * (appended.length + 1));
    const isKnown = time.chance(0.5);
    for (const [at, entry] of appended.entries()) {
      if (at < kept) this.commit(entry, isKnown);
      else for (const done of entry.done) done(isKnown ? "lost" : "unknown", 0);
    }
  }

  /** An entry has no effect on a shard that the group does not have. */
  private commit({ term, leader, parts, change, done }: Appended, isKnown: boolean): void {
    const isLive = ({ shard }: Part) => !this.isShared || this.shards.has(shard);
    const index = this.push({
      ...{ term, leader, parts: parts.filter(isLive) },
      change: change && this.applyChange(change),
    });
    for (const [at, tell] of done.entries()) {
      const hasEffect = change !== undefined || isLive(parts[at]!);
      tell(isKnown ? (hasEffect ? "applied" : "lost") : "unknown", index);
    }
  }

  /** Returns the change if it has an effect. */
  private applyChange(change: ShardChange): ShardChange | undefined {
    const { shard, descriptor } = change;
    if (descriptor === null) {
      this.tombstones.add(shard);
      if (!this.shards.delete(shard)) return undefined;
    } else {
      if (this.tombstones.has(shard) || this.shards.has(shard)) return undefined;
      this.shards.set(shard, descriptor);
    }
    this.world.trace(descriptor === null ? "removes shard" : "adds shard", this.id, shard);
    return change;
  }

  private commitSoon(): void {
    if (this.committing) return;
    this.committing = true;
    const { time } = this.world;
    const { term } = this;
    time.schedule(undefined, time.between(0.2, 2.5), () => {
      this.committing = false;
      if (this.appended.length === 0) return;
      if (this.leader === 0 || this.term !== term || !this.hasMajority) {
        if (this.leader !== 0) this.commitSoon();
        return;
      }
      const { appended } = this;
      this.appended = [];
      for (const entry of appended) this.commit(entry, true);
      for (const member of this.members) this.world.engine(member)?.pump(this);
    });
  }

  private push(entry: Entry): number {
    const index = this.log.push(entry);
    // For a native shard, the leader's JS runtime is the first to reveal a commit.
    if (!this.isNative && this.members.length > 1)
      this.world.engine(this.leader)?.publishCommitIndex(this, index);
    this.world.committed(this, index, entry);
    for (const member of this.members) this.world.engine(member)?.pump(this);
    return index;
  }
}
