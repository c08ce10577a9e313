/** Coordinates the pause of cross-shard transactions that a backup, snapshot or keyspace removal needs. */

import { randomUUID } from "node:crypto";
import { RaftKVError } from "../../base/errors.ts";
import { Deadline, pause, within } from "../../base/flow/deadline.ts";
import {
  BACKUP_OWNER_POLL_MS,
  BACKUP_OWNER_WAIT_MS,
  CUT_DRAIN_MS,
  CUT_PAUSE_MS,
  HASH_END,
} from "../../base/limits.ts";
import { type DirectoryShard, parseShardName } from "../../cluster/directory/state.ts";
import { routedShards } from "../../cluster/groups/availability.ts";
import { SEE_LOST_SHARD } from "../../cluster/placement/lost-nodes.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import type { Cut, CutHandle, CutKeyspace, CutSource } from "../backup-file/ports.ts";
import type { AdminPorts } from "../ports.ts";
import type { PausedShard, Purpose } from "./cut-participant.ts";
import { findRegistered } from "./groups.ts";
import { leaderOf, noCode, toOpenedRange } from "./leaders.ts";
import type { PinRequest } from "./scans.ts";

/** How long the caller waits for nodes to release a cut. Unreleased pins expire. */
const RELEASE_WAIT_MS = 1_000;

/** A shard, with the range that the directory assigns to it. */
interface ListedShard extends Pick<DirectoryShard, "name" | "group" | "start" | "end"> {
  readonly keyspace: string;
}

interface LedShard extends ListedShard {
  readonly node: number;
}

interface PlannedRange extends PinRequest {
  readonly shard: LedShard;
}

/** A range of a keyspace, which is given by its number, and the node that has pinned it. */
export interface PinnedRange extends HashRange {
  readonly keyspace: number;
  readonly group: number;
  readonly node: number;
}

/** Pinned views that cover some keyspaces and hold no partial transaction. */
export interface SnapshotCut extends CutHandle {
  readonly ranges: readonly PinnedRange[];
}

/** Pins a node's part of a cut. */
type PinStep<Range> = (
  cut: string,
  node: number,
  plan: readonly PlannedRange[],
  shards: readonly LedShard[],
) => Promise<Range[]>;

/**
 * Takes cuts. A transaction is partly visible only while one of its shards has an intent, so:
 *
 * 1. All shards stop accepting intents, and finish those that they have.
 * 2. Once all have done so, each is pinned.
 * 3. Once all are pinned, each confirms that its pause has held, and resumes.
 *
 * Any failure starts the cut over. Single-key commands and single-shard transactions never wait for
 * a backup. A snapshot holds them back from step 2 to step 3.
 */
export class CutCoordinator implements CutSource {
  private readonly ports: AdminPorts;
  private readonly signal: AbortSignal | undefined;

  constructor(ports: AdminPorts, signal?: AbortSignal) {
    this.ports = ports;
    this.signal = signal;
  }

  async take(keyspaces: readonly CutKeyspace[]): Promise<Cut> {
    for (const deadline = new Deadline(BACKUP_OWNER_WAIT_MS); ;) {
      this.ports.checkFollows();
      const begun = performance.now();
      try {
        return await this.attempt(keyspaces, "backup", (cut, node, plan) =>
          this.pin(cut, node, plan),
        );
      } catch (error) {
        if (!(error instanceof RaftKVError) || error.action !== "retry") throw error;
        if (deadline.isOver()) throw this.explain(error);
      }
      // Transactions get at least as much time as the failed attempt took from them.
      await pause(BACKUP_OWNER_POLL_MS + performance.now() - begun, this.signal);
      this.signal?.throwIfAborted();
    }
  }

  /** Makes one attempt to pin keyspaces for the snapshots of some processes. @throws `NO_LEADER` */
  async pinViews(
    keyspaces: readonly { readonly name: string; readonly number: number }[],
    holders: readonly number[],
  ): Promise<SnapshotCut> {
    this.ports.checkFollows();
    const numbers = new Map(keyspaces.map(({ name, number }) => [name, number]));
    const whole = keyspaces.map((keyspace) => ({ ...keyspace, lost: [] }));
    return this.attempt(whole, "snapshot", async (cut, node, plan, shards) => {
      const groups = [...new Set(plan.map(({ group }) => group))];
      // A sole member pins all shards at once, and has no follower that could be ahead of it.
      const freezes = shards.length > 1 && this.ports.fleet().nodes.size > 1;
      await this.ports.cuts.run(node, "pinViews", cut, groups, holders, freezes);
      return plan.map(({ shard, group, start, end }) => {
        return { keyspace: numbers.get(shard.keyspace) as number, group, node, start, end };
      });
    });
  }

  async renew({ id, nodes }: CutHandle): Promise<void> {
    await Promise.allSettled(nodes.map((node) => this.ports.cuts.run(node, "renew", id)));
  }

  async release({ id, nodes }: CutHandle): Promise<void> {
    const released = nodes.map((node) => this.ports.cuts.run(node, "release", id));
    await within(Promise.allSettled(released), RELEASE_WAIT_MS, undefined);
  }

  /**
   * Runs `remove` once a keyspace's shards have no unfinished transaction. Without their commit
   * records, other keyspaces could keep part of one. The shards then stay paused until they are gone.
   * Shards without a reachable leader are skipped, since a keyspace must stay removable.
   *
   * @throws `SHARD_BUSY` if a transaction does not finish in time.
   */
  async drainAndRemove(name: string, remove: () => Promise<void>): Promise<void> {
    const located = this.listShards({ name, lost: [] }).map(async (shard) => {
      const node = await within(leaderOf(this.ports, shard), CUT_DRAIN_MS, undefined).catch(
        () => 0,
      );
      return { ...shard, node: typeof node === "number" ? node : 0 };
    });
    const all = await Promise.all(located);
    const led = all.filter(({ node }) => node !== 0);
    // After data loss, two keyspaces may wait for each other's lost shards forever.
    const isDamaged = led.length < all.length && this.ports.fleet().lost.size > 0;
    const handles: CutHandle[] = [];
    const drain = async (shards: readonly LedShard[]) => {
      const handle = newHandle(shards);
      handles.push(handle);
      const replies = this.pauseAll(handle, shards, "removal").map((it) => it.catch(() => []));
      const paused = (await Promise.all(replies)).flat();
      if (!isDamaged && paused.some(({ isDrained }) => !isDrained)) throw undrained(name);
      return shards.filter(({ group }) => paused.some((it) => it.group === group));
    };
    let renewals: NodeJS.Timeout | undefined;
    try {
      // A slow node may outlast the others' pauses, so those that answered are checked again.
      const paused = await drain(await drain(led));
      renewals = setInterval(() => drain(paused).catch(() => undefined), CUT_PAUSE_MS / 2).unref();
      await remove();
    } catch (error) {
      await Promise.all(handles.map((handle) => this.release(handle)));
      throw error;
    } finally {
      clearInterval(renewals);
    }
  }

  private async attempt<Range>(
    keyspaces: readonly CutKeyspace[],
    work: "backup" | "snapshot",
    pin: PinStep<Range>,
  ): Promise<CutHandle & { readonly ranges: Range[] }> {
    const { ports } = this;
    const listed = keyspaces.map((keyspace) => this.listShards(keyspace, work));
    const led = await Promise.all(listed.map((shards) => this.locate(shards)));
    const handle = newHandle(led.flat());
    const purpose = work === "snapshot" && led.flat().length === 1 ? "snapshot of one shard" : work;
    try {
      const replies = await Promise.all(this.pauseAll(handle, led.flat(), purpose));
      const paused = new Map(replies.flat().map((shard) => [shard.group, shard]));
      // An intent whose home shard is lost never finishes.
      if (keyspaces.every(({ lost }) => lost.length === 0)) checkDrained(led.flat(), paused);
      const plan = keyspaces.flatMap((keyspace, at) => planRanges(keyspace, led[at] ?? [], paused));
      const planOf = (node: number) => plan.filter(({ shard }) => shard.node === node);
      const ranges = await Promise.all(
        handle.nodes.map((it) => pin(handle.id, it, planOf(it), led.flat())),
      );
      await Promise.all(handle.nodes.map((node) => ports.cuts.run(node, "confirm", handle.id)));
      return { ...handle, ranges: ranges.flat() };
    } catch (error) {
      await this.release(handle);
      throw error;
    }
  }

  /** After a recovery the directory may predate a split, whose new shard only the fleet lists. */
  private listShards(
    keyspace: CutKeyspace,
    work: "backup" | "snapshot" = "backup",
  ): (ListedShard & { readonly isOptional?: true })[] {
    const { name, lost } = keyspace;
    const shards = routedShards(findRegistered(this.ports, keyspace, work));
    const fleet = this.ports.fleet();
    const unlisted = (fleet.lost.size === 0 ? [] : fleet.groups.values()).flatMap((group) => {
      const { keyspace: owner, start = 0 } = parseShardName(group.name) ?? {};
      if (owner !== name || shards.some((shard) => shard.start === start)) return [];
      return [{ name: group.name, group: group.id, start, end: start, isOptional: true as const }];
    });
    return [...shards, ...unlisted]
      .filter(({ start }) => !lost.some((hole) => hole.start <= start && start < hole.end))
      .map((shard) => ({ ...shard, keyspace: name }));
  }

  private async locate(shards: ReturnType<CutCoordinator["listShards"]>): Promise<LedShard[]> {
    const located = shards.map(async (shard) => {
      const node = await leaderOf(this.ports, shard);
      if (node !== 0) return [{ ...shard, node }];
      if (shard.isOptional) return [];
      throw unavailable(shard, "it has no leader");
    });
    return (await Promise.all(located)).flat();
  }

  private pauseAll({ id, nodes }: CutHandle, shards: readonly LedShard[], purpose: Purpose) {
    return nodes.map((node) => {
      const groups = shards.filter((shard) => shard.node === node).map(({ group }) => group);
      return this.ports.cuts.run(node, "pause", id, groups, purpose);
    });
  }

  private async pin(id: string, node: number, own: readonly PlannedRange[]) {
    const requests = own.map(({ group, start, end, base }) => ({
      group,
      start,
      end,
      ...(base && { base }),
    }));
    const scans = await this.ports.cuts.run(node, "pin", id, requests);
    return scans.map((scan, at) => {
      const { name, keyspace } = (own[at] as PlannedRange).shard;
      return { ...toOpenedRange(this.ports, node, name, scan), keyspace };
    });
  }

  private explain(error: RaftKVError): RaftKVError {
    const { code, keyspace, shard } = error;
    if (keyspace !== undefined && !this.ports.isBound(keyspace)) return noCode(keyspace);
    const message = `the shards cannot be captured together: ${error.message}. ${SEE_LOST_SHARD} if this persists`;
    return new RaftKVError(code, message, { keyspace, shard, outcome: "not applied" });
  }
}

function newHandle(shards: readonly LedShard[]): CutHandle {
  return { id: randomUUID(), nodes: [...new Set(shards.map(({ node }) => node))] };
}

function checkDrained(shards: readonly LedShard[], paused: ReadonlyMap<number, PausedShard>): void {
  const busy = shards.find(({ group }) => paused.get(group)?.isDrained !== true);
  if (busy === undefined) return;
  throw unavailable(busy, "one of its transactions is waiting for another shard");
}

/**
 * Covers the hash space, except for lost shards, with ranges that the paused shards own. A shard
 * recovered from before its split overlaps its neighbours, and is clipped to its directory range.
 */
function planRanges(
  { name, lost, base }: CutKeyspace,
  shards: readonly LedShard[],
  paused: ReadonlyMap<number, PausedShard>,
): PlannedRange[] {
  const plan: PlannedRange[] = [];
  for (let start = 0; start < HASH_END;) {
    const hole = lost.find((range) => range.start <= start && start < range.end);
    if (hole !== undefined) {
      start = hole.end;
      continue;
    }
    const owners = shards.filter(({ group }) => {
      const owned = paused.get(group);
      return owned !== undefined && owned.start <= start && start < owned.end;
    });
    const shard =
      owners.find((it) => it.start <= start && start < it.end) ??
      owners.find((it) => it.start === start);
    if (shard === undefined) {
      const message = `a split or merge of ${name} is handing over the keys from hash ${start}`;
      throw new RaftKVError("NO_LEADER", message, { keyspace: name });
    }
    const next = shards.find((it) => it.start > start && it.end > it.start)?.start ?? HASH_END;
    const end = Math.min((paused.get(shard.group) as PausedShard).end, next);
    plan.push({ shard, group: shard.group, start, end, base });
    start = end;
  }
  return plan;
}

function undrained(keyspace: string): RaftKVError {
  const message = `the keyspace ${keyspace} has a transaction that is waiting for an unavailable shard. Retry once that is available; \`npx raft-kv status\` names it`;
  return new RaftKVError("SHARD_BUSY", message, { keyspace, outcome: "not applied" });
}

function unavailable({ name, keyspace }: ListedShard, reason: string): RaftKVError {
  const message = `${name} cannot be read: ${reason}`;
  return new RaftKVError("NO_LEADER", message, { keyspace, shard: name });
}
