/**
 * How a node reads the changes of shards for those who follow them: from its own replicas, and what it has none
 * of from the nodes that lead. All who wait for the same changes share one look.
 */
import { type CallSettings, DEFAULT_CALL } from "../client/call.ts";
import { pause } from "../client/pause.ts";
import { decodeValue, encodeValue } from "../codec/value.ts";
import type { Core } from "../core/core.ts";
import type { KeyspaceEntry } from "../directory/state.ts";
import { RaftKVError } from "../errors.ts";
import { FeedBatch, type FeedPage, readPage } from "../feeds/items.ts";
import type { FeedPorts } from "../feeds/watch.ts";
import { isForgotten } from "../fleet/state.ts";
import { FEED_BATCH_BYTES } from "../limits.ts";
import { EncodedResult, Refusal } from "../machine/machine.ts";
import { type FeedReply, type ShardRead, shardRead } from "../shard/requests.ts";
import type { LocalKeyspaces } from "./keyspaces.ts";

/** Where many changes come, those of so many milliseconds are read together: each reader costs something each time. */
const TOGETHER_MS = 4;
/** How long one look waits for changes, and how often a node without a replica looks, in milliseconds. */
const WAIT_MS = 1_000;
const REMOTE_LOOK_MS = 20;
/** Batches that are kept for others who come to them a moment later. */
const SHARED_MAX = 8;
const READ_CALL: CallSettings = { ...DEFAULT_CALL, timeout: 2_000, retry: 1, retryInterval: 50 };

/** Those of each node. */
const feeds = new WeakMap<Core, NodeFeeds>();

/** What the changes of a keyspace are read through on a node. */
export function feedPorts(core: Core, keyspaces: LocalKeyspaces, keyspace: string): FeedPorts {
  const known = feeds.get(core) ?? new NodeFeeds(core, keyspaces);
  feeds.set(core, known);
  return known.of(keyspace);
}

/** See the head of this file. */
class NodeFeeds {
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  /** By group and entry, the latest ones last. */
  private readonly shared = new Map<string, Promise<FeedBatch | null>>();
  /** When each group's changes were read last. */
  private readonly readAt = new Map<number, number>();

  constructor(core: Core, keyspaces: LocalKeyspaces) {
    this.core = core;
    this.keyspaces = keyspaces;
  }

  /** What the changes of a keyspace are read through. */
  of(keyspace: string): FeedPorts {
    return {
      keyspace,
      groups: () => this.groups(keyspace),
      head: async (group) => {
        const bytes = this.core.engine.changes(group, -1, 0, 0);
        return bytes === null ? this.ask(group, shardRead.feed(-1), readBatch) : readBatch(bytes);
      },
      changes: (group, after, known) => this.batch(group, after, known),
      isForgotten: (group) => isForgotten(this.core.fleet, group),
      hashOf: (key) => this.core.engine.hashKey(this.entry(keyspace).number, key)?.hash ?? 0,
      present: async (group, from, maxBytes) => {
        const { engine } = this.core;
        const bytes = engine.presentKeys(group, from, engine.timeOfDay(), maxBytes);
        if (bytes !== null) return readPage(bytes);
        const isHere = engine.shardStanding(group) !== null;
        return isHere ? null : this.ask(group, shardRead.present(from, maxBytes), readPage);
      },
    };
  }

  private groups(keyspace: string): readonly number[] {
    return this.entry(keyspace).shards.map(({ group }) => group);
  }

  private entry(keyspace: string): KeyspaceEntry {
    const entry = this.keyspaces.directory?.keyspaces.get(keyspace);
    if (entry !== undefined) return entry;
    throw new RaftKVError("NO_SUCH_KEYSPACE", `there is no keyspace ${keyspace} any more`, {
      keyspace,
    });
  }

  private batch(group: number, after: number, known: number): Promise<FeedBatch | null> {
    const name = `${group}:${after}:${known}`;
    const begun = this.shared.get(name);
    if (begun !== undefined) return begun;
    const reading = this.read(group, after, known);
    this.shared.set(name, reading);
    const [oldest] = this.shared.keys();
    if (this.shared.size > SHARED_MAX) this.shared.delete(oldest as string);
    // What came to nothing is asked for again.
    const forget = () => this.shared.delete(name);
    reading.then((batch) => (batch === null || batch.length === 0) && forget(), forget);
    return reading;
  }

  private async read(group: number, after: number, known: number): Promise<FeedBatch | null> {
    const { engine } = this.core;
    const rest = (this.readAt.get(group) ?? 0) + TOGETHER_MS - performance.now();
    if (rest > 0) await pause(rest);
    const end = performance.now() + WAIT_MS;
    for (let at = after; ; ) {
      this.readAt.set(group, performance.now());
      const bytes = engine.changes(group, at, known, FEED_BATCH_BYTES);
      if (bytes === null) return this.readThere(group, at, known, end);
      const batch = readBatch(bytes);
      // Nobody reads a shard for long that has given everything away.
      if (batch.start === batch.end) this.readAt.delete(group);
      // Another member may have been there for longer.
      if (batch.isGone)
        return (await this.ask(group, shardRead.feed(at, known), readBatch)) ?? batch;
      if (batch.length > 0 || performance.now() > end) return batch;
      at = batch.next;
      await engine.changesCome(group, at, WAIT_MS);
    }
  }

  private async readThere(
    group: number,
    after: number,
    known: number,
    end: number,
  ): Promise<FeedBatch | null> {
    for (let at = after; ; ) {
      const batch = await this.ask(group, shardRead.feed(at, known), readBatch);
      if (batch === null || batch.isGone || batch.length > 0) return batch;
      if (performance.now() > end) return batch;
      at = batch.next;
      await pause(REMOTE_LOOK_MS);
    }
  }

  /** Asks whoever leads a group; `null`: nobody does, or it has nothing to say. */
  private async ask<T extends FeedBatch | FeedPage>(
    group: number,
    read: ShardRead,
    decode: (bytes: Uint8Array) => T,
  ): Promise<T | null> {
    const { fleet, reads } = this.core;
    if (isForgotten(fleet, group)) return null;
    const found = reads.read(group, encodeValue(read), READ_CALL, {}).catch(() => null);
    const result = await found;
    if (result instanceof Refusal && result.code === "REJECTED") {
      const message =
        "the changes of this keyspace cannot be followed yet: it has to change over, which happens by itself " +
        "once all nodes run this release";
      throw new RaftKVError("SHARD_BUSY", message);
    }
    if (!(result instanceof EncodedResult)) return null;
    const { bytes } = decodeValue(result.bytes) as FeedReply;
    return bytes === null ? null : decode(bytes);
  }
}

function readBatch(bytes: Uint8Array): FeedBatch {
  return new FeedBatch(bytes);
}
