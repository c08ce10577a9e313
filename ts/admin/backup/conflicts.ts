/** The dry run of a restore or an import. */

import { RaftKVError } from "../../base/errors.ts";
import { ENDED, within } from "../../base/flow/deadline.ts";
import { BACKUP_CALL_MS, PLACED_ENTRY_BYTES_MAX } from "../../base/limits.ts";
import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import { type Spool, timeoutForPayload } from "../../calls/rpc/spool.ts";
import type { Host } from "../../replica/host/host.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { nativeShardOf } from "../../shard/leader/shard-wrapper.ts";
import type { ConflictRule, PlacedReply } from "../../shard/protocol/requests.ts";
import { MALFORMED_ENTRY, NOTHING_PLACED } from "../../shard/protocol/restore.ts";

const CALL = "restore.check";

/** The message of a refusal is returned, because a thrown error would lose its issues on the way. */
type CheckReply = PlacedReply | { readonly type: "refused"; readonly message: string };

interface ConflictChecksContext {
  readonly host: Host;
  readonly calls: NodeRpc;
  readonly spool: Spool;
}

/** Compares backup entries with the committed values on a shard's leader. Writes nothing. */
export class ConflictChecks {
  private readonly context: ConflictChecksContext;
  private readonly node: number;

  constructor(context: ConflictChecksContext, node: number) {
    this.context = context;
    this.node = node;
    context.calls.handle(CALL, ({ group, entries, upload, ...given }) => {
      const bytes = typeof upload === "string" ? context.spool.take(upload) : entries;
      const rule = {
        overwrite: given.overwrite === true,
        keepExisting: given.keepExisting === true,
        exact: given.exact === true,
        isImport: given.isImport === true,
      };
      return this.checkLocally(Number(group), bytes as Uint8Array, rule);
    });
  }

  /** The reply that placing the entries would get. It covers no hashes if the leader has changed. */
  async check(
    leader: number,
    group: number,
    entries: Uint8Array,
    rule: ConflictRule,
  ): Promise<CheckReply> {
    if (leader === this.node) return this.checkLocally(group, entries, rule);
    const { calls, spool } = this.context;
    const timeoutMs = timeoutForPayload(BACKUP_CALL_MS, entries.length);
    const call = (fields: object) =>
      calls.call(
        leader,
        { type: CALL, group, ...rule, ...fields },
        timeoutMs,
      ) as Promise<CheckReply>;
    try {
      if (entries.length <= PLACED_ENTRY_BYTES_MAX) return await call({ entries });
      return await spool.withUpload(leader, entries, (upload) => call({ upload }));
    } catch (error) {
      if (error instanceof RaftKVError && error.action === "reopen") return NOTHING_PLACED;
      throw error;
    }
  }

  private async checkLocally(
    group: number,
    entries: Uint8Array,
    rule: ConflictRule,
  ): Promise<CheckReply> {
    const { host } = this.context;
    const replica = host.replica(group);
    if (replica?.leading !== true) return NOTHING_PLACED;
    if ((await within(replica.readable(), BACKUP_CALL_MS, undefined)) === ENDED)
      return NOTHING_PLACED;
    const machine = nativeShardOf(replica.machine);
    if (host.replica(group) !== replica || !replica.whole || machine === undefined)
      return NOTHING_PLACED;
    const reply = machine.previewPlace(entries, rule);
    if (reply === undefined) throw new RaftKVError("BACKUP_DAMAGED", MALFORMED_ENTRY);
    return reply instanceof Refusal ? { type: "refused", message: reply.message } : reply;
  }
}
