/**
 * Takes steps of range transfers to the nodes that lead the shards, beside the commands of callers: these may
 * wait in a shard for the very keys that a step brings, and nothing that comes behind them gets through.
 */
import { OWN_CALL } from "../client/call.ts";
import { ENDED, within } from "../client/within.ts";
import type { Core } from "../core/core.ts";
import { RaftKVError } from "../errors.ts";
import { LedShard } from "../leader/led-shard.ts";
import { isStep, type StepCommand } from "../leader/steps.ts";
import { SHARD_STEP_MS } from "../limits.ts";
import { Refusal } from "../machine/machine.ts";
import { type PackedAnswer, packAnswer, unpackAnswer } from "../machine/result.ts";
import type { ShardReply } from "../shard/requests.ts";
import { callOnceRoom } from "./large-calls.ts";

/** Type of the call by which a leader is asked. */
const CALL = "step";

/** See the head of this file. */
export class ShardSteps {
  private readonly core: Core;

  constructor(core: Core) {
    this.core = core;
    core.calls.handle(CALL, async ({ group, step }) => {
      const reply = await this.here(Number(group), step as StepCommand);
      if (reply === undefined) return undefined;
      return reply instanceof Refusal ? packAnswer(reply) : reply;
    });
  }

  /**
   * Has a shard take a step. `undefined`: it takes steps as commands, for its state is not the engine's, or
   * its leader is of an earlier release.
   */
  async carryOut(group: number, step: StepCommand): Promise<ShardReply | Refusal | undefined> {
    const { core } = this;
    const leader = await core.reads.leader(group, OWN_CALL);
    if (leader === core.nodeId) return this.here(group, step);
    if (leader === 0) throw notTaken();
    const message = { type: CALL, group, step };
    try {
      const reply = await callOnceRoom(core.calls, leader, message, SHARD_STEP_MS);
      if (!Array.isArray(reply)) return reply as ShardReply | undefined;
      return unpackAnswer(reply as unknown as PackedAnswer) as Refusal;
    } catch (error) {
      if (error instanceof RaftKVError && error.code === "INVALID_ARGUMENT") return undefined;
      throw error;
    }
  }

  private async here(group: number, step: StepCommand): Promise<ShardReply | Refusal | undefined> {
    if (!isStep(step)) throw new RaftKVError("INVALID_ARGUMENT", "this is no step of a transfer");
    const machine = this.core.host.replica(group)?.machine;
    if (machine === undefined) throw notTaken();
    if (!(machine instanceof LedShard)) return undefined;
    const reply = await within(machine.step(step), SHARD_STEP_MS, undefined);
    if (reply === ENDED) throw notTaken();
    return reply;
  }
}

function notTaken(): RaftKVError {
  return new RaftKVError("NO_LEADER", "nobody that leads the shard answered a step of a transfer");
}
