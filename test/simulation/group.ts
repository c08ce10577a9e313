/** A model of a Raft group without Raft's messages. */
import { shardPrefixLength } from "../../ts/replica/addon/shard-descriptor.ts";
import { stamped } from "./frames.ts";
import type { World } from "./world.ts";

/** The outcome of an appended entry. "lost" means that it is in no log. */
export type Outcome = "applied" | "lost" | "unknown";

/** A committed entry; without a body it is a leader's first. */
export interface Entry {
  readonly term: number;
  readonly body: Uint8Array | null;
}

interface Appended extends Entry {
  readonly done: (outcome: Outcome, index: number) => void;
}

/** A state machine's serialized state after the entry at `index`. */
export interface Snapshot {
  readonly index: number;
  readonly pieces: readonly Uint8Array[];
}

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
  /** Whether this is a native shard. */
  readonly isNative: boolean;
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

  /** The leader appends an entry. */
  append(body: Uint8Array, done: Appended["done"]): void {
    if (this.removed) {
      done("lost", 0);
      return;
    }
    this.appended.push({ term: this.term, body: this.isNative ? body : this.stamped(body), done });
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
    for (const { done } of this.appended.splice(0)) done("unknown", 0);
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

  /** Transfers leadership from a node without the module to a voter that has it. */
  private seekTransferee(): void {
    const { term, world } = this;
    world.time.schedule(undefined, world.time.between(0, TRANSFEREE_POLL_MS), () => {
      if (this.term !== term || this.leader === 0 || this.removed) return;
      if (this.boundVoters.length === 0) this.seekTransferee();
      else this.depose(true, world.time.pick(this.boundVoters));
    });
  }

  private lead(node: number): void {
    const { time } = this.world;
    this.settleAppended();
    this.term++;
    this.leader = node;
    this.push({ term: this.term, body: null });
    this.world.trace("leads", node, this.id);
    this.world.engine(node)?.becomeLeader(this);
    if (!this.boundVoters.includes(node)) this.seekTransferee();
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
    appended.forEach(({ term, body, done }, at) => {
      if (at >= kept) done(isKnown ? "lost" : "unknown", 0);
      else {
        const index = this.push({ term, body });
        done(isKnown ? "applied" : "unknown", index);
      }
    });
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
      for (const { done, ...entry } of appended) done("applied", this.push(entry));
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
