/** Runs a step of a transaction's callback on a follower's replica. */
import { type Key, keyIdentity } from "../../base/codec/key.ts";
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { TRANSACTION_BYTES_MAX } from "../../base/limits.ts";
import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import { ReplicaContext } from "../../replica/machine/context.ts";
import { estimateResultBytes, Refusal, type Result } from "../../replica/machine/machine.ts";
import { type PackedAnswer, packAnswer } from "../../replica/machine/result.ts";
import { CachedKey } from "../cache/cached-key.ts";
import { chunkCount, committedOf } from "../cache/committed.ts";
import { CommandRunner } from "../module/command.ts";
import { type LoadCounter, queryContext } from "../module/query.ts";
import type { HostedShard } from "../protocol/hosted-shard.ts";
import type { DraftReply, Operation } from "../protocol/transaction-messages.ts";
import { type Draft, draftTag, StagedKey } from "./transactions/staged-key.ts";
import type { UniqueTerms } from "./unique/unique-terms.ts";

/** A follower would decode a larger value for each step, while the leader has it cached. */
const RECORD_BYTES_MAX: number = 16 * 1024;

/** A key of a transaction, with the state that its earlier steps have reached. */
export interface SteppedKey {
  readonly key: Key;
  readonly hash: number;
  readonly read: DraftReply | undefined;
}

/** What the leader would answer to a dry run, if the replica is current. */
export interface FollowerStep {
  readonly answer: PackedAnswer;
  readonly read: DraftReply;
}

/** The shard that `FollowerSteps` reads. */
interface FollowedShard extends HostedShard, LoadCounter {
  readonly unique: UniqueTerms;
  readonly heldSince: number | null;
}

/**
 * Produces the same drafts as a leader's dry run, from a replica that may be stale. They count only
 * once the leader has checked their version and tag. Every step whose outcome that check would not
 * cover is declined, and so is one that fails: only the leader's errors reach the application.
 */
export class FollowerSteps {
  /** The tag of the last draft that the leader has sent. Until then, it is presumed to be the same. */
  private leaderTag: Draft[2] | undefined;
  private readonly shard: FollowedShard;
  private readonly engine: NativeEngine;
  private readonly leaderRunner: CommandRunner;
  private readonly runner: CommandRunner;
  private readonly time = new ReplicaContext(() => undefined);
  private hasReadClock = false;
  private readonly queryContext = queryContext(() => {
    this.hasReadClock = true;
    return this.time.now;
  });

  /** `leaderRunner` has the shard's current module and indexes. */
  constructor(shard: FollowedShard, engine: NativeEngine, leaderRunner: CommandRunner) {
    this.shard = shard;
    this.engine = engine;
    this.leaderRunner = leaderRunner;
    this.runner = new CommandRunner(shard.keyspace, leaderRunner.module);
    this.runner.watchClock(() => {
      this.hasReadClock = true;
    });
  }

  /** Learns from a leader's draft whether that would accept this node's. */
  noteLeaderDraft(read: DraftReply): void {
    this.leaderTag = baseOf(read)[2];
  }

  /** Returns `null` if the leader must run the step, as for a key that is not above `staleVersion`. */
  run(key: SteppedKey, operation: Operation, staleVersion: number): FollowerStep | null {
    const { binding, expiry, blocked, heldSince, unique } = this.shard;
    // A default TTL needs the shard's time, and that hook is promised every query.
    if (binding === null || expiry !== null || (binding.observesQueries && !operation[0]))
      return null;
    const tag = draftTag(binding, unique.version, binding.observesCommands);
    if (tag !== (this.leaderTag ?? tag) || blocked !== undefined || heldSince !== null) return null;
    try {
      return this.evaluate(key, operation, staleVersion, tag, binding.observesCommands);
    } catch {
      // The leader has its own copy, and the engine reports a damaged one.
      return null;
    }
  }

  private evaluate(
    { key, hash, read }: SteppedKey,
    [isCommand, argument]: Operation,
    staleVersion: number,
    tag: string,
    isObserved: boolean,
  ): FollowerStep | null {
    const { shard, engine, runner, time } = this;
    const cached = new CachedKey(shard, key, keyIdentity(key), hash, 0, 0);
    const record = this.recordOf(cached);
    if (record === false) return null;
    const load = () => {
      cached.adopt(committedOf(engine, shard.group, cached, record));
      return cached;
    };
    const { version } = load();
    time.begin(engine.timeOfDay());
    if (version <= staleVersion || cached.isDue(time.now)) return null;
    const staged = new StagedKey(cached, shard.unique);
    if (read !== undefined) {
      const draft = decodeValue(read.draft) as Draft;
      if (draft[0] !== version || draft[2] !== tag) return null;
      staged.resume(draft);
    }
    runner.configureAs(this.leaderRunner);
    this.hasReadClock = false;
    const environment = { runner, time, expiry: null, isObserved, isFinal: false };
    const result: Result = isCommand
      ? staged.command(argument, environment, load)
      : staged.query(argument, shard, runner.module, this.queryContext);
    if (result instanceof Refusal || this.hasReadClock) return null;
    if (staged.bytes + estimateResultBytes(result) > TRANSACTION_BYTES_MAX) return null;
    const base = encodeValue([version, 0, tag, []] satisfies Draft);
    const exists = version !== 0;
    return {
      answer: packAnswer(result),
      read: staged.isWrite
        ? { draft: encodeValue(staged.toDraft(tag)), base, exists, isWrite: true }
        : { draft: base, exists, isWrite: false },
    };
  }

  /** A copy of the key's record, `null` if it has none, or `false` if the leader should read it. */
  private recordOf({ hash, encoded }: CachedKey): Uint8Array | null | false {
    const { shard, engine } = this;
    if (!shard.isListed || !shard.owns(hash) || engine.mayBeLocked(shard.group, encoded))
      return false;
    const record = engine.tryFindRecord(shard.group, encoded, true);
    if (!record) return record;
    return record.length <= RECORD_BYTES_MAX && chunkCount(record) === 0 && new Uint8Array(record);
  }
}

/** A member's draft without its changes. A client's has a signature, and cannot be decoded. */
export function baseOf({ base, draft }: DraftReply): Draft {
  return decodeValue(base ?? draft) as Draft;
}
