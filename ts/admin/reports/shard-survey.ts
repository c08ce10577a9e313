/** Collects the voters, key count, size and state of shards. */

import { SURVEY_CALL_MS } from "../../base/limits.ts";
import type { NodeContext } from "../../cluster/node-context.ts";
import type { GroupStatus } from "../../replica/addon/engine.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import { inOrderOf } from "./members.ts";

/** Shards per status RPC. */
const SHARDS_PER_SURVEY_CALL = 256;

/** The RPC name. */
const CALL = "shards";

/** A shard's status, as reported by its leader. */
export interface SurveyedShard {
  readonly group: number;
  /** The current voters. Those in the target come first, in target order. */
  readonly voters: readonly number[];
  readonly keys: number;
  readonly size: number;
  /** `serving`, or the shard's phase in a split or merge. */
  readonly state: string;
}

/** Requests shard statuses from their leaders, and serves the same request for this node. */
export class ShardSurvey {
  private readonly core: NodeContext;

  constructor(core: NodeContext) {
    this.core = core;
    core.calls.handle(CALL, ({ groups }) => this.report(groups as readonly number[]));
  }

  /**
   * Queries each leader in sequential batches. `leaders` maps group ids to node ids, with 0 for no
   * leader. Shards whose leader does not reply are omitted.
   */
  async ask(leaders: ReadonlyMap<number, number>): Promise<Map<number, SurveyedShard>> {
    const byNode = new Map<number, number[]>();
    for (const [group, node] of leaders) {
      if (node === 0) continue;
      byNode.getOrInsert(node, []).push(group);
    }
    const found = new Map<number, SurveyedShard>();
    const one = async ([node, groups]: [number, number[]]) => {
      for (let at = 0; at < groups.length; at += SHARDS_PER_SURVEY_CALL) {
        const some = groups.slice(at, at + SHARDS_PER_SURVEY_CALL);
        const answer = await this.askNode(node, some);
        // Skip the remaining batches of an unresponsive node.
        if (answer === undefined) return;
        for (const shard of answer) found.set(shard.group, shard);
      }
    };
    await Promise.all([...byNode].map(one));
    return found;
  }

  private async askNode(
    node: number,
    groups: readonly number[],
  ): Promise<readonly SurveyedShard[] | undefined> {
    if (node === this.core.nodeId) return this.report(groups);
    const answer = this.core.calls.call(node, { type: CALL, groups }, SURVEY_CALL_MS);
    return (await answer.catch(() => undefined)) as readonly SurveyedShard[] | undefined;
  }

  private async report(groups: readonly number[]): Promise<SurveyedShard[]> {
    const { host, engine, fleet } = this.core;
    const statuses = new Map<number, Promise<GroupStatus | undefined>>();
    const one = async (group: number): Promise<SurveyedShard[]> => {
      const replica = host.replica(group);
      const status = await statuses.getOrInsertComputed(
        replica?.sharedGroup?.group ?? group,
        (id) => engine.groupStatus(id).catch(() => undefined),
      );
      const machine = replica?.machine;
      if (!replica?.leading || status === undefined || !(machine instanceof NativeShard)) return [];
      const { keys, size } = machine.statistics();
      const voters = status.members.filter(({ voter }) => voter).map(({ node }) => node);
      const target = fleet.groups.byId(group)?.members ?? [];
      const { statusName: state } = machine;
      return [{ group, voters: inOrderOf(target, voters), keys, size, state }];
    };
    const asked = groups.slice(0, SHARDS_PER_SURVEY_CALL);
    return (await Promise.all(asked.map(one))).flat();
  }
}
