/** What the rules ask the planner to do. */

import type { Sharing } from "../../base/sharing.ts";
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
  | { readonly kind: "convert" }
  /** By default the new half stays in a shared group. */
  | { readonly kind: "split"; readonly sharing?: Sharing }
  /** Copies the shard into another group. */
  | { readonly kind: "relocate"; readonly sharing: Sharing }
  | { readonly kind: "merge"; readonly into: ListedShard }
  /** Moves the leader of the shard's group. */
  | { readonly kind: "move"; readonly to: Member }
);
