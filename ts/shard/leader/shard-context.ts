/** The node-wide services that native shards use. */

import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import type { SessionId } from "../../replica/machine/native-machine.ts";
import type { CacheEvictor } from "../cache/key-cache.ts";
import type { Callers, SendResults, Submitter } from "../commands/calls.ts";
import type { SpooledKeys, UpgradeStamp } from "../protocol/requests.ts";
import type {
  RecoverRequest,
  ResolveRequest,
  TransactionReply,
} from "../protocol/transaction-messages.ts";
import type { Finding, TermInsertion } from "../protocol/unique-terms.ts";
import type { DecodeLimiter } from "../read-cache/key-lookup.ts";
import type { ErasureSettings } from "./result-expiry.ts";
import type { LoadedValues } from "./transactions/loaded-values.ts";
import type { CheckWindow } from "./unique/check-window.ts";
import type { IdAdmission } from "./write/shard-ids.ts";

/** The node's holding area for payloads that are too large for one message. */
export interface LocalSpool {
  hold(bytes: Uint8Array): SpooledKeys["handle"];
  find(id: string): Uint8Array | undefined;
}

/** A leader's connection to the other shards of a transaction. */
export interface TransactionPeers {
  /** Sends a request to the owner of a hash. A removed keyspace answers "done". Never rejects. */
  sendToOwner(
    keyspace: number,
    hash: number,
    request: ResolveRequest | RecoverRequest,
  ): Promise<TransactionReply>;
  /** Asks all shards of their keyspaces about unique terms. Never rejects. */
  probe(writer: string, insertions: readonly TermInsertion[]): Promise<Finding[]>;
  checkWindow(keyspace: string): CheckWindow;
  readonly metrics: { recoveries: number };
  readonly loadedValues: LoadedValues;
}

/** What the cluster knows about the `upgrade` of a shard's keyspace. None of these rejects. */
export interface ClusterUpgrades {
  /** Whether all members run this `upgrade`. */
  mayConvert(id: string): boolean;
  /** Voids all searches for duplicates that have begun. Returns whether it succeeded. */
  announceConversion(): Promise<boolean>;
  /** Whether a unique index is that of another release, so that this one keeps its terms elsewhere. */
  belongsToOtherRelease(index: number): boolean;
  /** Whether an index of any keyspace can check no new term before a rollout has ended. */
  isBlocked(keyspace: string, index: number): Promise<boolean>;
  /** Whether all values were found converted, and no other `upgrade` has run since. It may lag. */
  seemsVerified(id: string): boolean;
  /** Reports that this `upgrade` changes the terms of a stored value. */
  affects(id: string, index: number): void;
  /** What a reply about an index says of this `upgrade`. `isAffected`: it changes terms in this shard. */
  stamp(id: string, index: number, isAffected: boolean): UpgradeStamp;
  /** Whether an index also covers the shards whose leaders run another `upgrade`. */
  coversOtherReleases(index: number): Promise<boolean>;
}

/** A native shard's dependencies on its node. */
export interface ShardContext {
  /** Whether the group has replicas on other nodes. */
  hasOthers(): boolean;
  /** Whether other processes can connect to this node, and so hold read leases. */
  readonly isListening: boolean;
  readonly engine: NativeEngine;
  /** This node's id. */
  readonly node: number;
  /** The users of the local fast path, and the session in which they number their commands. */
  readonly callers: Callers;
  readonly callerSession: SessionId;
  /** Takes the results of the commands that this node submits through its engine. */
  readonly submitter: Submitter;
  readonly sendResults: SendResults;
  /** Notifies a subscribed node that keys with these hashes may have changed. */
  readonly notifyChanged: (node: number, keyspace: string, hashes: readonly number[]) => void;
  /** Notifies a waiting node when the group applies an entry after index `after`. */
  readonly notifyOfEntry: (node: number, group: number, after: number) => void;
  readonly heap: CacheEvictor;
  readonly idBudget: IdAdmission;
  readonly erasure: ErasureSettings;
  readonly spool: LocalSpool;
  readonly transactionPeers: TransactionPeers;
  readonly decodeLimiter: DecodeLimiter;
  /** Reports an unexpected error. */
  readonly failed: (error: unknown) => void;
}
