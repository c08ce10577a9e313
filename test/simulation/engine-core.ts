/** The base class of the simulated engine. */

import { seedRpcTimeout } from "../../ts/cluster/membership/joining.ts";
import type { OnEvents } from "../../ts/replica/addon/engine.ts";
import {
  EVENT,
  EVENT_TYPE,
  LEASE_FOREVER,
  LEASE_TICK_MS,
  PEER_STATE,
} from "../../ts/replica/addon/frames.ts";
import { SHARED_PREFIX, shardPrefixLength } from "../../ts/replica/addon/shard-descriptor.ts";
import type { StandaloneShard } from "../../ts/replica/addon/standalone-shard.ts";
import { events } from "../unit/replica/host/support.ts";
import type { Forwarder } from "./forwarder.ts";
import { eventFrames, type SubmittedRecord } from "./frames.ts";
import type { Entry, ShardFile, SimulatedGroup, Snapshot } from "./group.ts";
import { GroupTime } from "./group-time.ts";
import { OpenShard } from "./open-shard.ts";
import type { Owner } from "./virtual-time.ts";
import type { World } from "./world.ts";

const SLOTS = 256;
const LEASE_RENEWAL_MS = 40;
/** How long after the first the events of an entry's later parts may reach the JS runtime. */
const PART_GAP_MS_MAX = 15;
/** The events that the engine takes back when it reopens a shared group. */
const STALE_EVENTS: readonly number[] = [
  EVENT_TYPE.entrySkipped,
  EVENT_TYPE.leaderChanged,
  EVENT_TYPE.leaderReady,
  EVENT_TYPE.bound,
  EVENT_TYPE.shardAdded,
  EVENT_TYPE.shardRemoved,
];

interface StoredReplica {
  readonly descriptor: Uint8Array;
  snapshot: Snapshot | null;
  /** The files of a shared group's shards that were saved after its snapshot. */
  files?: Map<number, ShardFile> | undefined;
}

/** The node state that survives a crash. */
export interface Disk {
  readonly node: number;
  incarnation: number;
  cluster: number;
  readonly stored: Map<number, StoredReplica>;
  /** Permanently removed groups, which no leader can recreate here. */
  readonly gone: Set<number>;
}

/** A group that is open on a node. */
export interface OpenGroup {
  readonly slot: number;
  bound: boolean;
  /** Whether the engine applies the log, to the group's shards. */
  readonly isNative: boolean;
  readonly isShared: boolean;
  /** The last index delivered or applied. */
  deliveredIndex: number;
  /** The log length when the group was opened. */
  readonly openedAt: number;
  pumping: boolean;
  leader: number;
  /** The term in which `leader` was announced. */
  term: number;
  /** The term in which the JS runtime reported that it is ready to lead. */
  ready: number;
  /** The index after which to emit `leaderReady`, or 0. */
  readyAt: number;
  /** Events deferred until an index has been delivered. */
  deferred: { readonly index: number; readonly frame: Buffer }[];
  wanted: Map<number, (results: Uint8Array | null) => void>;
  writing: {
    readonly number: number;
    readonly index: number;
    readonly pieces: Uint8Array[];
  } | null;
}

/** The timeout of a call to a seed, at the default heartbeat interval. */
export const SEED_WAIT_MS = seedRpcTimeout({ heartbeatInterval: 250 });

/** A node's open groups, apply positions, leases and event queue. */
export abstract class EngineCore {
  readonly world: World;
  readonly disk: Disk;
  readonly owner: Owner;
  isRunning = true;
  /** When the process last started or resumed. */
  awakeSince: number;
  /** When the process was last paused. */
  haltedAt = 0;
  protected readonly onEvents: OnEvents;
  readonly openedAt: number;
  private firstReplicaAt = Number.POSITIVE_INFINITY;
  protected readonly memory = new ArrayBuffer(SLOTS * 8);
  protected readonly slots = new Int32Array(this.memory);
  readonly open = new Map<number, OpenGroup>();
  /** The native shards of the open groups. */
  readonly shards = new Map<number, OpenShard>();
  protected readonly forwarders = new Map<number, Forwarder>();
  protected readonly routes = new Map<
    number,
    { hasher: StandaloneShard; starts: number[]; groups: number[] }
  >();
  protected readonly elsewhere = new Map<number, readonly number[]>();
  private readonly successors = new Map<number, number>();
  /** The keys of each rejection that the JS runtime has not yet acknowledged. */
  protected readonly unheard: ReadonlySet<string>[] = [];
  /** An empty frame holds back the later ones. */
  protected queue: Buffer[] = [];
  private isWoken = false;
  /** While set, the host pulls events and none are pushed to it. */
  private isHeld = false;
  protected batches = 0;
  protected nextSlot = 0;
  readonly leaseClock = (): number =>
    Math.floor((this.world.time.now - this.openedAt) / LEASE_TICK_MS);

  constructor(world: World, disk: Disk, owner: Owner, onEvents: OnEvents) {
    this.world = world;
    this.disk = disk;
    this.owner = owner;
    this.onEvents = onEvents;
    this.openedAt = world.time.now;
    this.awakeSince = world.time.now;
    disk.incarnation++;
    this.renewLeases();
  }

  /**
   * Since when the process counts towards a majority. It opens no replica before its seeds have
   * answered or timed out, which is part of its start and not of a failover.
   */
  get votesSince(): number {
    return Math.max(this.awakeSince, Math.min(this.firstReplicaAt, this.openedAt + SEED_WAIT_MS));
  }

  get node(): number {
    return this.disk.node;
  }

  get session() {
    return { node: this.disk.node, incarnation: this.disk.incarnation };
  }

  /** Whether the process is running and not paused. */
  get isAwake(): boolean {
    return this.isRunning && this.owner.held === undefined;
  }

  /** The process is gone, or the engine closed. */
  stop(): void {
    this.isRunning = false;
    for (const { wanted } of this.open.values()) for (const answer of wanted.values()) answer(null);
  }

  /** Applies a shard's part of an entry. */
  protected abstract apply(shard: OpenShard, index: number, entry: Uint8Array): void;
  /** Ends a closed group's executing commands with an unknown outcome. */
  protected abstract endRuns(group: number): void;

  // Events

  push(frame: Buffer): void {
    if (!this.isRunning) return;
    this.queue.push(frame);
    this.wake();
  }

  /** Delays later events, as if the engine's thread had been descheduled. */
  private leaveGap(): void {
    const gap = Buffer.alloc(0);
    this.queue.push(gap);
    this.world.time.schedule(this.owner, this.world.time.between(0, PART_GAP_MS_MAX), () => {
      this.queue = this.queue.filter((frame) => frame !== gap);
      if (this.isRunning) this.wake();
    });
  }

  private forgetEvents(id: number): void {
    const isStale = (frame: Buffer) =>
      frame.length > 0 &&
      frame.readUInt32LE(4 * EVENT.group) === id &&
      STALE_EVENTS.includes(frame.readUInt32LE(4 * EVENT.type));
    this.queue = this.queue.filter((frame) => !isStale(frame));
  }

  private wake(): void {
    if (this.isWoken) return;
    this.isWoken = true;
    this.world.time.schedule(this.owner, this.world.time.between(0, 0.3), () => this.deliver());
  }

  protected deliver(): void {
    this.isWoken = false;
    const bytes = this.isHeld ? null : this.drain();
    if (bytes !== null) this.onEvents(bytes, false);
  }

  hold(): void {
    this.isHeld = true;
  }

  drain(): Buffer | null {
    const gap = this.queue.findIndex(({ length }) => length === 0);
    const queue = this.queue.splice(0, gap < 0 ? this.queue.length : gap);
    if (queue.length === 0) {
      this.isHeld = false;
      return null;
    }
    const length = queue.reduce((sum, frame) => sum + frame.length, 0);
    const bytes = Buffer.from(new ArrayBuffer(length));
    let at = 0;
    for (const frame of queue) {
      bytes.set(frame, at);
      at += frame.length;
    }
    this.world.trace("events", this.node, length);
    return bytes;
  }

  pushResults(group: number, results: Uint8Array): void {
    this.push(events.results(group, results));
  }

  /** Rejects commands so that the JS runtime retries them. */
  refuse(
    group: number,
    reason: number,
    records: readonly SubmittedRecord[],
    unknown: boolean,
  ): void {
    const requests = records.map(({ request }) => request);
    this.world.trace(unknown ? "lets down" : "refuses", this.node, group, ...requests);
    this.unheard.push(new Set(records.map(keyOf)));
    this.push(eventFrames.refused(group, reason, requests, unknown));
  }

  /** Whether a command would overtake one whose rejection is still unacknowledged. */
  overtakes(record: SubmittedRecord): boolean {
    return this.world.chaos.keepsOrder && this.unheard.some((keys) => keys.has(keyOf(record)));
  }

  // Called by the world

  stores(group: number): boolean {
    return this.isRunning && this.disk.stored.has(group);
  }

  /** Whether this node responds to the group's leader and candidates. */
  follows(group: number): boolean {
    return this.isAwake && this.open.has(group);
  }

  isBound(group: number): boolean {
    return this.isAwake && this.stores(group) && this.open.get(group)?.bound === true;
  }

  /** The open group with this id, or the one that has this shard. */
  openOf(id: number): OpenGroup | undefined {
    return this.open.get(this.shards.get(id)?.group ?? id);
  }

  shardsOf(group: number): OpenShard[] {
    return [...this.shards.values()].filter((shard) => shard.group === group);
  }

  /** The shards of a group that this node could serve as their leader. */
  servedShards(group: number): number[] {
    const shards = this.isBound(group) ? this.shardsOf(group) : [];
    return shards.filter(({ isBound }) => isBound).map(({ id }) => id);
  }

  /** Whether this node leads and has applied all entries of earlier terms. */
  leads(group: SimulatedGroup): boolean {
    const open = this.open.get(group.id);
    return this.isAwake && group.leader === this.node && open?.ready === group.term;
  }

  knownLeader(group: number): number {
    return this.openOf(group)?.leader ?? 0;
  }

  /** The node to which commands go first, or 0. */
  presumedLeader(group: number): number {
    return this.openOf(group) ? this.knownLeader(group) : (this.successors.get(group) ?? 0);
  }

  /** Asks the members who leads in place of a silent node, as `wait_for_successor` of the engine. */
  findSuccessor(group: number): void {
    const leader = this.world.groupOf(group)?.leader ?? 0;
    this.successors.set(group, this.world.engine(leader)?.isAwake ? leader : 0);
  }

  othersOf(group: number): readonly number[] {
    const members =
      this.disk.stored.has(group) || this.shards.has(group)
        ? (this.world.groups.get(this.shards.get(group)?.group ?? group)?.members ?? [])
        : (this.elsewhere.get(group) ?? []);
    return members.filter((node) => node !== this.node);
  }

  becomeLeader(group: SimulatedGroup): void {
    const open = this.open.get(group.id);
    if (open === undefined) return;
    // A leader steps down before it becomes a candidate.
    if (open.leader === this.node) this.tell(group.id, open, 0, group.term);
    this.announceLeader(group);
    open.readyAt = group.log.length;
    open.ready = 0;
    for (const { time } of this.shardsOf(group.id)) time.lead();
    this.pump(group);
  }

  announceLeader(group: SimulatedGroup): void {
    const open = this.open.get(group.id);
    if (open === undefined || !this.isRunning) return;
    this.tell(group.id, open, group.leader, group.term);
  }

  private tell(group: number, open: OpenGroup, leader: number, term: number): void {
    open.leader = leader;
    open.term = term;
    if (open.bound || open.isNative) this.push(eventFrames.leader(group, leader, term));
  }

  /** Other nodes may know from now on that the entry is committed. */
  publishCommitIndex(group: SimulatedGroup, index: number): void {
    const open = this.open.get(group.id);
    if (open !== undefined) Atomics.store(this.slots, SLOTS + open.slot, index | 0);
  }

  endLease(group: number): void {
    const open = this.open.get(group);
    if (open !== undefined) Atomics.store(this.slots, open.slot, 0);
  }

  /** Schedules delivery of committed entries. */
  pump(group: SimulatedGroup): void {
    const open = this.open.get(group.id);
    if (open === undefined || !(open.bound || open.isNative) || open.pumping) return;
    open.pumping = true;
    const { time, chaos } = this.world;
    const isSlow = time.chance(chaos.slow);
    // A new leader must first commit an entry.
    const isSlowToLead = isSlow || open.readyAt > 0;
    const most = group.leader === this.node ? (isSlowToLead ? 20 : 1) : isSlow ? 400 : 8;
    time.schedule(this.owner, time.between(0, most), () => {
      open.pumping = false;
      if (this.open.get(group.id) === open && this.isRunning) this.deliverEntries(group, open);
    });
  }

  wantResults(
    group: SimulatedGroup,
    index: number,
    entry: Uint8Array,
    answer: (results: Uint8Array | null) => void,
  ): void {
    const open = this.open.get(group.id);
    if (open === undefined || !this.isRunning) {
      answer(null);
      return;
    }
    const ticket = this.world.ticket();
    open.wanted.set(ticket, answer);
    const frame = events.resultsWanted(group.id, ticket, entry);
    this.pushAfter(open, index, frame);
  }

  /** Creates a replica at a leader's request. */
  becomeMember(group: SimulatedGroup): void {
    if (!this.isRunning || this.disk.stored.has(group.id) || this.disk.gone.has(group.id)) return;
    this.disk.stored.set(group.id, { descriptor: group.descriptor, snapshot: null });
    this.elsewhere.delete(group.id);
    this.opened(group.id, false);
    this.pump(group);
    this.push(eventFrames.memberWanted(group.id, group.descriptor));
  }

  /** Drops the replica of a group that removed this node. */
  dismiss(group: number): void {
    if (!this.isRunning || !this.disk.stored.has(group)) return;
    this.drop(group);
    this.push(eventFrames.memberRemoved(group));
  }

  requestSnapshot(group: SimulatedGroup): void {
    const open = this.open.get(group.id);
    if (open?.isNative) {
      this.saveShards(group.id, open);
      return;
    }
    if (open === undefined || !this.isBound(group.id) || open.writing !== null) return;
    const number = this.world.ticket();
    open.writing = { number, index: open.deliveredIndex, pieces: [] };
    this.push(eventFrames.beginSnapshot(group.id, number));
  }

  /** A shared group sometimes saves only some shards. Its snapshot advances once it has saved all. */
  private saveShards(id: number, { deliveredIndex: index, isShared }: OpenGroup): void {
    const { time } = this.world;
    const stored = this.disk.stored.get(id)!;
    const isPartial = isShared && time.chance(0.5);
    const saved = this.shardsOf(id).filter(() => !isPartial || time.chance(0.5));
    const shards = new Map(saved.map((shard) => [shard.id, shard.save(index)]));
    this.world.trace("saves", this.node, id, index, ...shards.keys());
    stored.files = isPartial ? new Map([...(stored.files ?? []), ...shards]) : undefined;
    if (!isPartial) this.keepSnapshot(id, { index, pieces: [], shards });
  }

  /** Stores a snapshot and makes it available to other members. */
  protected keepSnapshot(id: number, snapshot: Snapshot): void {
    const stored = this.disk.stored.get(id);
    const group = this.world.groups.get(id);
    if (stored === undefined || group === undefined) return;
    stored.snapshot = snapshot;
    if (snapshot.index > (group.snapshot?.index ?? 0)) group.snapshot = snapshot;
  }

  protected deliverEntries(group: SimulatedGroup, open: OpenGroup): void {
    const { id, log, snapshot } = group;
    const { chaos, time } = this.world;
    // Entries of a term come from its leader.
    if ((log.at(-1)?.term ?? 0) > open.term) this.announceLeader(group);
    // This node may have been removed, leaving the leader as the only member.
    if (!group.isNative && group.leader !== this.node)
      this.world.engine(group.leader)?.publishCommitIndex(group, log.length);
    const behind = snapshot !== null && open.deliveredIndex < snapshot.index - chaos.logKept;
    if (snapshot !== null && behind && group.leader !== this.node && time.chance(0.5)) {
      this.install(id, open, snapshot);
    }
    while (open.deliveredIndex < log.length) {
      const index = ++open.deliveredIndex;
      const entry = log[index - 1]!;
      const [part] = entry.parts;
      if (open.isNative) this.applyParts(group, index, entry);
      else if (part === undefined) this.push(events.passedBy(id, index));
      else this.push(eventFrames.entry(id, index, entry.term, part.body));
      this.pushDue(open);
    }
    if (open.readyAt > 0 && open.deliveredIndex >= open.readyAt && group.leader === this.node) {
      open.readyAt = 0;
      for (const shard of this.shardsOf(id)) shard.time.advanceTo(shard.state.time);
      this.push(eventFrames.leaderReady(id, group.term));
    }
  }

  private applyParts(group: SimulatedGroup, index: number, entry: Entry): void {
    const { term, leader, parts, change } = entry;
    const isLed = group.leader === this.node && term === group.term;
    if (change?.descriptor) this.openShard(change.shard, group.id, change.descriptor);
    else if (change) this.dropShard(this.shards.get(change.shard)!);
    for (const [at, part] of parts.entries()) {
      const shard = this.shards.get(part.shard)!;
      // Only a part with replies becomes known elsewhere before its event arrives.
      if (at > 0 && shard.proposals.get(index)?.replies.length) this.leaveGap();
      if (index > shard.loadedAt) this.apply(shard, index, part.body);
    }
    if (group.isShared ? leader === this.node : isLed && parts.length === 0)
      this.push(events.passedBy(group.id, index));
  }

  /** After a restart, a shard that an entry adds may have a file already. */
  private openShard(id: number, group: number, descriptor: Uint8Array): OpenShard {
    const shard = new OpenShard(id, group, descriptor, new GroupTime(this.world.time, this.owner));
    this.shards.set(id, shard);
    if (id === group) return shard;
    const file = this.disk.stored.get(group)?.files?.get(id);
    if (file !== undefined) shard.load(file);
    this.elsewhere.delete(id);
    this.forgetEvents(id);
    this.push(eventFrames.shardAdded(group, id, descriptor));
    return shard;
  }

  private closeShard(shard: OpenShard): void {
    this.shards.delete(shard.id);
    this.abandonProposals(shard, Number.POSITIVE_INFINITY);
    this.endRuns(shard.id);
    if (shard.id !== shard.group) this.forwarders.get(shard.id)?.end();
  }

  private dropShard(shard: OpenShard): void {
    this.closeShard(shard);
    this.push(eventFrames.shardRemoved(shard.group, shard.id));
  }

  protected install(group: number, open: OpenGroup, snapshot: Snapshot): void {
    const { index, pieces, shards } = snapshot;
    open.writing = null;
    if (shards === undefined) {
      this.push(eventFrames.installSnapshot(group));
      for (const piece of pieces) this.push(eventFrames.snapshotChunk(group, piece));
      this.push(eventFrames.snapshotInstalled(group));
    } else {
      for (const shard of this.shardsOf(group)) if (!shards.has(shard.id)) this.dropShard(shard);
      for (const [id, file] of shards) {
        const shard = this.shards.get(id) ?? this.openShard(id, group, file.descriptor);
        shard.load(file);
        this.abandonProposals(shard, index);
      }
    }
    open.deliveredIndex = index;
    this.pushDue(open);
    const stored = this.disk.stored.get(group);
    if (stored !== undefined) stored.snapshot = snapshot;
  }

  /** Reports an unknown outcome for this node's proposals up to `index`. */
  private abandonProposals({ id, proposals }: OpenShard, index: number): void {
    for (const [at, { number }] of proposals) {
      if (at > index) continue;
      proposals.delete(at);
      this.push(eventFrames.notTaken(id, number, true));
    }
  }

  protected pushAfter(open: OpenGroup, index: number, frame: Buffer): void {
    open.deferred.push({ index, frame });
    this.pushDue(open);
  }

  protected pushDue(open: OpenGroup): void {
    for (const { frame } of open.deferred.filter(({ index }) => index <= open.deliveredIndex)) {
      this.push(frame);
    }
    open.deferred = open.deferred.filter(({ index }) => index > open.deliveredIndex);
  }

  protected opened(group: number, bound: boolean): OpenGroup {
    const known = this.open.get(group);
    if (known !== undefined) this.closeHere(group);
    const { descriptor } = this.disk.stored.get(group)!;
    const open: OpenGroup = {
      isNative: shardPrefixLength(descriptor) > 0,
      isShared: descriptor[0] === SHARED_PREFIX[0],
      ...{ slot: known?.slot ?? this.nextSlot++, bound, deliveredIndex: 0, pumping: false },
      ...{ leader: known?.leader ?? 0, term: 0, ready: 0, readyAt: 0, deferred: [], writing: null },
      wanted: new Map(),
      openedAt: this.world.groups.get(group)?.log.length ?? 0,
    };
    this.open.set(group, open);
    if (open.isShared) this.forgetEvents(group);
    else if (open.isNative) this.openShard(group, group, descriptor);
    this.firstReplicaAt = Math.min(this.firstReplicaAt, this.world.time.now);
    // Delivered with the next event.
    if (bound) this.queue.push(events.bound(group));
    return open;
  }

  protected closeHere(group: number): void {
    this.open.delete(group);
    for (const shard of this.shardsOf(group)) this.closeShard(shard);
  }

  protected drop(group: number): void {
    const open = this.open.get(group);
    this.endLease(group);
    this.closeHere(group);
    this.disk.stored.delete(group);
    for (const answer of open?.wanted.values() ?? []) answer(null);
    this.forwarders.get(group)?.end();
    this.world.left(group, this.node);
  }

  protected renewLeases(): void {
    this.world.time.schedule(this.owner, LEASE_RENEWAL_MS, () => {
      if (!this.isRunning) return;
      for (const id of this.open.keys()) this.renew(id);
      this.renewLeases();
    });
  }

  protected renew(id: number): void {
    const group = this.world.groups.get(id);
    const open = this.open.get(id);
    if (group === undefined || open === undefined || !this.leads(group)) return;
    const until = Math.floor((group.lease() - this.openedAt) / LEASE_TICK_MS);
    if (until <= 0) return;
    Atomics.store(this.slots, open.slot, group.members.length === 1 ? LEASE_FOREVER : until);
  }

  peerChanged(node: number, state: keyof typeof PEER_STATE, incarnation: number): void {
    this.push(eventFrames.peerChanged(node, PEER_STATE[state], incarnation));
  }
}

/** Identifies a command's key regardless of its route. */
function keyOf({ group, key }: SubmittedRecord): string {
  return key.length > 0 ? Buffer.from(key).toString("latin1") : `group ${group}`;
}
