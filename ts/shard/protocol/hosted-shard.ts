/** The interface shared by native and legacy shards. */
import type { Key, KeyIdentity } from "../../base/codec/index.ts";
import type { ReadGate, Refusal, StateMachine } from "../../replica/machine/machine.ts";
import type { CommandCheck } from "../module/command.ts";
import type { Expiry } from "../module/expiry.ts";
import type { ValuePerKey } from "../module/module.ts";
import type { ShardObserver } from "../module/observer.ts";
import type { Shard, ShardEntry } from "./entry.ts";
import type { PlacedReply, StatisticsReply } from "./requests.ts";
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

/** A shard on this node. Its state is in the engine (native) or in JavaScript (legacy). */
export interface HostedShard extends StateMachine, Shard {
  /** Decides whether this node may serve reads. `null` until the shard has a replica. */
  gate: ReadGate | null;
  readonly keyspace: string;
  /**
   * Whether the local directory lists this shard. An unlisted shard may belong to an earlier or
   * later keyspace of the same name, so its entries are invisible.
   */
  isListed: boolean;
  /** The owned range; empty when nothing is owned. */
  readonly range: HashRange;
  readonly statusName: string;
  /** From the keyspace's policy. */
  loadPerQueryToMissingKey: number;
  /** The default TTL. Legacy shards ignore it. */
  expiry: Expiry | null;
  /** Set only while this node leads the shard. */
  observer: ShardObserver | null;
  /** Wraps command execution, if set. */
  set check(check: CommandCheck | null);
  /** Takes effect with the next command or query. Must not be called from within one. */
  replaceModule(module: ValuePerKey): void;
  /** Finds an owned key. Returns `null` if that needs a disk read and `waits` is false. */
  lookUp(key: LookupKey, waits: boolean): ShardEntry | undefined | null;
  /** Counts a query to an owned key that does not exist. */
  answerMissing(): undefined;
  /** The group that a hash was handed off to, or `null` if unknown. */
  movedTo(hash: number): number | null;
  /** The load counted on this node since this was last called. */
  takeLoad(): number;
  /** Keys and size of the owned range, and the load counted since it was last taken. */
  statistics(): StatisticsReply;
  /** Starts a scan of the owned entries at hash `from`, which must be owned. */
  ownedEntries(from: number): BackupScan | Refusal;
  /** Dry run of restoring backup entries. Returns `undefined` if they are invalid. */
  previewPlace(entries: Uint8Array): PlacedReply | undefined;
  /** Called when the node stops hosting the shard. */
  close(): void;
}

/** Whether a state machine is a shard. */
export function isShard(machine: StateMachine | undefined): machine is HostedShard {
  return machine !== undefined && "keyspace" in machine;
}

/** A batch of concatenated, encoded entries. */
export interface EntriesPiece {
  readonly count: number;
  readonly entries: Uint8Array;
}

/** A point-in-time scan of a shard's entries. Commands continue while it is open. */
export interface BackupScan extends HashRange {
  /** The shard's key count when the scan began: an upper bound on its entries. */
  readonly keys: number;
  /** Returns the next piece, which may be empty, or `null` at the end. */
  next(): EntriesPiece | null | Promise<EntriesPiece | null>;
  /** Releases the scan. */
  close(): void;
}
