/** What the rules ask the planner to do. */

import type { DirectoryShard, KeyspaceEntry } from "../directory/state.ts";
import type { Member } from "./cluster-load.ts";

/** A shard as the directory lists it. */
export interface ListedShard {
  readonly keyspace: KeyspaceEntry;
  readonly entry: DirectoryShard;
}

/** One change. */
export type Action = {
  readonly shard: ListedShard;
  /** The measurements behind a change of the automatic policy, which operators see. */
  readonly reason?: string;
  /** The time since the shard's last transfer that it needs, if not the configured cooldown. */
  readonly cooldownMs?: number;
} & (
  | { readonly kind: "split" | "convert" }
  | { readonly kind: "merge"; readonly into: ListedShard }
  | { readonly kind: "move"; readonly to: Member }
);
