/** Detects added and removed followers for group hooks. */
import type { GroupStatus } from "../../replica/addon/engine-types.ts";

/** The changes since the previous report. */
export interface FollowerChanges {
  readonly added: readonly number[];
  readonly removed: readonly number[];
}

const NONE: FollowerChanges = { added: [], removed: [] };

/**
 * Derives follower changes from successive group statuses during one term as leader. A follower is
 * any voter other than the leader.
 *
 * Each change is reported once, after it commits. The initial followers are reported only for a new
 * group.
 */
export class FollowerTracker {
  private readonly node: number;
  private known: readonly number[] | undefined;
  /** An uncommitted voter set, with the last log index at the time it was first seen. */
  private awaited: { readonly voters: string; readonly index: number } | undefined;

  /** With `isNew`, the initial followers are reported as added. */
  constructor(node: number, isNew: boolean) {
    this.node = node;
    if (isNew) this.known = [];
  }

  /** Returns `null` if a change may not be committed yet. The caller should poll again. */
  changes(status: GroupStatus): FollowerChanges | null {
    // During joint consensus, the first set holds the old voters.
    const voters = status.voterSets[0] ?? [];
    const followers = voters.filter((node) => node !== this.node);
    const { known } = this;
    this.known ??= followers;
    if (known === undefined || status.changing) return NONE;
    const added = followers.filter((node) => !known.includes(node));
    const removed = known.filter((node) => !followers.includes(node));
    if (added.length + removed.length > 0 && !this.isCommitted(status, voters)) return null;
    this.awaited = undefined;
    this.known = followers;
    return { added, removed };
  }

  /** Whether a quorum has replicated the log up to where this voter set was first seen. */
  private isCommitted({ members, lastIndex }: GroupStatus, voters: readonly number[]): boolean {
    const names = voters.join();
    if (this.awaited?.voters !== names) this.awaited = { voters: names, index: lastIndex };
    const { index } = this.awaited;
    const reached = members.filter(
      ({ node, matching }) =>
        voters.includes(node) && (node === this.node || (matching ?? -1) >= index),
    );
    return reached.length * 2 > voters.length;
  }
}
