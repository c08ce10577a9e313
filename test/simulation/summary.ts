/** Options and results of a simulation. */

/** The kinds of background task; see `tasks/`. */
export type TaskKind =
  | "backups"
  | "removals"
  | "options"
  | "groups"
  | "moves"
  | "looks"
  | "restarts"
  | "schedules"
  | "workers"
  | "parts"
  | "transactions"
  | "listings"
  | "pauses"
  | "indexes"
  | "snapshots"
  | "sharing"
  /** Its shards split and move only together with "sharing". */
  | "ledger"
  | "backlog";

export interface RunOptions {
  /** Milliseconds of virtual time with clients and faults. */
  readonly duration?: number;
  /** Further milliseconds with clients but no new faults. */
  readonly calm?: number;
  readonly losesMessages?: boolean;
  readonly keepsOrder?: boolean;
  readonly callersPerNode?: number;
  /** The seed chooses unless these are given. */
  readonly tasks?: readonly TaskKind[];
}

/** Statistics of a successful run. */
export interface Summary {
  readonly hash: number;
  readonly steps: number;
  readonly commands: number;
  readonly queries: number;
  readonly moves: number;
  readonly crashes: number;
  /** Nodes that left for good while another joined. */
  readonly replaced: number;
  readonly slowest: number;
  /** The longest outage with a live majority, in milliseconds. */
  readonly outage: number;
  /** The longest time in which a caller or worker of a healthy cluster completed nothing. */
  readonly stall: number;
  readonly failures: ReadonlyMap<string, number>;
  /** Counts by task and outcome. */
  readonly tasks: ReadonlyMap<string, number>;
}
