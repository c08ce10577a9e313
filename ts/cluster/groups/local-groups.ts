/** The lifecycle of this node's replicas. */
import { isInMemory } from "../../base/durability.ts";
import { RaftKVError } from "../../base/errors.ts";
import { Batcher } from "../../base/flow/batcher.ts";
import { GROUP_WAIT_MS_MAX } from "../../base/limits.ts";
import { LogDeduplicator } from "../../config/logging/rate-limit.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { Host } from "../../replica/host/host.ts";
import type { Replica } from "../../replica/host/replica.ts";
import type { StateMachine } from "../../replica/machine/machine.ts";
import type { Sessions } from "../../replica/machine/sessions.ts";
import { SharedGroupMachine } from "../../replica/machine/shared-group-machine.ts";
import { type FleetGroup, isSharedGroup } from "../placement/group.ts";
import type { GroupChange } from "../placement/group-index.ts";
import {
  FLEET_GROUP,
  type FleetState,
  groupById,
  isGroupDeleted,
  isRemoved,
} from "../placement/state.ts";
import { decodeGroupDescriptor, encodeGroupDescriptor, type HostedGroup } from "./descriptor.ts";
import { FallbackCreator } from "./fallback-creator.ts";
import { addressesOf, RemoteGroups } from "./remote-groups.ts";
import { ShardLists } from "./shard-list.ts";
import { Waiters } from "./waiters.ts";

/** Group removals after which a node cleans up their leftover state. */
export const GROUPS_LEFT_OVER_MAX = 256;

/** Builds the state machine of a group whose module is bound. */
export type BuildMachine = (group: HostedGroup, sessions: Sessions) => StateMachine;

/** Dependencies of `LocalGroups`. */
export interface GroupsContext {
  /** The local view of the fleet's state. */
  fleet(): FleetState;
  /** Whether the node listens for peers. If so, it also opens groups whose module is not bound. */
  readonly hasPeers: boolean;
  /** False as soon as the connection to a node is lost. */
  readonly isReachable: (node: number) => boolean;
  /** Reports to the fleet that the local replica has been deleted. */
  confirmRemoved(group: FleetGroup): Promise<void>;
  /** Called after a replica is attached and before it opens. */
  attached(replica: Replica): void;
  /** Called when a replica is gone, so its pending results will never arrive. */
  detached(group: number): void;
  /** Resolves once nothing stands in for the module of a shard in a shared group. */
  withdrawStandIn(shard: number): Promise<void> | undefined;
  /** Reports a failure that will be retried. */
  warn(message: string, cause: unknown): void;
}

const buildSharedGroup: BuildMachine = () => new SharedGroupMachine();

/** The delay before retrying a group that failed to open. */
const RETRY_MS = 500;
/** The minimum interval between identical warnings. */
const WARN_AGAIN_MS = 60_000;

/**
 * Reconciles the local replicas with the fleet's state: creates and opens this node's groups,
 * routes to remote ones, and deletes removed ones.
 *
 * Reconciliation is idempotent, so the next run completes one that a crash interrupted. Each
 * group's own log decides its membership: the leader adds and removes replicas, which the engine
 * reports through `memberWanted` and `memberRemoved`. Only a new group's first member, or a
 * fallback creator, initializes the group. In the same way, a shared group's log adds and removes its
 * shards, which the engine reports through `shardAdded` and `shardRemoved`.
 */
export class LocalGroups {
  /** The last error of each replica that failed to open. */
  readonly failures: Map<number, unknown> = new Map();
  private readonly engine: NativeEngine;
  private readonly host: Host;
  private readonly node: number;
  private readonly context: GroupsContext;
  private readonly builders = new Map<string, BuildMachine>();
  /** Groups with a replica in the engine, open or not, and the shards of the open shared ones. */
  private readonly stored = new Map<number, HostedGroup>();
  /** Stored groups that have not appeared in the local fleet state yet. */
  private readonly notInFleetYet = new Set<number>();
  /** Groups that are open without their module. */
  private readonly unboundIds = new Set<number>();
  private readonly opening = new Map<number, Promise<Replica>>();
  private readonly opened = new Set<number>();
  /** New groups that this node has initialized, or tried to. */
  private readonly initialized = new Set<number>();
  private readonly fallbackCreator: FallbackCreator;
  private readonly removing = new Set<number>();
  private readonly remote: RemoteGroups;
  private readonly shardLists: ShardLists;
  private readonly tombstones: TombstoneCompactor;
  private readonly awaitingOpen = new Waiters<Replica>();
  private readonly awaitingLeader = new Waiters<void>();
  private readonly warnings = new LogDeduplicator(WARN_AGAIN_MS);
  private retry: NodeJS.Timeout | undefined;
  /** Reconciles once for all modules bound in one event-loop turn. */
  private readonly bindings = new Batcher(() => this.reconcile());
  private closed = false;

  constructor(engine: NativeEngine, host: Host, node: number, context: GroupsContext) {
    this.engine = engine;
    this.host = host;
    this.node = node;
    this.context = context;
    this.remote = new RemoteGroups(engine, node);
    this.shardLists = new ShardLists({
      engine,
      fleet: context.fleet,
      leads: (group) => !this.closed && host.leadOf(group).leading,
      failed: (action, error) => this.failed(action, error),
    });
    this.tombstones = new TombstoneCompactor(engine);
    this.fallbackCreator = new FallbackCreator(node, context.isReachable, (id) =>
      this.reconcileById(id),
    );
    for (const { group, descriptor } of engine.storedGroups())
      this.storeDescriptor(group, descriptor);
  }

  /** Binds a module, so that its groups can be opened. */
  bind(module: string, build: BuildMachine): void {
    this.builders.set(module, build);
    this.bindingsChanged();
  }

  /** Reconciles at the end of the event-loop turn. */
  bindingsChanged(): void {
    this.bindings.addForTurn();
  }

  /** Whether a module is bound. */
  isBound(module: string): boolean {
    return this.builders.has(module);
  }

  /** A shared group counts as bound once any of its shards is, so that it prefers a leader that serves. */
  private builderOf(group: HostedGroup): BuildMachine | undefined {
    if (!isSharedGroup(group)) return this.builders.get(group.module);
    const shards = groupById(this.context.fleet(), group.id)?.shards ?? [];
    return shards.some(({ module }) => this.isBound(module)) ? buildSharedGroup : undefined;
  }

  /** Whether the module is bound and this node stores or creates a replica. */
  private isHere(group: FleetGroup): boolean {
    return (
      this.builderOf(group) !== undefined && (this.stored.has(group.id) || this.isCreator(group))
    );
  }

  /** Whether the local replica is open. */
  isOpen(group: number): boolean {
    return this.opened.has(group);
  }

  /** Returns the group if its local replica is open without its module. */
  unbound(group: number): HostedGroup | undefined {
    const isUnbound = this.unboundIds.has(group) && this.host.replica(group) === undefined;
    return isUnbound && !this.removing.has(group) ? this.stored.get(group) : undefined;
  }

  /** The shards and consensus groups with a local replica, open or not. */
  storedGroups(): Iterable<number> {
    return this.stored
      .values()
      .filter((it) => !isSharedGroup(it))
      .map(({ id }) => id);
  }

  /** The Raft groups with a local replica: shared groups take the place of their shards. */
  storedRaftGroups(): Iterable<number> {
    return this.stored.keys().filter((id) => this.shardLists.groupOf(id) === undefined);
  }

  /** The shards that a local replica applies its log to. Unless it is shared, that is the group itself. */
  shardsIn(group: number): number[] {
    const stored = this.stored.get(group);
    return stored !== undefined && isSharedGroup(stored)
      ? this.shardLists.shardsIn(group)
      : [group];
  }

  /** The shared group whose local replica has a shard, or else the shard's own id. */
  raftGroupOf(shard: number): number {
    return this.shardLists.groupOf(shard) ?? shard;
  }

  /** The open replica of the shared group that a local shard is in. */
  sharedGroupOf(shard: number): Replica | undefined {
    const group = this.shardLists.groupOf(shard);
    return group !== undefined && this.opened.has(group) ? this.host.replica(group) : undefined;
  }

  /** The groups whose local replica is being opened or created. */
  openingGroups(): Iterable<number> {
    return this.opening.keys();
  }

  /**
   * Opens stored replicas without their modules, because peers may need their votes before this
   * node has rejoined. `reconcile` later applies the changes that the node missed.
   */
  openStored(): void {
    for (const id of this.stored.keys()) {
      const isTaken = this.opened.has(id) || this.opening.has(id) || this.removing.has(id);
      // `reconcile` retries and reports failures.
      if (!isTaken && this.shouldOpenUnbound(id)) this.openUnbound(id).catch(() => undefined);
    }
  }

  /** Reconciles all groups. */
  reconcile(): void {
    if (this.closed) return;
    const fleet = this.context.fleet();
    for (const group of fleet.groups.all()) this.reconcileOne(group);
    for (const id of [...this.remote.groups(), ...this.stored.keys()]) {
      if (isGroupDeleted(fleet, id)) this.forget(id);
    }
    this.checkUnknownGroups(fleet);
  }

  /** Reconciles only the groups that have changed. */
  follow(changed: readonly GroupChange[]): void {
    if (this.closed) return;
    const fleet = this.context.fleet();
    for (const { before, after } of changed) {
      if (after !== undefined) this.reconcileOne(after);
      else if (before !== undefined && isGroupDeleted(fleet, before.id)) this.forget(before.id);
    }
    this.checkUnknownGroups(fleet);
  }

  /**
   * Waits until the local replica is open.
   *
   * @throws `NO_LEADER` if the group's leader does not add this node in time.
   */
  async open(group: FleetGroup): Promise<Replica> {
    const replica = await this.openIfLocal(group);
    return (
      replica ?? this.awaitingOpen.wait(group.id, GROUP_WAIT_MS_MAX, () => noLeaderError(group))
    );
  }

  /** Like `open`, but returns `undefined` instead of waiting to be added. */
  async openIfLocal(group: FleetGroup): Promise<Replica | undefined> {
    const { id } = group;
    const replica = this.host.replica(id);
    if (replica !== undefined && this.opened.has(id)) return replica;
    const running = this.opening.get(id);
    const mayOpen = (this.stored.has(id) || this.isCreator(group)) && !this.isBlocked(id);
    if (running === undefined && !mayOpen) return undefined;
    return (running ?? this.start(group)).catch((error: unknown): undefined => {
      if (this.closed || isRemoved(this.context.fleet(), id)) throw error;
      this.reconcileSoon();
      if (!isReplicaRemoved(error)) throw error;
    });
  }

  /**
   * Waits until the local replica or the fleet shows that a group has a leader. For an in-memory
   * group the fleet must have recorded its creation. Otherwise it would be silently recreated empty
   * after its nodes exit.
   */
  async ready(group: FleetGroup): Promise<void> {
    const { id, name } = group;
    if (group.sharedGroup !== undefined) return this.shardReady(group, group.sharedGroup);
    const isCreated = () => groupById(this.context.fleet(), id)?.created;
    const isUnknown = () => isInMemory(group) && isCreated() === false;
    // A replica without its module does not report leaders.
    const replica = this.isHere(group) ? await this.openIfLocal(group) : undefined;
    for (let isLed = replica?.isServed ?? isCreated(); !isLed || isUnknown(); isLed = true) {
      if (isRemoved(this.context.fleet(), id)) throw groupRemovedError(name);
      await this.awaitingLeader.wait(id, GROUP_WAIT_MS_MAX, () => noLeaderError(group));
    }
  }

  /** On a member of the shared group, also waits until its log has added the shard. */
  private async shardReady(shard: FleetGroup, sharedGroup: number): Promise<void> {
    const group = groupById(this.context.fleet(), sharedGroup);
    if (group !== undefined) await this.ready(group);
    if (isRemoved(this.context.fleet(), shard.id)) throw groupRemovedError(shard.name);
    if (!this.stored.has(sharedGroup) || this.stored.has(shard.id)) return;
    await this.awaitingLeader.wait(shard.id, GROUP_WAIT_MS_MAX, () => noLeaderError(shard));
  }

  /** Wakes callers that are waiting for the group's leader. */
  leaderChanged(replica: Replica): void {
    if (replica.isServed) this.awaitingLeader.resolve(replica.group);
    if (replica.leading) this.elected(replica.group);
  }

  /** Takes up the changes of a shared group's shards that an earlier leader has left. */
  elected(id: number): void {
    const group = groupById(this.context.fleet(), id);
    if (group !== undefined) this.shardLists.update(group);
  }

  /** Handles a shard in the local replica of a shared group: a new one, or all when the group opens. */
  shardAdded(group: number, shard: number, descriptor: Uint8Array): void {
    this.shardLists.added(group, shard);
    this.awaitingLeader.resolve(shard);
    this.memberWanted(shard, descriptor);
    if (isGroupDeleted(this.context.fleet(), shard)) this.elected(group);
  }

  /** Handles a shard that the engine no longer has, because it was removed or its group has closed. */
  shardRemoved(shard: number): void {
    this.host.detach(shard);
    this.shardLists.removed(shard);
    this.forgetReplica(shard);
  }

  /** Takes over the creation of groups that were waiting for a peer that is now unreachable. */
  peerLost(): void {
    this.fallbackCreator.peerLost();
  }

  /** Handles a leader adding this node. The engine has opened a replica without its module. */
  memberWanted(group: number, descriptor: Uint8Array): void {
    this.storeDescriptor(group, descriptor);
    this.unboundIds.add(group);
    this.remote.becameLocal(group);
    if (isGroupDeleted(this.context.fleet(), group)) void this.discard(group);
    else this.openSoon(this.stored.get(group) as HostedGroup);
  }

  /** Handles this node's removal from a group. The engine has deleted the replica. */
  memberRemoved(group: number): void {
    this.countTombstone();
    this.forgetReplica(group);
  }

  private forgetShards(group: number): void {
    for (const shard of this.shardLists.shardsIn(group)) this.shardRemoved(shard);
  }

  private forgetReplica(group: number): void {
    this.forgetShards(group);
    this.stored.delete(group);
    this.unboundIds.delete(group);
    this.opened.delete(group);
    this.failures.delete(group);
    // A pending open may bind a re-added member, which needs a new replica from its first event.
    this.opening.delete(group);
    this.reconcileById(group);
    this.context.detached(group);
  }

  /** Closes the local replica, runs `change` on its stored data, and reopens it even on failure. */
  async reopen(id: number, change: () => Promise<void>): Promise<void> {
    const group = this.stored.get(id);
    if (group === undefined || this.removing.has(id)) {
      throw new RaftKVError("NOT_FOUND", `this node has no replica of group ${id}`);
    }
    this.removing.add(id);
    try {
      await this.opening.get(id)?.catch(() => undefined);
      this.host.detach(id);
      this.opened.delete(id);
      this.unboundIds.delete(id);
      await change();
      // Drain the closed replica's events so that they do not reach its successor.
      await this.host.handled();
    } finally {
      this.forgetShards(id);
      this.removing.delete(id);
      if (!this.closed) this.reconcileAfterReopen(group);
    }
  }

  /** Stops reconciling and rejects pending waits with `error`. */
  close(error: RaftKVError): void {
    this.closed = true;
    clearTimeout(this.retry);
    this.awaitingOpen.rejectAll(error);
    this.awaitingLeader.rejectAll(error);
  }

  private reconcileById(id: number): void {
    const known = groupById(this.context.fleet(), id);
    if (known !== undefined && !this.closed) this.reconcileOne(known);
  }

  /** Applies fleet changes that were skipped while the replica was closed. */
  private reconcileAfterReopen(group: HostedGroup): void {
    const fleet = this.context.fleet();
    const known = groupById(fleet, group.id);
    if (known !== undefined) this.reconcileOne(known);
    else if (isGroupDeleted(fleet, group.id)) this.forget(group.id);
    else this.openSoon(group);
  }

  private reconcileOne(group: FleetGroup): void {
    if (group.id === FLEET_GROUP) return;
    if (group.sharedGroup !== undefined) {
      if (this.stored.has(group.id)) this.openSoon(group);
      else this.routeToMembers(group);
      return;
    }
    if (group.created) this.awaitingLeader.resolve(group.id);
    this.shardLists.update(group);
    const isBound = this.builderOf(group) !== undefined;
    this.fallbackCreator.follow(group, isBound, this.stored.has(group.id));
    if (group.state === "removing") this.takeDown(group);
    else if (!isBound && this.fallbackCreator.has(group.id)) this.initializeUnbound(group);
    else if (this.waitsForLostCreator(group)) this.takeOverCreation(group);
    else if (this.stored.has(group.id) || this.isCreator(group)) this.openSoon(group);
    else if (!isSharedGroup(group)) this.routeToMembers(group);
  }

  /** Cleans up after a group that the fleet has deleted. */
  private forget(id: number): void {
    this.failures.delete(id);
    this.fallbackCreator.forget(id);
    this.remote.forget(id);
    if (this.stored.has(id)) void this.discard(id);
    this.endWaiting(id, String(id));
  }

  private endWaiting(id: number, name: string): void {
    const gone = groupRemovedError(name);
    for (const waiters of [this.awaitingOpen, this.awaitingLeader]) waiters.reject(id, gone);
  }

  /**
   * A replica may exist for a group that the fleet adds and deletes between two observed states.
   */
  private checkUnknownGroups(fleet: FleetState): void {
    for (const id of this.notInFleetYet) {
      if (isGroupDeleted(fleet, id)) this.forget(id);
      else if (groupById(fleet, id) === undefined) continue;
      this.notInFleetYet.delete(id);
    }
  }

  private storeDescriptor(group: number, descriptor: Uint8Array): void {
    if (group !== FLEET_GROUP) this.store(decodeGroupDescriptor(group, descriptor));
  }

  private store(group: HostedGroup): void {
    this.stored.set(group.id, group);
    this.notInFleetYet.add(group.id);
  }

  /** Whether this node should initialize a new group. */
  private isCreator({ id, created, members, sharedGroup }: FleetGroup): boolean {
    if (sharedGroup !== undefined) return false;
    return !created && (members[0] === this.node || this.fallbackCreator.has(id));
  }

  /**
   * Whether an open replica is still waiting for its original creator, and this node should now
   * initialize the group instead.
   */
  private waitsForLostCreator(group: FleetGroup): boolean {
    const { id } = group;
    if (!this.isCreator(group) || !this.opened.has(id) || this.initialized.has(id)) return false;
    return this.host.replica(id)?.isServed === false && !this.removing.has(id);
  }

  private takeOverCreation({ id, name }: FleetGroup): void {
    this.reopen(id, () => this.engine.closeGroup(id)).catch((error: unknown) =>
      this.failed(`initialize ${name}`, error),
    );
  }

  private initializeUnbound(group: FleetGroup): void {
    if (!this.context.hasPeers || this.removing.has(group.id)) return;
    const begun = this.openUnbound(group.id, this.initialize(group, false));
    begun.catch((error: unknown) => this.failed(`initialize ${group.name}`, error));
  }

  /** Whether a replica is being closed, or is that of a shard whose shared group is not open. */
  private isBlocked(id: number): boolean {
    const group = this.shardLists.groupOf(id);
    return this.removing.has(id) || (group !== undefined && !this.opened.has(group));
  }

  private openSoon(group: HostedGroup): void {
    const { id, name } = group;
    if (this.opened.has(id) || this.opening.has(id) || this.isBlocked(id)) return;
    if (this.builderOf(group) !== undefined) {
      this.start(group).catch((error: unknown) => this.openFailed(group, error));
    } else if (this.shouldOpenUnbound(id)) {
      this.openUnbound(id).catch((error: unknown) =>
        this.failed(`open ${name} without its module`, error),
      );
    }
  }

  /** Routes this node's requests to other members until the retry. */
  private openFailed({ id, name }: HostedGroup, error: unknown): void {
    const known = groupById(this.context.fleet(), id);
    const isShut = this.stored.has(id) && this.host.replica(id) === undefined;
    if (known?.state === "active" && isShut && !this.closed && !isSharedGroup(known))
      this.routeToMembers(known);
    if (!isReplicaRemoved(error)) this.failures.set(id, error);
    this.failed(`open ${name}`, error);
  }

  private async openUnbound(id: number, opening?: Promise<number>): Promise<void> {
    this.unboundIds.add(id);
    try {
      await (opening ?? this.engine.openUnbound(id));
    } catch (error) {
      this.unboundIds.delete(id);
      throw error;
    }
  }

  /**
   * Whether to open a stored group without its module. A group that this node crashed while
   * creating is excluded, because only repeating the creation gives it members and a leader.
   */
  private shouldOpenUnbound(id: number): boolean {
    if (!this.context.hasPeers || !this.stored.has(id) || this.unboundIds.has(id)) return false;
    const known = groupById(this.context.fleet(), id);
    return known === undefined || !this.isCreator(known);
  }

  private start(group: HostedGroup): Promise<Replica> {
    const opening = this.openReplica(group).finally(() => {
      if (this.opening.get(group.id) === opening) this.opening.delete(group.id);
    });
    this.opening.set(group.id, opening);
    return opening;
  }

  private async openReplica(group: HostedGroup): Promise<Replica> {
    const { id, name, module, settings } = group;
    const build = this.builderOf(group);
    if (build === undefined) throw new Error(`the code of ${module} is not bound`);
    const withdrawn = this.context.withdrawStandIn(id);
    if (withdrawn !== undefined) await withdrawn;
    const sharedGroup = this.sharedGroupOf(id);
    if (withdrawn !== undefined && sharedGroup === undefined) throw replicaRemovedError(name);
    const replica = this.host.attach(id, name, (sessions) => build(group, sessions), sharedGroup);
    this.context.attached(replica);
    if (this.stored.has(id)) this.remote.becameLocal(id);
    try {
      const known = groupById(this.context.fleet(), id);
      const creates = known !== undefined && this.isCreator(known);
      // Repeat a creation that a crash interrupted.
      if (creates) this.initialized.add(id);
      replica.leaseSlot = creates
        ? await this.initialize(known, true)
        : await this.bindReplica(replica);
      const isReplaced = (this.host.replica(id) ?? replica) !== replica;
      if (isReplaced || !this.opening.has(id)) throw replicaRemovedError(name);
      replica.allowReadLeases();
      if (creates) this.store({ id, name, module, settings });
      this.opened.add(id);
      this.failures.delete(id);
      this.unboundIds.delete(id);
      this.awaitingOpen.resolve(id, replica);
      for (const shard of this.shardLists.shardsIn(id))
        this.openSoon(this.stored.get(shard) as HostedGroup);
      return replica;
    } catch (error) {
      if (this.host.replica(id) === replica) this.host.detach(id);
      throw error;
    }
  }

  /** Resolves to the lease slot. */
  private async bindReplica(replica: Replica): Promise<number> {
    const { group, sharedGroup } = replica;
    if (sharedGroup === undefined) return this.engine.bindGroup(group);
    try {
      this.engine.bindShard(group);
    } catch (error) {
      // The group has reopened since it reported the shard, and reports it again if it still has it.
      if (isReplicaRemoved(error)) this.shardRemoved(group);
      throw error;
    }
    replica.leaseSlot = sharedGroup.leaseSlot;
    return sharedGroup.leaseSlot;
  }

  private initialize(group: FleetGroup, isBound: boolean): Promise<number> {
    const addresses = addressesOf(this.context.fleet(), group.members);
    return this.engine.createGroupWith(group.id, encodeGroupDescriptor(group), addresses, isBound);
  }

  /** Routes commands for a group without a local replica to its members. */
  private routeToMembers(group: FleetGroup): void {
    this.remote.update(this.context.fleet(), group, (error) => {
      if (this.closed || this.stored.has(group.id)) return;
      // A leader has just added this node, and the event is still in flight.
      const isHere = error instanceof RaftKVError && error.code === "ALREADY_ADDED";
      if (isHere) this.reconcileSoon();
      else this.failed(`update the route to ${group.name}`, error);
    });
  }

  private takeDown(group: FleetGroup): void {
    this.remote.forget(group.id);
    this.endWaiting(group.id, group.name);
    if (group.members.includes(this.node)) void this.remove(group);
  }

  private async remove(group: FleetGroup): Promise<void> {
    if (!(await this.discard(group.id))) return;
    await this.context
      .confirmRemoved(group)
      .catch((error: unknown) => this.failed(`confirm the removal of ${group.name}`, error));
  }

  /** Deletes the local replica, if any. Returns false if it is busy or the deletion failed. */
  private async discard(id: number): Promise<boolean> {
    if (this.removing.has(id)) return false;
    this.removing.add(id);
    try {
      await this.opening.get(id)?.catch(() => undefined);
      this.host.detach(id);
      this.opened.delete(id);
      // A shard stays stored until its shared group's leader removes it from the log.
      if (this.shardLists.groupOf(id) !== undefined) return true;
      await this.engine.removeGroup(id);
      this.forgetShards(id);
      this.stored.delete(id);
      this.unboundIds.delete(id);
      this.initialized.delete(id);
      this.countTombstone();
      this.context.detached(id);
      return true;
    } catch (error) {
      this.failed(`remove group ${id}`, error);
      return false;
    } finally {
      this.removing.delete(id);
    }
  }

  private countTombstone(): void {
    this.tombstones.add(this.context.fleet()).catch((error: unknown) => {
      if (!this.closed)
        this.context.warn("could not compact the tombstones of removed groups", error);
    });
  }

  private failed(action: string, error: unknown): void {
    if (this.closed) return;
    const message = `could not ${action}; trying again`;
    if (!isReplicaRemoved(error) && this.warnings.isDue(message)) this.context.warn(message, error);
    this.reconcileSoon();
  }

  private reconcileSoon(): void {
    this.retry ??= setTimeout(() => {
      this.retry = undefined;
      this.reconcile();
    }, RETRY_MS).unref();
  }
}

/**
 * Periodically replaces the engine's tombstones of removed groups with the list of existing groups.
 */
class TombstoneCompactor {
  private readonly engine: NativeEngine;
  /**
   * Starts just below the limit, so the first removal also compacts the previous run's tombstones.
   */
  private count = GROUPS_LEFT_OVER_MAX - 1;

  constructor(engine: NativeEngine) {
    this.engine = engine;
  }

  /** Counts a new tombstone, and compacts at the limit. */
  async add({ nextGroup, groups }: FleetState): Promise<void> {
    if (++this.count < GROUPS_LEFT_OVER_MAX) return;
    this.count = 0;
    const existing = [FLEET_GROUP, ...Array.from(groups.all(), ({ id }) => id)];
    await this.engine.forgetRemoved(nextGroup, existing);
  }
}

/** Whether opening failed because the group has removed this replica. */
function isReplicaRemoved(error: unknown): boolean {
  return error instanceof RaftKVError && error.code === "NOT_FOUND";
}

function replicaRemovedError(group: string): RaftKVError {
  return new RaftKVError("NOT_FOUND", "the replica was removed meanwhile", { group });
}

function groupRemovedError(name: string): RaftKVError {
  return new RaftKVError("NOT_FOUND", `group ${name} was removed before it served`);
}

function noLeaderError({ name }: FleetGroup): RaftKVError {
  return new RaftKVError(
    "NO_LEADER",
    `no leader of ${name} has made this node a member; is a majority of its nodes up?`,
    { group: name, outcome: "not applied" },
  );
}
