/** Moves shards out of and into shared groups while faults strike, and checks that a run has shared. */
import { eventually } from "../integration/node/support/waiting.ts";
import { withTimeout } from "./nemesis.ts";
import { type ChaosNode, EARLIER } from "./support/chaos-node.ts";

const MOVING_MS_MAX = 60_000;

/** A shard that the directory lists. */
interface PlacedShard {
  readonly name: string;
  readonly id: number;
  readonly raftGroup: number;
  /** The number of shards in that group. */
  readonly together: number;
}

/** The policy under which a keyspace shares a group. */
export function automatic(maxShards: number, minShards = 1) {
  return { kind: "automatic", minShards, maxShards } as const;
}

/** Follows the shards' groups through a member. Shards share from feature level 5. */
export class Sharing {
  private readonly member: () => Promise<ChaosNode> | ChaosNode;
  private readonly keyspaces: readonly string[];
  private last = new Map<string, PlacedShard>();
  private readonly moved = new Set<string>();
  private readonly seen = { together: 0, groups: 0, left: 0, entered: 0 };

  /** The first shard of each of `keyspaces` is moved. */
  constructor(member: () => Promise<ChaosNode> | ChaosNode, keyspaces: readonly string[]) {
    this.member = member;
    this.keyspaces = keyspaces;
  }

  /** Whether a shard was seen to change its group. */
  hasMoved(shard: string): boolean {
    return this.moved.has(shard);
  }

  /** Starts to move each shard out of its group if it has company, and otherwise into the largest. */
  async startMoves(): Promise<void> {
    const member = await this.observe();
    if (member === undefined) return;
    const start = async (keyspace: string) => {
      const shard = this.last.get(`${keyspace}_0`);
      if (shard === undefined) return;
      const sharing = shard.together > 1 ? { apart: true } : {};
      // The directory refuses while the shard is in another transfer.
      await withTimeout(member.call("move", shard.name, shard.id, sharing).catch(String));
    };
    await Promise.all(this.keyspaces.map(start));
  }

  /** Reports the run's sharing. Unless it is an upgrade, a shard must have left a group, and one entered. */
  async finish(say: (line: string) => void): Promise<void> {
    const { seen } = this;
    const hasBoth = async () => {
      await this.observe();
      if (EARLIER !== undefined || (seen.left > 0 && seen.entered > 0)) return true;
      await this.startMoves();
      return false;
    };
    await eventually("a shard to leave a shared group, and one to enter", hasBoth, MOVING_MS_MAX);
    const moves = `${seen.left} left a shared group and ${seen.entered} entered one`;
    say(`sharing: up to ${seen.together} shards in one of up to ${seen.groups} groups; ${moves}`);
  }

  /** Returns the member that was asked, unless it cannot move shards yet. */
  private async observe(): Promise<ChaosNode | undefined> {
    const [member, { seen }] = [await this.member(), this];
    const shards = member.build ? null : await member.call<PlacedShard[] | null>("placedShards");
    if (shards === null) return undefined;
    for (const { name, id, together } of shards) {
      const before = this.last.get(name);
      seen.together = Math.max(seen.together, together);
      if (before === undefined || before.id === id) continue;
      this.moved.add(name);
      if (before.together > 1) seen.left++;
      if (together > 1) seen.entered++;
    }
    seen.groups = Math.max(seen.groups, new Set(shards.map((it) => it.raftGroup)).size);
    this.last = new Map(shards.map((shard) => [shard.name, shard]));
    return member;
  }
}
