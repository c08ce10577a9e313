/** What the components of a shard's leader know about their shard. */

import type { BlockedKeys } from "../../base/codec/key-prefix.ts";
import type { KeyHash } from "../../replica/addon/engine-types.ts";
import type { ReplicaContext } from "../../replica/machine/context.ts";
import type { Refusal } from "../../replica/machine/machine.ts";
import type { CachedKey } from "../cache/cached-key.ts";
import type { KeyCache } from "../cache/key-cache.ts";
import type { CommandRunner } from "../module/command.ts";
import type { HostedShard, LookupKey } from "../protocol/hosted-shard.ts";
import type { Subscriptions } from "./read/subscriptions.ts";
import type { ClusterUpgrades, ShardContext } from "./shard-context.ts";

/** The node's services and the shard's own objects. `NativeShard` creates it. */
export interface LeaderContext extends ShardContext {
  readonly group: number;
  readonly shard: HostedShard & {
    load: number;
    readonly heldSince: number | null;
    readonly mayBeBlocked: readonly BlockedKeys[];
    readonly applied: number;
    /** The refusal for a hash that the shard does not own, or `null`. */
    outside(hash: number): Refusal | null;
    /** Call when an entry may have changed a consensus group's hold. */
    refreshGroupHold(): void;
    answerListedFromCache(sought: LookupKey, argument: undefined): unknown;
  };
  readonly upgrades: ClusterUpgrades;
  readonly keys: KeyCache;
  readonly subscriptions: Subscriptions;
  /** Hashes an encoded key, or returns `null` while the keyspace has no routes here. */
  readonly hashOf: (encoded: Uint8Array) => KeyHash | null;
  /** A consensus group's implicit key, used by keyless commands; `null` for a shard. */
  readonly onlyKey: CachedKey | null;
  /** See `NativeShardOptions.onlyTransfers`. */
  readonly onlyTransfers: boolean;
  readonly runner: CommandRunner;
  readonly alarmRunner: CommandRunner;
  readonly time: ReplicaContext;
  /** Whether followers or clients may hold read leases. */
  readonly mayGrantLeases: () => boolean;
  /** Whether the host could do without seeing puts. */
  mayAllowPuts(): boolean;
  /** Reports that a transfer step was, or may have been, applied. */
  moved(): void;
}
