/** Reads and changes the idempotency keys of commands on their shard's leader. */

import { Reader, take } from "../../base/codec/reader.ts";
import { RaftKVError } from "../../base/errors.ts";
import { ENDED, within } from "../../base/flow/deadline.ts";
import { BACKUP_CALL_MS } from "../../base/limits.ts";
import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import { callPeer } from "../../cluster/snapshots/read-views.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { Host } from "../../replica/host/host.ts";
import { ID_NAME_BYTES } from "../../shard/commands/idempotency.ts";
import { readLong, readSized } from "../../shard/format/fields.ts";
import { nativeShardOf } from "../../shard/leader/shard-wrapper.ts";
import { type CommandId, packIds, unpackIds } from "../../shard/protocol/command-id.ts";
import type { HashRange } from "../../shard/protocol/status.ts";

const CALL = { list: "backup.listIds", write: "restore.writeIds" } as const;

/** Selects the IDs of one segment. */
export interface SegmentQuery extends HashRange {
  readonly group: number;
  /** Exclusive and inclusive bounds on the IDs' versions. */
  readonly after: number;
  readonly upTo: number;
  /** The lowest segment number. */
  readonly segment: number;
}

/** The IDs of one segment, and the range that their shard owns. */
export interface SegmentPage extends HashRange {
  /** See `packIds`. */
  readonly ids: Uint8Array;
  /** The segment to continue from, or 0 at the end. */
  readonly next: number;
}

/** The shard to change, and the token of the restore that does it. */
interface IdWrite {
  readonly group: number;
  readonly owner?: string | undefined;
}

interface ShardIdCallsContext {
  readonly host: Host;
  readonly calls: NodeRpc;
  readonly engine: NativeEngine;
}

/** Serves both operations for a backup or restore on any node. Both throw `NO_LEADER`. */
export class ShardIdCalls {
  private readonly context: ShardIdCallsContext;
  private readonly node: number;

  constructor(context: ShardIdCallsContext, node: number) {
    this.context = context;
    this.node = node;
    context.calls.handle(CALL.list, ({ query }) => this.listLocally(query as SegmentQuery));
    context.calls.handle(CALL.write, ({ group, owner, ids }) =>
      this.writeLocally({ group, owner } as IdWrite, unpackIds(ids as Uint8Array)),
    );
  }

  async list(leader: number, query: SegmentQuery): Promise<SegmentPage> {
    if (leader === this.node) return this.listLocally(query);
    return (await callPeer(this.context.calls, leader, {
      type: CALL.list,
      query,
    })) as SegmentPage;
  }

  /** Returns the range that the shard owned meanwhile. IDs on other keys may have been skipped. */
  async write(leader: number, write: IdWrite, ids: readonly CommandId[]): Promise<HashRange> {
    if (leader === this.node) return this.writeLocally(write, ids);
    return (await callPeer(this.context.calls, leader, {
      type: CALL.write,
      ...write,
      ids: packIds(ids),
    })) as HashRange;
  }

  private async listLocally(query: SegmentQuery): Promise<SegmentPage> {
    const { group, after, upTo, segment } = query;
    await this.confirmLeadership(group);
    const page = this.context.engine.listIds(group, query.start, query.end, after, segment);
    if (page === null) throw interrupted();
    const reader = new Reader(page);
    const [start, end, next] = [readLong(reader), readLong(reader), readLong(reader)];
    const ids: CommandId[] = [];
    while (reader.at < page.length) {
      const [version, key] = [readLong(reader), readSized(reader)];
      const name = page.subarray(take(reader, ID_NAME_BYTES), reader.at);
      const reply = readSized(reader);
      if (version <= upTo) ids.push([key, name, reply]);
    }
    return { start, end, next, ids: packIds(ids) };
  }

  private async writeLocally(
    { group, owner }: IdWrite,
    ids: readonly CommandId[],
  ): Promise<HashRange> {
    const { host } = this.context;
    await this.confirmLeadership(group);
    const replica = host.replica(group);
    const shard = nativeShardOf(replica?.machine);
    if (shard === undefined || replica?.leading !== true) throw interrupted();
    const { start, end } = shard.range;
    if ((await within(shard.restoreIds(ids, owner), BACKUP_CALL_MS, undefined)) !== true)
      throw interrupted();
    return { start: Math.max(start, shard.range.start), end: Math.min(end, shard.range.end) };
  }

  private async confirmLeadership(group: number): Promise<void> {
    const { host } = this.context;
    const lead = host.leadOf(group);
    if (!lead.leading) throw interrupted();
    const confirmed = (host.replica(group)?.readable() ?? lead.confirmed())?.catch(() => ENDED);
    if ((await within(confirmed, BACKUP_CALL_MS, undefined)) === ENDED) throw interrupted();
  }
}

function interrupted(): RaftKVError {
  return new RaftKVError("NO_LEADER", "a shard changed its leader or range");
}
