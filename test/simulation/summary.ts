/** How a simulation is asked for, and what it looked like. */

/** What is done beside the callers' work; see `errands/`. */
export type ErrandKind =
  | "backups"
  | "removals"
  | "options"
  | "groups"
  | "moves"
  | "looks"
  | "restarts"
  | "schedules"
  | "workers"
  | "parts";

/** How a run goes; what is left out is as usual. */
export interface RunOptions {
  /** Milliseconds of virtual time with clients and faults. */
  readonly duration?: number;
  readonly keepsOrder?: boolean;
  readonly callersPerNode?: number;
  /** Do the engines keep the keyspace's shards, or do replicas run its commands? */
  readonly isKept?: boolean;
  /** The seed chooses unless these are given. */
  readonly errands?: readonly ErrandKind[];
}

/** What a run that breached nothing looked like. */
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
  /** The longest time for which a living majority served nobody, in milliseconds. */
  readonly outage: number;
  readonly failures: ReadonlyMap<string, number>;
  /** How often each kind of errand came to what. */
  readonly errands: ReadonlyMap<string, number>;
}
