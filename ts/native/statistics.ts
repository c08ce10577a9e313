/** The native engine's counters and gauges. */

/** What an engine did since it was opened, and how much is under way. */
export interface EngineStatistics {
  /** Groups that are open. */
  readonly groups: number;
  /** Groups that were removed and left what their member here had promised. */
  readonly groupsLeftOver: number;
  /** Open groups whose member here may lack something that it acknowledged. */
  readonly groupsInDoubt: number;
  /** Open groups whose member here has yet to get, or to apply, what it missed before this process began. */
  readonly groupsCatchingUp: number;
  /** Those of them that no leader has sent anything for long. */
  readonly groupsStranded: number;
  /** Open groups whose member here is damaged, and not mended yet. */
  readonly groupsDamaged: number;
  /** How old the state is, at most, of the member that has fallen furthest behind since it was level. */
  readonly lagSeconds: number;
  /** Has the disk not kept up lately, so that others lead where they can? */
  readonly isDiskSlow: boolean;
  /** Have most other nodes answered slowly of late, with the same effect? */
  readonly isNetworkSlow: boolean;
  /** Commands taken. */
  readonly commands: number;
  readonly entriesProposed: number;
  /** Entries with commands given to the host. */
  readonly entriesApplied: number;
  /** Commands refused after they were taken. */
  readonly commandsRefused: number;
  /** Snapshots written. */
  readonly snapshots: number;
  /** Commands that were taken and are not yet applied. */
  readonly pendingCommands: number;
  readonly pendingBytes: number;
  /** Bytes of events that wait for the host. */
  readonly eventBytes: number;
  /** Rounds that the journal wrote. */
  readonly journalRounds: number;
  /** Times that the disk was asked to make rounds durable. */
  readonly journalFlushes: number;
  readonly journalDiskBytes: number;
  /** How long the last round took to be written and made durable. */
  readonly journalLastFlushNanoseconds: number;
  /** Bytes of entries that the journal keeps in memory. */
  readonly journalCachedBytes: number;
  /** About how many bytes of memory the shards take whose state the engine keeps. */
  readonly shardBytes: number;
}
