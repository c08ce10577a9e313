/** Raft's ReadIndex protocol, for leaders without a lease. */
import { RaftKVError } from "../../base/errors.ts";
import type { NativeEngine } from "../addon/engine.ts";

interface Round {
  readonly number: number;
  readonly done: Promise<void>;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

interface GroupRounds {
  sent: Round | undefined;
  next: Round | undefined;
}

/**
 * Batches quorum checks. A round covers the reads that began before it was sent. Each group has one
 * round in flight, and reads that arrive meanwhile share the next.
 */
export class ReadIndexRounds {
  private readonly engine: Pick<NativeEngine, "readIndex">;
  private readonly groups = new Map<number, GroupRounds>();
  private number = 0;

  constructor(engine: Pick<NativeEngine, "readIndex">) {
    this.engine = engine;
  }

  /** Resolves when a read that starts now may be served. Rejects if no quorum confirms. */
  wait(group: number): Promise<void> {
    let rounds = this.groups.get(group);
    if (rounds === undefined) {
      rounds = { sent: undefined, next: undefined };
      this.groups.set(group, rounds);
    }
    if (rounds.next === undefined) {
      rounds.next = newRound(++this.number);
      // Batch the reads of this tick. If a round is in flight, its completion sends this one.
      if (rounds.sent === undefined) queueMicrotask(() => this.send(group));
    }
    return rounds.next.done;
  }

  /** Handles `readReady`: the round's read index has been applied. */
  ready(group: number, number: number): void {
    const round = this.groups.get(group)?.sent;
    if (round?.number !== number) return;
    round.resolve();
    this.completeRound(group);
  }

  /** Rejects all waiters when the replica closes. */
  end(group: number): void {
    const rounds = this.groups.get(group);
    this.groups.delete(group);
    const error = new RaftKVError("NO_LEADER", "the replica of the group was closed");
    rounds?.sent?.reject(error);
    rounds?.next?.reject(error);
  }

  private send(group: number): void {
    const rounds = this.groups.get(group);
    if (rounds?.next === undefined || rounds.sent !== undefined) return;
    const round = rounds.next;
    rounds.next = undefined;
    rounds.sent = round;
    this.engine.readIndex(group, round.number).catch((error: unknown) => {
      round.reject(error);
      if (this.groups.get(group)?.sent === round) this.completeRound(group);
    });
  }

  private completeRound(group: number): void {
    const rounds = this.groups.get(group);
    if (rounds === undefined) return;
    rounds.sent = undefined;
    if (rounds.next === undefined) this.groups.delete(group);
    else this.send(group);
  }
}

function newRound(number: number): Round {
  const { promise: done, resolve, reject } = Promise.withResolvers<void>();
  // All reads may have timed out before the rejection.
  done.catch(() => undefined);
  return { number, done, resolve, reject };
}
