/** Delivers the steps of range transfers to shard leaders. */

import { RaftKVError } from "../../base/errors.ts";
import { ENDED, within } from "../../base/flow/deadline.ts";
import { TRANSFER_CHUNK_BYTES, UNFRAGMENTED_ENTRY_BYTES_MAX } from "../../base/limits.ts";
import { OWN_CALL } from "../../calls/call.ts";
import { callWithBackpressure } from "../../calls/rpc/large-calls.ts";
import { timeoutForPayload } from "../../calls/rpc/spool.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { type PackedAnswer, packAnswer, unpackAnswer } from "../../replica/machine/result.ts";
import { isStep, type StepCommand } from "../../shard/format/entry.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import { StandIn } from "../../shard/leader/transfer/stand-in.ts";
import type { ShardReply } from "../../shard/protocol/requests.ts";
import type { Core } from "../core/core.ts";

/** Timeout for a shard to perform a transfer step. */
const SHARD_STEP_MS = 5_000;

/** The RPC name. */
const CALL = "step";

/** More bytes of keys go through the spool. */
const INLINE_BYTES_MAX = UNFRAGMENTED_ENTRY_BYTES_MAX - TRANSFER_CHUNK_BYTES;

/**
 * Sends transfer steps outside the command queue. Queued commands may be waiting for the keys that
 * a step delivers, so sharing their queue would deadlock.
 */
export class ShardSteps {
  private readonly core: Core;

  constructor(core: Core) {
    this.core = core;
    core.calls.handle(CALL, async ({ group, step, upload }) => {
      const spooled = typeof upload === "string" && { entries: core.spool.take(upload) };
      const reply = await this.runLocally(Number(group), { ...(step as StepCommand), ...spooled });
      if (reply === undefined) return undefined;
      return reply instanceof Refusal ? packAnswer(reply) : reply;
    });
  }

  /**
   * Runs a step on a shard. Returns `undefined` if it must be sent as a command instead, because
   * the shard is a legacy shard.
   */
  async carryOut(group: number, step: StepCommand): Promise<ShardReply | Refusal | undefined> {
    const { core } = this;
    const leader = await core.reads.leader(group, OWN_CALL);
    if (leader === core.nodeId) return this.runLocally(group, step);
    if (leader === 0) throw noLeaderError();
    const reply = await this.send(leader, group, step);
    if (!Array.isArray(reply)) return reply as ShardReply | undefined;
    return unpackAnswer(reply as unknown as PackedAnswer) as Refusal;
  }

  private send(leader: number, group: number, step: StepCommand): Promise<unknown> {
    const { calls, spool } = this.core;
    const call = (fields: object) =>
      callWithBackpressure(calls, leader, { type: CALL, group, ...fields }, timeoutOf(step));
    if (step.type !== "install" || step.entries.length <= INLINE_BYTES_MAX) return call({ step });
    const { entries, ...rest } = step;
    return spool.withUpload(leader, entries, (upload) => call({ step: rest, upload }));
  }

  private async runLocally(
    group: number,
    step: StepCommand,
  ): Promise<ShardReply | Refusal | undefined> {
    if (!isStep(step)) throw new RaftKVError("INVALID_ARGUMENT", "invalid transfer step");
    const machine = this.core.host.replica(group)?.machine;
    if (machine === undefined) throw noLeaderError();
    if (!(machine instanceof NativeShard || machine instanceof StandIn)) return undefined;
    const reply = await within(machine.step(step), timeoutOf(step), undefined);
    if (reply === ENDED) throw noLeaderError();
    return reply;
  }
}

function timeoutOf(step: StepCommand): number {
  return timeoutForPayload(SHARD_STEP_MS, step.type === "install" ? step.entries.length : 0);
}

function noLeaderError(): RaftKVError {
  return new RaftKVError("NO_LEADER", "no shard leader answered the transfer step");
}
