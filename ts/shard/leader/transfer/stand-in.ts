/** Sends or receives a shard's keys when its leader lacks the module. */

import { decodeValue } from "../../../base/codec/value.ts";
import { RaftKVError } from "../../../base/errors.ts";
import type { IndexSet } from "../../../base/indexes/definition.ts";
import { readLong } from "../../../replica/addon/event-buffer.ts";
import { EVENT_TYPE, RUN_OUTCOME } from "../../../replica/addon/frames.ts";
import { Refusal, type Result, type StateCopy } from "../../../replica/machine/machine.ts";
import { type EventBytes, NativeMachine } from "../../../replica/machine/native-machine.ts";
import type { StepCommand } from "../../format/entry.ts";
import type { ShardRead, ShardReply } from "../../protocol/requests.ts";
import { NativeShard, type NativeShardOptions } from "../native-shard.ts";

/** The reads that a transfer makes. None of them runs the module. */
const TRANSFER_READS: ReadonlySet<ShardRead["type"]> = new Set(["status", "chunk", "changes"]);

const NOTHING = new Uint8Array(0);

/**
 * A shared group's leader may have the modules of only some shards, and the others then have to leave.
 * This machine takes the steps of such a transfer and nothing else. Calls are retried until they reach the
 * receiver, and what falls due meanwhile, such as alarms and hook calls, moves there with the keys.
 * If a receiver's group loses the module too, the transfer finishes, and the shard then moves again.
 */
export class StandIn extends NativeMachine {
  private readonly shard: NativeShard;
  private readonly engine: NativeShardOptions["place"]["engine"];
  private steps = 0;
  private withdrawn: PromiseWithResolvers<void> | undefined;

  constructor(options: Omit<NativeShardOptions, "module">) {
    super();
    const refuse = (): never => {
      throw new RaftKVError("INTERNAL", "a call reached a shard without its module");
    };
    this.engine = options.place.engine;
    this.shard = new NativeShard({
      ...options,
      module: { command: refuse, query: refuse },
      onlyTransfers: true,
    });
  }

  get changes(): number {
    return this.shard.changes;
  }

  get applied(): number {
    return this.shard.applied;
  }

  /** See `NativeShard.step`. */
  async step(step: StepCommand): Promise<ShardReply | Refusal> {
    if (this.withdrawn !== undefined)
      throw new RaftKVError("NO_LEADER", "the shard's module is being bound");
    this.steps++;
    try {
      return await this.shard.step(step);
    } finally {
      this.steps--;
      this.checkWithdrawn();
    }
  }

  /** A receiver opens only once it has logged the sender's indexes. */
  setIndexes(indexes: IndexSet): void {
    this.shard.setIndexes(indexes);
  }

  /** Takes no further steps. Resolves once a successor could not mistake a result for one of its own. */
  drain(): Promise<void> {
    this.withdrawn ??= Promise.withResolvers();
    this.checkWithdrawn();
    return this.withdrawn.promise;
  }

  lead(isLeading: boolean, isElected: boolean): void {
    this.shard.gate = this.gate;
    this.shard.lead(isLeading, isElected);
  }

  handle(type: number, from: EventBytes, at: number): void {
    if (type === EVENT_TYPE.run)
      this.engine.completeRun(readLong(from.words, at), RUN_OUTCOME.notRun, NOTHING);
    else this.shard.handle(type, from, at);
    this.checkWithdrawn();
  }

  query(request: Uint8Array): Result {
    if (TRANSFER_READS.has((decodeValue(request) as ShardRead).type))
      return this.shard.query(request);
    return new Refusal("NOT_YET", "the shard is moving to a member that has its module");
  }

  withdraw(): void {}

  flush(): void {
    this.shard.flush();
  }

  giveUp(error: unknown): void {
    this.shard.giveUp(error);
  }

  finish(): Promise<void> {
    return this.shard.finish();
  }

  end(): void {
    this.shard.end();
    this.withdrawn ??= Promise.withResolvers();
    this.withdrawn.resolve();
  }

  checksumAt(index: number): Promise<string | null> {
    return this.shard.checksumAt(index);
  }

  copy(): StateCopy {
    return this.shard.copy();
  }

  private checkWithdrawn(): void {
    if (this.withdrawn === undefined || this.steps > 0) return;
    this.shard.indexBuilder.close();
    if (!this.shard.hasUnansweredProposals) this.withdrawn.resolve();
  }
}
