/** The caller's side of counting and clearing keys. */

import { decodeValue } from "../../base/codec/value.ts";
import type { RaftKVError } from "../../base/errors.ts";
import { pollDelayMs } from "../../base/flow/backoff.ts";
import { Deadline, ENDED, pause, within } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import type { StoredIndex } from "../../base/indexes/definition.ts";
import { asError, callError, totalTimeoutMs, withOutcome } from "../../calls/call.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import type { SelectionPlan } from "../../config/options/list-options.ts";
import type { IndexedReply, KeySelection, SelectedReply } from "../../shard/protocol/requests.ts";
import type { Core } from "../core/core.ts";
import { BULK_SHARDS_PER_NODE, type BulkCommands } from "./bulk-commands.ts";
import { rangesOf } from "./key-pages.ts";
import { INDEX_POLL_MS, type Listing, onLeader, stillBuilding } from "./listing.ts";

/** All shards get the first read at once, so it is short. Leaders limit the later ones. */
const FIRST_COUNT_KEYS = 256;

/** Keys that are still to be counted or deleted. */
interface Part extends KeySelection {
  /** The hash of one of them, if known. */
  readonly anchor: number | null;
}

/** Handles some keys of a part. `isFirst` marks the requests that go to all shards at once. */
type Step = (part: Part, isFirst: boolean) => Promise<SelectedReply>;

/**
 * Counts or deletes the keys within bounds, page by page on their leaders. Requests name hash ranges,
 * not shards, and the replies must cover them, so a split or merge can neither hide nor repeat a key.
 */
export class Selections {
  private readonly core: Core;
  private readonly listing: Listing;
  private readonly bulkCommands: BulkCommands;
  /** By group, the last queued step of a `clear`. It resolves to whether the shard is available. */
  private readonly lastSteps = new Map<number | null, Promise<boolean>>();

  constructor(core: Core, listing: Listing, bulkCommands: BulkCommands) {
    this.core = core;
    this.listing = listing;
    this.bulkCommands = bulkCommands;
  }

  /** The number of keys that a listing would return. */
  count(keyspace: KeyspaceEntry, plan: SelectionPlan, index?: StoredIndex): Promise<number> {
    return this.sum(keyspace, plan, (part, isFirst) =>
      this.read(keyspace, plan, part, isFirst ? FIRST_COUNT_KEYS : Number.MAX_SAFE_INTEGER, index),
    );
  }

  /** Deletes the keys and returns their number. A read first finds the shards that have any. */
  async clear(keyspace: KeyspaceEntry, plan: SelectionPlan): Promise<number> {
    let mayHaveDeleted = false;
    const remove = async ({ start, end, lower, upper }: Part, anchor: number) => {
      const command = { type: "clear", anchor, start, end, lower, upper } as const;
      try {
        const reply = await this.bulkCommands.send(keyspace, anchor, command, plan.call);
        mayHaveDeleted = true;
        return reply as SelectedReply;
      } catch (error) {
        mayHaveDeleted ||= asError(error).outcome !== "not applied";
        throw error;
      }
    };
    const step: Step = (part) => {
      const { anchor } = part;
      if (anchor === null) return this.read(keyspace, plan, part, 0);
      return this.inTurn(keyspace, anchor, plan, async (hasWaited) => {
        if (!hasWaited) return remove(part, anchor);
        // The earlier steps may have deleted the anchor, or all of these keys.
        const found = await this.read(keyspace, plan, part, 0);
        if (found.rest?.anchor == null || found.end < part.end) return found;
        return remove(part, found.rest.anchor);
      });
    };
    return this.sum(keyspace, plan, step).catch((error: unknown) => {
      throw withOutcome(asError(error), mayHaveDeleted ? "unknown" : "not applied");
    });
  }

  /**
   * Runs a step after this process's earlier ones on the shard. Each has the shard to itself, so
   * other writes would wait for all that were queued on the leader. After a failure, the waiting
   * steps start together: in sequence, each could take its full timeout to fail.
   */
  private async inTurn(
    keyspace: KeyspaceEntry,
    hash: number,
    { call }: SelectionPlan,
    work: (hasWaited: boolean) => Promise<SelectedReply>,
  ): Promise<SelectedReply> {
    const { core, lastSteps } = this;
    const group = core.engine.isEnding ? null : core.engine.findGroup(keyspace.number, hash);
    const before = lastSteps.get(group);
    const reply = (async () => {
      if (before !== undefined && (await within(before, undefined, call.signal)) === ENDED)
        throw callError("ABORTED", "not applied", { keyspace: keyspace.name });
      return work(before !== undefined);
    })();
    const own = reply.then(
      () => true,
      () => call.signal?.aborted === true,
    );
    const last = before?.then((isAvailable) => isAvailable && own) ?? own;
    lastSteps.set(group, last);
    void last.then(() => lastSteps.get(group) === last && lastSteps.delete(group));
    return reply;
  }

  /**
   * Runs steps until no part is left, and adds up their counts. Every step moves a bound forward,
   * except one whose anchor was deleted by another caller. No step is in flight once this settles.
   */
  private async sum(keyspace: KeyspaceEntry, plan: SelectionPlan, step: Step): Promise<number> {
    const { lower, upper, call } = plan;
    const left: Part[] = [];
    let total = 0;
    let failure: RaftKVError | undefined;
    const run = async (part: Part, isFirst: boolean) => {
      try {
        // Local pages resolve immediately and would starve the event loop.
        await scheduler.yieldIfDue();
        if (call.signal?.aborted)
          throw callError("ABORTED", "not applied", { keyspace: keyspace.name });
        const reply = await step(part, isFirst);
        total += reply.count;
        left.push(...remainderOf(part, reply));
      } catch (error) {
        failure ??= asError(error);
      }
    };
    const work = async () => {
      while (failure === undefined && left.length > 0) await run(left.pop() as Part, false);
    };
    const ranges = rangesOf(keyspace);
    await Promise.all(
      ranges.map(({ start, end }) => run({ start, end, lower, upper, anchor: null }, true)),
    );
    const workers = BULK_SHARDS_PER_NODE * Math.max(1, this.core.fleet.nodes.size);
    await Promise.all(Array.from({ length: workers }, work));
    if (failure === undefined) return total;
    throw failure;
  }

  /** Counts up to `limit` keys, waiting for the shard's index if necessary. */
  private async read(
    keyspace: KeyspaceEntry,
    { call }: SelectionPlan,
    { start, end, lower, upper }: Part,
    limit: number,
    index?: StoredIndex,
  ): Promise<SelectedReply> {
    const read = {
      type: "count",
      start,
      end,
      lower,
      upper,
      limit,
      ...(index && { index: index.number }),
    } as const;
    const { listing } = this;
    const [since, deadline] = [performance.now(), new Deadline(totalTimeoutMs(call))];
    for (;;) {
      const bytes = await listing.ask(keyspace, start, read, call);
      const reply = decodeValue(bytes) as SelectedReply | IndexedReply;
      if (reply.type === "indexed") await listing.checkMayComplete(keyspace, index, reply, call);
      else if (await listing.isCovered(keyspace, index, reply, call)) return reply;
      if (reply.type === "selected" || reply.upgrade !== undefined) call = onLeader(call);
      if (deadline.isOver()) throw stillBuilding(keyspace.name, index);
      await pause(pollDelayMs(INDEX_POLL_MS, since), call.signal);
    }
  }
}

/** What a reply leaves of a part: the hashes that have moved away, and the keys after its page. */
function remainderOf(part: Part, { start, end, rest }: SelectedReply): Part[] {
  const parts: Part[] = [];
  if (part.start < start) parts.push({ ...part, end: start, anchor: null });
  if (end < part.end) parts.push({ ...part, start: end, anchor: null });
  if (rest !== null) parts.push({ ...part, ...rest, end });
  return parts;
}
