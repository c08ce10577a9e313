/** What a recovery from a permanent loss of quorum reports. */

/** The outcome for a group that had members on lost nodes. */
export interface RecoveredGroup {
  readonly group: string;
  /**
   * - `kept`: nothing is lost, because a quorum survived or the group had not started.
   * - `recovered`: it resumes from one survivor's replica.
   * - `lost`: no survivor had a replica, so all its data is gone.
   * - `waiting`: it cannot be recovered yet.
   */
  readonly action: "kept" | "recovered" | "lost" | "waiting";
  /** The node from whose replica a recovered group resumes. */
  readonly node: string | null;
  /** Index of the last entry of that replica's log: later ones, if there were any, are lost. */
  readonly lastIndex: number | null;
  /** Whether acknowledged writes may have been lost. */
  readonly mayHaveLostData: boolean;
  /** A human-readable outcome, including the remedy for `waiting`. */
  readonly explanation: string;
}

/** The result of `recoverGroups`. */
export interface RecoveryResult {
  /** The nodes that the cluster has dropped. */
  readonly droppedNodes: readonly string[];
  /** The groups that had members on them. */
  readonly groups: readonly RecoveredGroup[];
}
