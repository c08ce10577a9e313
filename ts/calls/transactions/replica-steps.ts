/** Decides which steps of callbacks a member runs on its own replicas. */
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { Host } from "../../replica/host/host.ts";
import {
  baseOf,
  type FollowerStep,
  type FollowerSteps,
} from "../../shard/leader/follower-steps.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import type { Operation } from "../../shard/protocol/transaction-messages.ts";
import { slotOf } from "./key-batcher.ts";
import type { PlannedKey } from "./plan.ts";

/** How long a key is remembered as stale. */
const STALE_MS = 1_000;
/** The keys that are remembered. A new one may replace any other. */
const STALE_KEYS_MAX = 4_096;

/** A key whose versions up to `version` would probably make a transaction lose. */
interface StaleKey {
  readonly slot: number;
  readonly version: number;
  readonly until: number;
}

/**
 * A step on a follower's replica saves a round trip, but costs a whole run if the replica is stale.
 * Keys that this node is writing, or has just lost on, therefore go to the leader. This only saves
 * work: the commit checks every version.
 */
export class ReplicaSteps {
  private readonly engine: Pick<NativeEngine, "findGroup" | "isEnding">;
  private readonly host: Pick<Host, "replica">;
  private readonly stale = new Map<number, StaleKey>();

  constructor(engine: ReplicaSteps["engine"], host: ReplicaSteps["host"]) {
    this.engine = engine;
    this.host = host;
  }

  /** Runs operations and updates the key's draft. Returns `undefined` if the leader must. */
  run(key: PlannedKey, operations: readonly Operation[]): FollowerStep | undefined {
    const follower = this.followerOf(key);
    if (follower === undefined) return undefined;
    let first: FollowerStep | undefined;
    let { read } = key;
    for (const operation of operations) {
      const stepped = { key: key.key, hash: key.hash, read };
      const step = follower.run(stepped, operation, this.staleVersionOf(key));
      if (step === null) return undefined;
      first ??= step;
      read = step.read;
    }
    key.read = read;
    return first;
  }

  /** Reports that the leader has run a step on the key. */
  noteLeaderStep(key: PlannedKey): void {
    if (key.read !== undefined) this.followerOf(key)?.noteLeaderDraft(key.read);
  }

  /** Reports a commit that is about to be sent. A replica learns its outcome after the caller. */
  noteCommit(keys: readonly PlannedKey[]): void {
    for (const key of keys) {
      const { read, operations } = key;
      if (read === undefined || !(read.isWrite || operations.length > 0)) continue;
      if (this.followerOf(key) !== undefined) this.markStale(key, baseOf(read)[0]);
    }
  }

  /** Reports a run that has lost. Any key that it has read may be contended. */
  noteLoss(keys: Iterable<PlannedKey>): void {
    for (const key of keys) this.markStale(key, Number.POSITIVE_INFINITY);
  }

  private markStale(key: PlannedKey, version: number): void {
    if (version < this.staleVersionOf(key)) return;
    const slot = slotOf(key) as number;
    this.stale.set(slot % STALE_KEYS_MAX, { slot, version, until: performance.now() + STALE_MS });
  }

  private staleVersionOf(key: PlannedKey): number {
    const slot = slotOf(key) as number;
    const found = this.stale.get(slot % STALE_KEYS_MAX);
    return found?.slot === slot && found.until > performance.now() ? found.version : -1;
  }

  /** A leader's own dry run needs no round trip, and a replica without a leader may be far behind. */
  private followerOf({ route, hash }: PlannedKey): FollowerSteps | undefined {
    const group = this.engine.isEnding ? null : this.engine.findGroup(route, hash);
    const replica = group === null ? undefined : this.host.replica(group);
    if (replica === undefined || replica.leading || !replica.isServed || !replica.whole)
      return undefined;
    return replica.machine instanceof NativeShard ? replica.machine.followerSteps : undefined;
  }
}
