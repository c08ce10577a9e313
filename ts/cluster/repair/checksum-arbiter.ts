/** Resolves checksum mismatches between the replicas of a native shard. */

import { COMPARISON_COMMAND_MS } from "../../base/limits.ts";
import type { NodeRpc, RpcMessage } from "../../calls/rpc/node-rpc.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { Difference, LeaderChecksum } from "../../replica/host/consistency-checks.ts";
import { majority } from "../placement/targets.ts";

/** RPC names. */
const CALL = {
  claim: "replicaIsCompared",
  checksum: "replicaChecksum",
  undecided: "replicaIsInDoubt",
  outvoted: "replicaIsOutvoted",
} as const;

/** Dependencies of `ChecksumArbiter`. */
export interface ArbiterPorts {
  /** This node's id. */
  readonly node: number;
  readonly calls: Pick<NodeRpc, "call" | "handle">;
  readonly engine: Pick<NativeEngine, "shardChecksum" | "groupStatus" | "transferLeader">;
  /** The nodes that vote in a group. */
  voters(group: number): readonly number[];
  /** Called when the local replica is the one that has diverged. */
  isWrong(group: number, difference: Difference): Promise<void>;
  /** Called when too few voters reply to decide between the local replica and the leader. */
  isInDoubt(group: number): void;
  /** Schedules another check of a locally led group. */
  compareAgain(group: number): void;
}

/**
 * Decides which replica has diverged when a follower's checksum differs from the leader's. The
 * follower is rebuilt, unless a majority of voters agrees with it: then the leader transfers
 * leadership and is rebuilt. Nothing is overwritten while missing checksums could change the
 * result.
 */
export class ChecksumArbiter {
  private readonly ports: ArbiterPorts;

  constructor(ports: ArbiterPorts) {
    this.ports = ports;
    const { calls, engine } = ports;
    calls.handle(CALL.claim, ({ group, claim }) => {
      // The next check covers a replica that has closed. The engine handles an unreadable one.
      this.verifyClaim(Number(group), claim as LeaderChecksum).catch(() => undefined);
    });
    calls.handle(CALL.checksum, ({ group, index }) =>
      engine.shardChecksum(Number(group), Number(index)),
    );
    calls.handle(CALL.undecided, ({ group }) => ports.compareAgain(Number(group)));
    calls.handle(CALL.outvoted, ({ group, difference }) =>
      this.stepDownAndRebuild(Number(group), difference as Difference),
    );
  }

  /** Sends the leader's checksum to the other voters. */
  async broadcastChecksum(group: number, claim: LeaderChecksum): Promise<void> {
    await this.ask(this.ports.voters(group), { type: CALL.claim, group, claim });
  }

  private async verifyClaim(group: number, claim: LeaderChecksum): Promise<void> {
    const { engine, node } = this.ports;
    const { index } = claim;
    const own = await engine.shardChecksum(group, index);
    if (own === null || own === claim.checksum) return;
    // During joint consensus, use the old voters, which have held the data all along.
    const [voters = []] = (await engine.groupStatus(group)).voterSets;
    const followers = voters.filter((one) => one !== claim.node);
    const others = await this.ask(followers, { type: CALL.checksum, group, index });
    const agreeing =
      others.filter((checksum) => checksum === own).length + Number(voters.includes(node));
    const silent = others.filter((checksum) => typeof checksum !== "string").length;
    if (agreeing >= majority(voters.length)) {
      const difference = { ...claim, node, checksum: own, own: claim.checksum };
      await this.ask([claim.node], { type: CALL.outvoted, group, difference });
    } else if (agreeing + silent >= majority(voters.length)) {
      this.ports.isInDoubt(group);
      await this.ask([claim.node], { type: CALL.undecided, group });
    } else if (await this.leads(group, claim.node, claim.term)) {
      await this.ports.isWrong(group, { ...claim, own });
    }
  }

  private async stepDownAndRebuild(group: number, difference: Difference): Promise<void> {
    const { engine, node } = this.ports;
    if (!(await this.leads(group, node, difference.term))) return;
    await engine.transferLeader(group, difference.node);
    await this.ports.isWrong(group, difference);
  }

  /** A former leader's checksum may be out of date. */
  private async leads(group: number, node: number, term: number): Promise<boolean> {
    const status = await this.ports.engine.groupStatus(group);
    return status.leader === node && status.term === term;
  }

  /** Calls these nodes, except this one. A failed call yields `undefined`. */
  private ask(nodes: readonly number[], message: RpcMessage): Promise<unknown[]> {
    const { calls, node } = this.ports;
    const one = (other: number) =>
      calls.call(other, message, COMPARISON_COMMAND_MS).catch(() => undefined);
    return Promise.all(nodes.filter((other) => other !== node).map(one));
  }
}
