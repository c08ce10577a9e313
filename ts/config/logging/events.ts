/** The events that a node emits to the application. */

import { type Channel, channel } from "node:diagnostics_channel";
import { EventEmitter } from "node:events";
import type { RaftKVError } from "../../base/errors.ts";
import { redactError } from "../../base/redaction.ts";

/** A completed shard split or merge. */
export interface ShardMove {
  readonly keyspace: string;
  /** The source shard. After a merge it no longer exists. */
  readonly from: string;
  /** The destination shard. */
  readonly to: string;
  /** The longest time that a request for a moved key may have been blocked, in milliseconds. */
  readonly pause: number;
}

/** A replica whose state differs from its leader's. */
export interface ReplicaDivergence {
  readonly group: string;
  /** `keyspace` and `shard` are set if the group is a shard. */
  readonly keyspace?: string;
  readonly shard?: string;
  /** The index in the group's log at which the states were compared. */
  readonly index: number;
  /**
   * The node of the diverged replica. If that was the leader, outvoted by a majority, `leader` is
   * its successor.
   */
  readonly node: string;
  readonly leader: string;
  /** Checksums of the two states, 16 hexadecimal digits each. */
  readonly checksum: string;
  readonly leaderChecksum: string;
}

/** The progress of building an index of an existing keyspace. */
export interface IndexProgress {
  readonly keyspace: string;
  /** The name of a declared index. Absent for the ordered index. */
  readonly index?: string;
  /** The share of the keys that is indexed, from 0 to 1. */
  readonly progress: number;
}

/** The events of `RaftKV.events`, each with the arguments of its listeners. */
export interface RaftKVEvents {
  split: [ShardMove];
  merge: [ShardMove];
  /** Emitted while opening a keyspace waits for an index, and finally with 1. */
  indexProgress: [IndexProgress];
  /** A group's leader changed. `node` is `null` while it has none. */
  leaderChange: [{ readonly group: string; readonly node: string | null }];
  nodeUnreachable: [{ readonly node: string; readonly since: Date }];
  nodePurged: [{ readonly node: string }];
  /**
   * A replica diverged from its leader, and stops serving until it has been rebuilt. Emitted on the
   * replica's node and on the leader.
   */
  replicaDivergence: [ReplicaDivergence];
  /** A background problem that needs attention. */
  warning: [RaftKVError];
}

/** Every node in the process also publishes its events on `node:diagnostics_channel`, redacted. */
const CHANNELS: Readonly<Record<keyof RaftKVEvents, Channel>> = {
  split: channel("raft-kv:split"),
  merge: channel("raft-kv:merge"),
  indexProgress: channel("raft-kv:indexProgress"),
  leaderChange: channel("raft-kv:leaderChange"),
  nodeUnreachable: channel("raft-kv:nodeUnreachable"),
  nodePurged: channel("raft-kv:nodePurged"),
  replicaDivergence: channel("raft-kv:replicaDivergence"),
  warning: channel("raft-kv:warning"),
};

/**
 * A typed `EventEmitter`. A listener that throws does not interrupt the node or other listeners;
 * its error is rethrown as an uncaught exception.
 */
export class RaftKVEventEmitter extends EventEmitter<RaftKVEvents> {
  /** @internal How often each event was emitted, with or without listeners. */
  readonly counts = new Map<keyof RaftKVEvents, number>();

  /** @internal Accepts only the node's events. Users inherit the signature of the Node.js types. */
  override emit<Name extends keyof RaftKVEvents>(name: Name, ...args: RaftKVEvents[Name]): boolean;
  /** @internal Cannot be called. It makes the override compatible with the inherited signature. */
  override emit(name: string | symbol, ...args: never): boolean;
  override emit<Name extends keyof RaftKVEvents>(name: Name, ...args: RaftKVEvents[Name]): boolean {
    // Skip built-in events such as "newListener".
    if (Object.hasOwn(CHANNELS, name)) {
      this.counts.set(name, (this.counts.get(name) ?? 0) + 1);
      const [event] = args;
      const channel = CHANNELS[name];
      if (channel.hasSubscribers) channel.publish(name === "warning" ? redactError(event) : event);
    }
    let called = false;
    for (const listener of this.rawListeners(name)) {
      called = true;
      try {
        (listener as (...given: RaftKVEvents[Name]) => void).apply(this, args);
      } catch (error) {
        // Rethrow outside the node's call stack, for the application's uncaught exception handler.
        queueMicrotask(() => {
          throw error;
        });
      }
    }
    return called;
  }
}
