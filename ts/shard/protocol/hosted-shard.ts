/** A shard as the read path and its own components see it. */

import type { Key, KeyIdentity } from "../../base/codec/index.ts";
import type { BlockedKeys } from "../../base/codec/key-prefix.ts";
import type { ReadGate, StateMachine } from "../../replica/machine/machine.ts";
import type { Expiry } from "../module/expiry.ts";
import type { ShardObserver } from "../module/observer.ts";
import type { Shard, ShardEntry } from "./entry.ts";
import type { ConflictRule, StatisticsReply } from "./requests.ts";
import type { HashRange } from "./status.ts";

/** A key in all the forms that a lookup needs. */
export interface LookupKey {
  readonly key: Key;
  readonly identity: KeyIdentity;
  readonly hash: number;
  readonly fingerprint: number;
  /** The encoded key, borrowed from the caller. */
  readonly encoded: Uint8Array;
}

/** The code that a node has bound to a keyspace, as far as a transaction's steps depend on it. */
export interface Binding {
  /** Equal on nodes whose commands and queries have the same outcomes. */
  readonly version: string;
  /** Whether the hook has `onCommandCommitted`, and `onQueryAnswered`. */
  readonly observesCommands: boolean;
  readonly observesQueries: boolean;
}

/** The part of `NativeShard` that the modules which it imports may use. */
export interface HostedShard extends StateMachine, Shard {
  /** Decides whether this node may serve reads. `null` until the shard has a replica. */
  gate: ReadGate | null;
  readonly keyspace: string;
  /** The keys that unfinished restores overwrite. */
  readonly blocked?: readonly BlockedKeys[] | undefined;
  /** Whether the conditions of a restore's write are met. */
  admitsRestore(rule: Pick<ConflictRule, "owner" | "ifHold">): boolean;
  /**
   * Whether the local directory lists this shard. An unlisted shard may belong to an earlier or
   * later keyspace of the same name, so its entries are invisible.
   */
  isListed: boolean;
  /** The owned range; empty when nothing is owned. */
  readonly range: HashRange;
  /** The default TTL. */
  expiry: Expiry | null;
  /** `null` for a shard that runs no keyspace's module. */
  binding: Binding | null;
  /** Set only while this node leads the shard. */
  observer: ShardObserver | null;
  /** Finds an owned key. Returns `null` if that needs a disk read and `waits` is false. */
  lookUp(key: LookupKey, waits: boolean): ShardEntry | undefined | null;
  /** Counts a query to an owned key that does not exist. */
  answerMissing(): undefined;
  /** The group that a hash was handed off to, or `null` if unknown. */
  movedTo(hash: number): number | null;
  /** Keys and size of the owned range, and the load counted since it was last taken. */
  statistics(): StatisticsReply;
}

/** Whether a state machine is a shard that serves calls. */
export function isShard(machine: StateMachine | undefined): machine is HostedShard {
  return machine !== undefined && "keyspace" in machine;
}
