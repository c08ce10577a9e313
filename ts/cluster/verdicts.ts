/**
 * Which replica of a shard is wrong, where the engine keeps the states and a follower's is not its leader's. That is the
 * follower's, unless a majority of the voters has it: then the leader hands over, and is rebuilt itself. While
 * voters that give no checksum could decide that, nothing is overwritten.
 */
import { majority } from "../fleet/targets.ts";
import type { Claim, Difference } from "../host/checks.ts";
import { COMPARISON_COMMAND_MS } from "../limits.ts";
import type { NativeEngine } from "../native/engine.ts";
import type { CallMessage, HostCalls } from "./calls.ts";

/** Types of the calls. Earlier releases know only the first. */
const CALL = {
  claim: "replicaIsCompared",
  checksum: "replicaChecksum",
  undecided: "replicaIsInDoubt",
  outvoted: "replicaIsOutvoted",
} as const;

/** What verdicts act through. */
export interface VerdictPorts {
  /** This node's id. */
  readonly node: number;
  readonly calls: Pick<HostCalls, "call" | "handle">;
  readonly engine: Pick<NativeEngine, "shardChecksum" | "groupStatus" | "transferLeader">;
  /** The nodes that vote in a group. */
  voters(group: number): readonly number[];
  /** This node's replica is the wrong one. */
  isWrong(group: number, difference: Difference): Promise<void>;
  /** It, or its leader's. */
  isInDoubt(group: number): void;
  /** A group that this node leads is to be compared at its next turn. */
  compareAgain(group: number): void;
}

/** See the head of this file. */
export class Verdicts {
  private readonly ports: VerdictPorts;

  constructor(ports: VerdictPorts) {
    this.ports = ports;
    const { calls, engine } = ports;
    calls.handle(CALL.claim, ({ group, claim }) => {
      // A replica that is closed meanwhile is compared the next time; to one that cannot be read the engine sees.
      this.hear(Number(group), claim as Claim).catch(() => undefined);
    });
    calls.handle(CALL.checksum, ({ group, index }) =>
      engine.shardChecksum(Number(group), Number(index)),
    );
    calls.handle(CALL.undecided, ({ group }) => ports.compareAgain(Number(group)));
    calls.handle(CALL.outvoted, ({ group, difference }) =>
      this.giveWay(Number(group), difference as Difference),
    );
  }

  /** Tells the other voters of a group that this node leads what its checksum is. */
  async tell(group: number, claim: Claim): Promise<void> {
    await this.ask(this.ports.voters(group), { type: CALL.claim, group, claim });
  }

  private async hear(group: number, claim: Claim): Promise<void> {
    const { engine, node } = this.ports;
    const { index } = claim;
    const own = await engine.shardChecksum(group, index);
    if (own === null || own === claim.checksum) return;
    // Amid a move: those that have had the data all along.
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

  private async giveWay(group: number, difference: Difference): Promise<void> {
    const { engine, node } = this.ports;
    if (!(await this.leads(group, node, difference.term))) return;
    await engine.transferLeader(group, difference.node);
    await this.ports.isWrong(group, difference);
  }

  /** Of what an earlier leader had nobody can say whether it is still so. */
  private async leads(group: number, node: number, term: number): Promise<boolean> {
    const status = await this.ports.engine.groupStatus(group);
    return status.leader === node && status.term === term;
  }

  /** What those of these nodes answer that are not this one; `undefined`: nothing. */
  private ask(nodes: readonly number[], message: CallMessage): Promise<unknown[]> {
    const { calls, node } = this.ports;
    const one = (other: number) =>
      calls.call(other, message, COMPARISON_COMMAND_MS).catch(() => undefined);
    return Promise.all(nodes.filter((other) => other !== node).map(one));
  }
}
