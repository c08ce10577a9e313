/** The state machine of a legacy shard. */
import { decodeValue, encodeValue } from "../../base/codec/index.ts";
import {
  type ChecksumPass,
  type Command,
  EncodedResult,
  type EntryContext,
  type PARKED,
  Refusal,
  type Result,
  type RetainedResults,
  type SnapshotWriter,
  type StateMachine,
} from "../../replica/machine/machine.ts";
import { describeThrown } from "../module/describe.ts";
import type { ValuePerKey } from "../module/module.ts";
import { outsideRefusal } from "../protocol/ownership.ts";
import { unreadableRefusal } from "../protocol/refusals.ts";
import type { HashRange } from "../protocol/status.ts";
import { ShardChecksum } from "./checksum.ts";
import { commandLength, Executor } from "./executor.ts";
import { outOfOrderRefusal } from "./parked-commands.ts";
import { answerRead } from "./reads.ts";
import { applyKeyless } from "./shard-commands.ts";
import { ShardSnapshotReader, ShardSnapshotWriter } from "./snapshot.ts";
import { ShardState } from "./state.ts";
import { receivingOf } from "./transfer-receiver.ts";

/** Constructor options of a legacy shard. */
export interface LegacyShardOptions {
  readonly keyspace: string;
  readonly group: number;
  readonly module: ValuePerKey;
  /** The initial range; `null` for the receiver of a split. */
  readonly range: HashRange | null;
  /** The retry results of the shard's group. */
  readonly retained: RetainedResults;
}

/**
 * A shard whose log holds commands, which every replica executes on its own JavaScript state.
 *
 * It replays that log and sends its keys to a native shard, but serves no calls. It must apply
 * every entry as 0.1.0 did. No command or callback can make it throw.
 */
export class LegacyShard implements StateMachine {
  state: ShardState;
  private reader: ShardSnapshotReader | null = null;
  private readonly executor: Executor;

  constructor({ keyspace, group, module, range, retained }: LegacyShardOptions) {
    this.executor = new Executor(keyspace, module);
    this.state = new ShardState(keyspace, group, range, retained);
  }

  apply(command: Command, context: EntryContext): Result | typeof PARKED {
    const { state } = this;
    if (state.parking.count > 0) state.parking.expire(context);
    if (command.keyStart === command.argumentStart) {
      return applyKeyless(state, this.executor, command, context);
    }
    const { hash } = command;
    if (hash >= state.start && hash < state.end) {
      const { retained } = state;
      if (retained.awaitingRetry > 0 && retained.wouldOvertake(command)) return outOfOrderRefusal();
      return this.executor.runOnKey(state, command, context);
    }
    const receiving = receivingOf(state, hash);
    if (receiving === null) return outsideRefusal(state, hash);
    if (receiving.ordered && state.retained.wouldOvertake(command)) return outOfOrderRefusal();
    try {
      return state.parking.park(command, commandLength(command), context.now);
    } catch (thrown) {
      return unreadableRefusal(thrown);
    }
  }

  query(request: Uint8Array): Result {
    try {
      const reply = answerRead(this.state, decodeValue(request));
      return reply instanceof Refusal ? reply : new EncodedResult(encodeValue(reply));
    } catch (thrown) {
      return new Refusal("REJECTED", `the request cannot be read: ${describeThrown(thrown)}`);
    }
  }

  snapshot(): SnapshotWriter {
    return new ShardSnapshotWriter(this.state);
  }

  reset(): void {
    const { keyspace, group, retained } = this.state;
    this.state = new ShardState(keyspace, group, null, retained);
    this.reader = new ShardSnapshotReader(this.state);
  }

  restore(piece: Uint8Array): void {
    this.reader?.read(piece);
  }

  restored(): void {
    this.reader?.finish();
    this.reader = null;
  }

  checksum(): ChecksumPass {
    return new ShardChecksum(this.state);
  }
}
