/** Coordinates consistent snapshots, and the similar pause before a keyspace is removed. */
import { randomUUID } from "node:crypto";
import { RaftKVError } from "../../base/errors.ts";
import { ENDED, within, withinDeadline } from "../../base/flow/deadline.ts";
import { HASH_END, SNAPSHOT_DRAIN_MS, SNAPSHOT_PAUSE_MS } from "../../base/limits.ts";
import { asError } from "../../calls/call.ts";
import type { ChangeBase } from "../../shard/protocol/scan.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import { type DirectoryShard, type KeyspaceEntry, parseShardName } from "../directory/state.ts";
import { routedShards } from "../groups/availability.ts";
import { type FleetState, groupById } from "../placement/state.ts";
import {
  type PausedShard,
  type Purpose,
  type SnapshotParticipant,
  stopsWrites,
} from "./participant.ts";
import type { OpenedScan, ScanRequest } from "./shard-scan.ts";

/** How long the caller waits for nodes to release a snapshot. Unreleased views expire. */
const RELEASE_WAIT_MS = 1_000;

/** A keyspace to include in a snapshot. */
export interface WantedKeyspace {
  readonly name: string;
  readonly number?: number | undefined;
  readonly base?: ChangeBase | undefined;
  /** The ranges of lost shards, which are skipped. */
  readonly lost?: readonly HashRange[];
}

/** Identifies a snapshot, and the nodes that hold its views. */
export interface SnapshotHandle {
  readonly id: string;
  readonly nodes: readonly number[];
}

/** A snapshot for queries. Its ranges give their keyspaces by number. */
export interface SnapshotViews extends SnapshotHandle {
  readonly ranges: readonly (HashRange & Record<"keyspace" | "group" | "node", number>)[];
}

/** A snapshot for scans. */
export interface SnapshotScans extends SnapshotHandle {
  readonly ranges: readonly { readonly shard: LedShard; readonly scan: OpenedScan }[];
}

/** The dependencies of `SnapshotCoordinator`. */
export interface CoordinatorPorts {
  readonly participant: SnapshotParticipant;
  fleet(): FleetState;
  isReachable(node: number): boolean;
  nameOf(node: number): string;
  /** @throws if the keyspace has been removed, or this node no longer learns of changes */
  entryOf(keyspace: WantedKeyspace): KeyspaceEntry;
  /** A shard's leader, or 0 if it has none. */
  leaderOf(shard: Pick<DirectoryShard, "name" | "group">): Promise<number>;
  /** Whether the shard is a keyspace's, and some node has its module. */
  isQueryable(keyspace: string): boolean;
}

/** A shard, with the range that the directory assigns to it. */
interface ListedShard extends Pick<DirectoryShard, "name" | "group" | "start" | "end"> {
  readonly keyspace: string;
  /** Only the fleet lists it, so it may be obsolete. */
  readonly isUnlisted?: true;
}

interface LedShard extends ListedShard {
  readonly node: number;
}

interface PlannedRange extends ScanRequest {
  readonly shard: LedShard;
}

/** One attempt, once all its leaders have answered. */
interface Attempt extends SnapshotHandle {
  readonly shards: readonly LedShard[];
  /** By node, the reply to `prepare`. A node of 0.5.0 has none. */
  readonly times: ReadonlyMap<number, number>;
}

/** Opens a node's views. Returns them with the least time for their TTLs, or `null` for a pause. */
type OpenStep<Range> = (
  attempt: Attempt,
  node: number,
  plan: readonly PlannedRange[],
  isPaused: boolean,
) => Promise<{ readonly ranges: Range[]; readonly time: number | undefined } | null>;

/** Why a shard cannot be part of a snapshot. */
export const OBSTACLE = {
  leaderless: "it has no leader",
  stuck: "one of its transactions is waiting for another shard",
} as const;

/** Names every shard that kept an attempt from beginning. The message has the first. */
export class ShardsUnavailable extends RaftKVError {
  readonly obstacles: readonly (readonly [ListedShard, keyof typeof OBSTACLE])[];

  constructor(obstacles: ShardsUnavailable["obstacles"]) {
    const [{ name, keyspace }, kind] = obstacles[0] as (typeof obstacles)[number];
    super("NO_LEADER", `${name} cannot be read: ${OBSTACLE[kind]}`, { keyspace, shard: name });
    this.obstacles = obstacles;
  }
}

/**
 * Takes snapshots: views of some keyspaces at one moment, with one time for TTLs. Each step is one
 * RPC per leading node, and begins when all have finished the previous one.
 *
 * 1. The leaders wait for the transactions in flight. Nothing is paused yet.
 * 2. They accept no more intents, without which no transaction is partly visible, and finish theirs.
 * 3. They hold back all entries, and open their views.
 * 4. Each confirms that its pause has held, and resumes.
 *
 * Shards of one group have one log, so their leader first tries without a pause or a hold: it opens
 * all views at one entry, at which none has an intent.
 *
 * An attempt fails as soon as a member is late in step 2 or 3. The caller may then repeat it.
 */
export class SnapshotCoordinator {
  private readonly ports: CoordinatorPorts;
  private readonly participant: SnapshotParticipant;

  constructor(ports: CoordinatorPorts) {
    this.ports = ports;
    this.participant = ports.participant;
  }

  /** Makes one attempt at a snapshot that some processes will query. @throws `NO_LEADER` */
  openViews(
    keyspaces: readonly { readonly name: string; readonly number: number }[],
    holders: readonly number[],
  ): Promise<SnapshotViews> {
    const numbers = new Map(keyspaces.map(({ name, number }) => [name, number]));
    return this.attempt(keyspaces, "snapshot", async ({ id, shards }, node, plan, isPaused) => {
      // A sole member opens all views at once, and has no follower that could be ahead of it.
      const freezes = isPaused && shards.length > 1 && this.ports.fleet().nodes.size > 1;
      const time = await this.participant.run(
        node,
        "pinViews",
        id,
        groupsOf(plan),
        holders,
        freezes,
      );
      if (time === null) return null;
      const ranges = plan.map(({ shard, group, start, end }) => {
        return { keyspace: numbers.get(shard.keyspace) as number, group, node, start, end };
      });
      return { ranges, time };
    });
  }

  /** Makes one attempt at a snapshot that is scanned. @throws `NO_LEADER`, `UPGRADE_REQUIRED` */
  openScans(keyspaces: readonly WantedKeyspace[]): Promise<SnapshotScans> {
    return this.attempt(
      keyspaces,
      "backup",
      async ({ id, shards, times }, node, plan, isPaused) => {
        const freezes = isPaused && shards.length > 1;
        // 0.5.0 holds back entries only for queried views. These expire if they are not released.
        if (freezes && !times.has(node))
          await this.participant.run(node, "pinViews", id, groupsOf(plan), [node], true);
        const requests = plan.map(({ shard: _, ...request }) => request);
        const scans = await this.participant.run(node, "pin", id, requests, freezes);
        if (scans === null) return null;
        const ranges = scans.map((scan, at) => ({ shard: (plan[at] as PlannedRange).shard, scan }));
        return { ranges, time: scans[0]?.time };
      },
    );
  }

  /** Renews the leases of a snapshot's scans. */
  async renew({ id, nodes }: SnapshotHandle): Promise<void> {
    await Promise.allSettled(nodes.map((node) => this.participant.run(node, "renew", id)));
  }

  async release({ id, nodes }: SnapshotHandle): Promise<void> {
    const released = nodes.map((node) => this.participant.run(node, "release", id));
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
    const located = this.listShards({ name }).map(async (shard) => {
      const leader = within(this.ports.leaderOf(shard), SNAPSHOT_DRAIN_MS, undefined);
      const node = await leader.catch(() => 0);
      return { ...shard, node: typeof node === "number" ? node : 0 };
    });
    const all = await Promise.all(located);
    const led = all.filter(({ node }) => node !== 0);
    // After data loss, two keyspaces may wait for each other's lost shards forever.
    const isDamaged = led.length < all.length && this.ports.fleet().lost.size > 0;
    const handles: SnapshotHandle[] = [];
    const drain = async (shards: readonly LedShard[]) => {
      const attempt: Attempt = { ...newHandle(shards), shards, times: new Map() };
      handles.push(attempt);
      const replies = this.pauseAll(attempt, "removal").map((it) => it.catch(() => []));
      const paused = (await Promise.all(replies)).flat();
      if (!isDamaged && paused.some(({ isDrained }) => !isDrained)) throw undrained(name);
      return shards.filter(({ group }) => paused.some((it) => it.group === group));
    };
    let renewals: NodeJS.Timeout | undefined;
    try {
      // A slow node may outlast the others' pauses, so those that answered are checked again.
      const paused = await drain(await drain(led));
      const renew = () => drain(paused).catch(() => undefined);
      renewals = setInterval(renew, SNAPSHOT_PAUSE_MS / 2).unref();
      await remove();
    } catch (error) {
      await Promise.all(handles.map((handle) => this.release(handle)));
      throw error;
    } finally {
      clearInterval(renewals);
    }
  }

  private async attempt<Range>(
    keyspaces: readonly WantedKeyspace[],
    work: "backup" | "snapshot",
    open: OpenStep<Range>,
  ): Promise<SnapshotHandle & { readonly ranges: Range[] }> {
    const shards = await this.locate(keyspaces.flatMap((it) => this.listShards(it)));
    // An intent whose home shard is lost never finishes.
    const ignoresLocks = keyspaces.some(({ lost }) => lost?.length);
    const take = async (wanted: Purpose) => {
      const attempt = await this.prepare(shards, wanted, ignoresLocks);
      // A scan's module may be missing, which 0.5.0 accepts only for a backup.
      const purpose = work === "backup" && attempt.times.size === 0 ? work : wanted;
      if (purpose === "backup" && shards.length > 1) this.checkUpgraded(attempt);
      return this.openAll(attempt, keyspaces, { purpose, ignoresLocks }, open);
    };
    const unpaused = ignoresLocks ? undefined : this.purposeWithoutPause(shards);
    const snapshot = (unpaused && (await take(unpaused))) ?? (await take(work));
    if (snapshot === null) throw new Error("a paused shard asked for a pause");
    return snapshot;
  }

  private purposeWithoutPause(shards: readonly LedShard[]): Purpose | undefined {
    if (shards.length === 1) return "snapshot of one shard";
    const fleet = this.ports.fleet();
    const groups = new Set(shards.map(({ group }) => groupById(fleet, group)?.sharedGroup));
    if (groups.size !== 1 || groups.has(undefined)) return undefined;
    // Its shards seem to have several leaders while the leadership changes.
    const moved = shards.filter(({ node }) => node !== shards[0]?.node);
    if (moved.length > 0) throw new ShardsUnavailable(moved.map((it) => [it, "leaderless"]));
    return "snapshot of one group";
  }

  /** Runs the steps after the first. Returns `null` if the shards must be paused after all. */
  private async openAll<Range>(
    attempt: Attempt,
    keyspaces: readonly WantedKeyspace[],
    { purpose, ignoresLocks }: { readonly purpose: Purpose; readonly ignoresLocks: boolean },
    open: OpenStep<Range>,
  ): Promise<(SnapshotHandle & { readonly ranges: Range[] }) | null> {
    const { id, nodes, shards, times } = attempt;
    const isPaused = stopsWrites(purpose);
    try {
      // A transaction may also be waiting for a member that leads none of these shards.
      const members = isPaused ? [...this.ports.fleet().nodes.keys()] : [];
      const pausing = Promise.all(this.pauseAll(attempt, purpose));
      const replies = await this.unlessLate(attempt, members, pausing);
      const paused = new Map(replies.flat().map((shard) => [shard.group, shard]));
      const busy = shards.find(({ group }) => paused.get(group)?.isDrained !== true);
      if (busy !== undefined && !ignoresLocks) throw new ShardsUnavailable([[busy, "stuck"]]);
      const byKeyspace = Map.groupBy(shards, ({ keyspace }) => keyspace);
      const plan = keyspaces.flatMap((it) => planRanges(it, byKeyspace.get(it.name) ?? [], paused));
      const planOf = (node: number) => plan.filter(({ shard }) => shard.node === node);
      const opening = Promise.all(nodes.map((node) => open(attempt, node, planOf(node), isPaused)));
      const opened = await this.unlessLate(attempt, nodes, opening);
      if (!opened.every((it) => it !== null)) {
        await this.release(attempt);
        return null;
      }
      const time = Math.max(...times.values(), ...opened.map((it) => it.time ?? 0));
      await Promise.all(nodes.map((node) => this.participant.run(node, "confirm", id, time)));
      return { id, nodes, ranges: opened.flatMap(({ ranges }) => ranges) };
    } catch (error) {
      await this.release(attempt);
      throw error;
    }
  }

  /** After a recovery the directory may predate a split, whose new shard only the fleet lists. */
  private listShards(keyspace: WantedKeyspace): ListedShard[] {
    const { name, lost = [] } = keyspace;
    const shards = routedShards(this.ports.entryOf(keyspace));
    const fleet = this.ports.fleet();
    const unlisted = (fleet.lost.size === 0 ? [] : fleet.groups.values()).flatMap((group) => {
      const { keyspace: owner, start = 0 } = parseShardName(group.name) ?? {};
      if (owner !== name || shards.some((shard) => shard.start === start)) return [];
      return [{ name: group.name, group: group.id, start, end: start, isUnlisted: true as const }];
    });
    return [...shards, ...unlisted]
      .filter(({ start }) => !lost.some((hole) => hole.start <= start && start < hole.end))
      .map((shard) => ({ ...shard, keyspace: name }));
  }

  private async locate(listed: readonly ListedShard[]): Promise<LedShard[]> {
    const located = listed.map(async (it) => ({ ...it, node: await this.ports.leaderOf(it) }));
    const all = await Promise.all(located);
    const isLed = ({ node }: LedShard) => node !== 0 && this.ports.isReachable(node);
    const missing = all.filter((shard) => !isLed(shard) && !shard.isUnlisted);
    if (missing.length > 0) throw new ShardsUnavailable(missing.map((it) => [it, "leaderless"]));
    return all.filter(isLed);
  }

  private async prepare(
    shards: readonly LedShard[],
    purpose: Purpose,
    ignoresLocks: boolean,
  ): Promise<Attempt> {
    const handle = newHandle(shards);
    const times = new Map<number, number>();
    const obstacles = handle.nodes.map(async (node): Promise<ShardsUnavailable["obstacles"]> => {
      const own = shards.filter((shard) => shard.node === node);
      try {
        const reply = await this.participant.run(
          node,
          "prepare",
          groupsOf(own),
          purpose,
          ignoresLocks,
        );
        times.set(node, reply.time);
        return (["leaderless", "stuck"] as const).flatMap((kind) =>
          own.filter(({ group }) => reply[kind].includes(group)).map((it) => [it, kind] as const),
        );
      } catch (thrown) {
        const { code } = asError(thrown);
        // 0.5.0 has no such step, but has shown that it answers.
        if (code === "INVALID_ARGUMENT") return [];
        if (code === "NO_LEADER") return own.map((it) => [it, "leaderless"]);
        throw code === "TIMEOUT" ? this.late(node, own[0]) : thrown;
      }
    });
    const found = (await Promise.all(obstacles)).flat();
    if (found.length > 0) throw new ShardsUnavailable(found);
    return { ...handle, shards, times };
  }

  private checkUpgraded({ shards, times }: Attempt): void {
    const shard = shards.find((it) => !times.has(it.node) && !this.ports.isQueryable(it.keyspace));
    if (shard === undefined) return;
    const message = `${this.ports.nameOf(shard.node)} runs raft-kv 0.5.0, which cannot read ${shard.name} at the same moment as the other shards. Upgrade that node, or back up the other keyspaces by name`;
    throw new RaftKVError("UPGRADE_REQUIRED", message, { outcome: "not applied" });
  }

  private pauseAll({ id, nodes, shards, times }: Attempt, purpose: Purpose) {
    return nodes.map((node) => {
      const groups = groupsOf(shards.filter((shard) => shard.node === node));
      return this.participant.run(node, "pause", id, groups, purpose, times.get(node));
    });
  }

  /**
   * Waits for a step for as long as some members answer heartbeats in time, so slow transactions can
   * finish. The heartbeats renew the pauses, which thus also end if this node stalls.
   */
  private async unlessLate<T>(attempt: Attempt, members: readonly number[], step: Promise<T>) {
    const { id, nodes, shards } = attempt;
    const { lateMs } = this.participant;
    const late = Promise.withResolvers<never>();
    const check = async (node: number) => {
      const reply = this.participant.run(node, "renew", id).catch(() => undefined);
      // A sole leader that is late delays only its own shards.
      if (nodes.length === 1 && node === nodes[0]) return;
      if ((await withinDeadline(reply, lateMs)) === ENDED) late.reject(this.late(node, shards[0]));
    };
    const heartbeat = () => members.filter((it) => this.ports.isReachable(it)).map(check);
    const heartbeats = setInterval(heartbeat, lateMs / 3).unref();
    try {
      return await Promise.race([step, late.promise]);
    } finally {
      clearInterval(heartbeats);
    }
  }

  /** It names a keyspace, since another coordinator would fare no better. */
  private late(node: number, shard: LedShard | undefined): RaftKVError {
    const message = `${this.ports.nameOf(node)} did not answer in time; its event loop may be blocked`;
    return new RaftKVError("NO_LEADER", message, { keyspace: shard?.keyspace });
  }
}

function newHandle(shards: readonly LedShard[]): SnapshotHandle {
  return { id: randomUUID(), nodes: [...new Set(shards.map(({ node }) => node))] };
}

function groupsOf(ranges: readonly { readonly group: number }[]): number[] {
  return [...new Set(ranges.map(({ group }) => group))];
}

/**
 * Covers the hash space, except for lost shards, with ranges that the paused shards own. A shard
 * recovered from before its split overlaps its neighbours, and is clipped to its directory range.
 */
function planRanges(
  { name, lost = [], base }: WantedKeyspace,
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
