/**
 * Keeps this node's replicas as the fleet's state says: creates and opens the groups that this node
 * is a member of, tells the engine where the others live, and takes removed ones down.
 *
 * It compares what should be with what is, so it may run at any time and any number of times, and
 * a crash in the middle is mended by the next run. Who is a member is decided by a group's own log:
 * a leader makes its members ("member wanted") and dismisses them ("member removed"); only a new
 * group's first member creates it, or one that stands in for that.
 */
import { isInMemory } from "../durability.ts";
import { RaftKVError } from "../errors.ts";
import type { FleetGroup } from "../fleet/group.ts";
import type { GroupChange } from "../fleet/groups.ts";
import { FLEET_GROUP, type FleetState, groupById, isForgotten, isRemoved } from "../fleet/state.ts";
import type { Host } from "../host/host.ts";
import type { Replica } from "../host/replica.ts";
import { GROUP_WAIT_MS_MAX } from "../limits.ts";
import type { StateMachine } from "../machine/machine.ts";
import type { Sessions } from "../machine/sessions.ts";
import type { NativeEngine } from "../native/engine.ts";
import { describedGroup, groupDescriptor, type HostedGroup } from "./descriptor.ts";
import { addressesOf, Elsewhere } from "./elsewhere.ts";
import { LeftOver } from "./left-over.ts";
import { RepeatedLines } from "./line-limit.ts";
import { isLeftOut, leftOut, noLeader, removedEarly } from "./opening-errors.ts";
import { StandIns } from "./stand-ins.ts";
import { Waiters } from "./waiters.ts";

/** Builds the machine of a group whose code is bound. */
export type BuildMachine = (group: HostedGroup, sessions: Sessions) => StateMachine;

/** What the groups ask the rest of the node. */
export interface GroupsContext {
  /** The fleet's state as this node knows it. */
  fleet(): FleetState;
  /** Can other nodes reach this one? Then it keeps groups whose code is not bound. */
  readonly hasPeers: boolean;
  /** Tells the fleet that this node has taken a group down. */
  confirmRemoved(group: FleetGroup): Promise<void>;
  /** A replica was made, and is about to be opened. */
  attached(replica: Replica): void;
  /** The group's replica is gone, and with it the answers that would have come through it. */
  detached(group: number): void;
  /** Something failed that will be tried again. */
  warn(message: string, cause: unknown): void;
}

/** How long to wait before a group that could not be opened is tried again, in milliseconds. */
const RETRY_MS = 500;
/** After how long it is told again that this fails, in milliseconds. */
const WARN_AGAIN_MS = 60_000;

/** This node's groups, see the head of this file. */
export class LocalGroups {
  /** Why replicas could not be opened, until they are open or gone. */
  readonly failures: Map<number, unknown> = new Map();
  private readonly engine: NativeEngine;
  private readonly host: Host;
  private readonly node: number;
  private readonly context: GroupsContext;
  private readonly builders = new Map<string, BuildMachine>();
  /** Groups of which the engine has a replica, open or not. */
  private readonly stored = new Map<number, HostedGroup>();
  /** Those that no state of the fleet had in it which this node followed. */
  private readonly unheard = new Set<number>();
  /** Those that are open without their code. */
  private readonly following = new Set<number>();
  private readonly opening = new Map<number, Promise<Replica>>();
  private readonly opened = new Set<number>();
  /** New groups that this node has given their first members, or tried to. */
  private readonly begun = new Set<number>();
  private readonly standIns: StandIns;
  private readonly removing = new Set<number>();
  private readonly elsewhere: Elsewhere;
  private readonly leftOver: LeftOver;
  private readonly awaitingOpen = new Waiters<Replica>();
  private readonly awaitingLeader = new Waiters<void>();
  private readonly warnings = new RepeatedLines(WARN_AGAIN_MS);
  private retry: NodeJS.Timeout | undefined;
  private boundSoon: NodeJS.Immediate | undefined;
  private closed = false;

  constructor(engine: NativeEngine, host: Host, node: number, context: GroupsContext) {
    this.engine = engine;
    this.host = host;
    this.node = node;
    this.context = context;
    this.elsewhere = new Elsewhere(engine, node);
    this.leftOver = new LeftOver(engine);
    this.standIns = new StandIns(node, (id) => this.look(id));
    for (const { group, descriptor } of engine.storedGroups()) this.keep(group, descriptor);
  }

  /** Binds code: groups of this module are opened from now on. */
  bind(module: string, build: BuildMachine): void {
    this.builders.set(module, build);
    // One look for all that are bound in this turn.
    this.boundSoon ??= setImmediate(() => {
      this.boundSoon = undefined;
      this.reconcile();
    });
  }

  /** Is the code of this module bound? */
  isBound(module: string): boolean {
    return this.builders.has(module);
  }

  /** Does this node have a replica with the group's code, open or not, or make the first one? */
  private isHere(group: FleetGroup): boolean {
    return this.isBound(group.module) && (this.stored.has(group.id) || this.creates(group));
  }

  /** Has this node's replica of a group been opened? */
  isOpen(group: number): boolean {
    return this.opened.has(group);
  }

  /** A group whose replica here is open without its code. */
  unbound(group: number): HostedGroup | undefined {
    const isUnbound = this.following.has(group) && this.host.replica(group) === undefined;
    return isUnbound && !this.removing.has(group) ? this.stored.get(group) : undefined;
  }

  /** The groups of which there is a replica here, open or not. */
  storedGroups(): Iterable<number> {
    return this.stored.keys();
  }

  /** The groups of which a replica is being opened or begun here. */
  openingGroups(): Iterable<number> {
    return this.opening.keys();
  }

  /**
   * Opens what is stored here without its code: the other members may need this one's vote before
   * the node is back in the fleet. What became of the groups meanwhile is for `reconcile` to see.
   */
  openStored(): void {
    for (const id of this.stored.keys()) {
      const isTaken = this.opened.has(id) || this.opening.has(id) || this.removing.has(id);
      // `reconcile` tries again, and tells of it.
      if (!isTaken && this.keepsUnbound(id)) this.openUnbound(id).catch(() => undefined);
    }
  }

  /** Brings this node's replicas to what the fleet says. */
  reconcile(): void {
    if (this.closed) return;
    const fleet = this.context.fleet();
    for (const group of fleet.groups.values()) this.reconcileOne(group);
    for (const id of [...this.elsewhere.groups(), ...this.stored.keys()]) {
      if (isForgotten(fleet, id)) this.forget(id);
    }
    this.checkUnheard(fleet);
  }

  /** Does the same where the fleet's groups have changed since this or `reconcile` was last called. */
  follow(changed: readonly GroupChange[]): void {
    if (this.closed) return;
    const fleet = this.context.fleet();
    for (const { before, after } of changed) {
      if (after !== undefined) this.reconcileOne(after);
      else if (before !== undefined && isForgotten(fleet, before.id)) this.forget(before.id);
    }
    this.checkUnheard(fleet);
  }

  /**
   * Waits until this node's replica of a group is open. @throws `NO_LEADER` when the group's leader
   * made none in time
   */
  async open(group: FleetGroup): Promise<Replica> {
    const replica = await this.openIfHere(group);
    return replica ?? this.awaitingOpen.wait(group.id, GROUP_WAIT_MS_MAX, () => noLeader(group));
  }

  /** The same without the wait for a leader to make one; `undefined`: there is none. */
  async openIfHere(group: FleetGroup): Promise<Replica | undefined> {
    const { id } = group;
    const replica = this.host.replica(id);
    if (replica !== undefined && this.opened.has(id)) return replica;
    const running = this.opening.get(id);
    const mayOpen = (this.stored.has(id) || this.creates(group)) && !this.removing.has(id);
    if (running === undefined && !mayOpen) return undefined;
    return (running ?? this.start(group)).catch((error: unknown): undefined => {
      if (this.closed || isRemoved(this.context.fleet(), id)) throw error;
      this.reconcileSoon();
      if (!isLeftOut(error)) throw error;
    });
  }

  /**
   * Waits until a group can be called: it is led, as this node's replica or the fleet says. Of one in memory the fleet has to
   * know: or it would be made again once its nodes have ended, and nobody would hear that it is empty.
   */
  async ready(group: FleetGroup): Promise<void> {
    const { id, name } = group;
    const isCreated = () => groupById(this.context.fleet(), id)?.created;
    const isUnknown = () => isInMemory(group) && isCreated() === false;
    // Without its code the replica here says nothing.
    const replica = this.isHere(group) ? await this.openIfHere(group) : undefined;
    for (let isLed = replica?.isServed ?? isCreated(); !isLed || isUnknown(); isLed = true) {
      if (isRemoved(this.context.fleet(), id)) throw removedEarly(name);
      await this.awaitingLeader.wait(id, GROUP_WAIT_MS_MAX, () => noLeader(group));
    }
  }

  /** A group has another leader, or none. */
  leaderChanged(replica: Replica): void {
    if (replica.isServed) this.awaitingLeader.resolve(replica.group);
  }

  /** A leader made this node a member: the engine holds a replica, without its code. */
  memberWanted(group: number, descriptor: Uint8Array): void {
    this.keep(group, descriptor);
    this.following.add(group);
    this.elsewhere.cameHere(group);
    if (isForgotten(this.context.fleet(), group)) void this.discard(group);
    else this.openSoon(this.stored.get(group) as HostedGroup);
  }

  /** This node is no member any more: the engine has deleted the replica. */
  memberRemoved(group: number): void {
    this.stored.delete(group);
    this.following.delete(group);
    this.opened.delete(group);
    this.failures.delete(group);
    // That may bind the next member, which then needs a replica from its first event on.
    this.opening.delete(group);
    this.leftSomething();
    this.look(group);
    this.context.detached(group);
  }

  /**
   * Closes this node's replica, has `change` done to what is stored of it, and opens it again, also
   * when that fails.
   */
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
      this.following.delete(id);
      await change();
      // What was given of the replica that was closed must not reach the next one.
      await this.host.handled();
    } finally {
      this.removing.delete(id);
      if (!this.closed) this.lookAgain(group);
    }
  }

  /** Opens and removes nothing any more, and ends what waits with `error`. */
  close(error: RaftKVError): void {
    this.closed = true;
    clearTimeout(this.retry);
    clearImmediate(this.boundSoon);
    this.awaitingOpen.rejectAll(error);
    this.awaitingLeader.rejectAll(error);
  }

  private look(id: number): void {
    const known = groupById(this.context.fleet(), id);
    if (known !== undefined && !this.closed) this.reconcileOne(known);
  }

  /** The fleet may have changed a group while its replica here was closed, and that was passed over. */
  private lookAgain(group: HostedGroup): void {
    const fleet = this.context.fleet();
    const known = groupById(fleet, group.id);
    if (known !== undefined) this.reconcileOne(known);
    else if (isForgotten(fleet, group.id)) this.forget(group.id);
    else this.openSoon(group);
  }

  private reconcileOne(group: FleetGroup): void {
    if (group.id === FLEET_GROUP) return;
    if (group.created) this.awaitingLeader.resolve(group.id);
    const isBound = this.isBound(group.module);
    this.standIns.follow(group, isBound, this.stored.has(group.id));
    if (group.state === "removing") this.takeDown(group);
    else if (!isBound && this.standIns.has(group.id)) this.beginUnbound(group);
    else if (this.waitsForLostCreator(group)) this.beginAgain(group);
    else if (this.stored.has(group.id) || this.creates(group)) this.openSoon(group);
    else this.lookElsewhere(group);
  }

  /** The fleet has forgotten a group. */
  private forget(id: number): void {
    this.failures.delete(id);
    this.standIns.forget(id);
    this.elsewhere.forget(id);
    if (this.stored.has(id)) void this.discard(id);
    this.endWaiting(id, String(id));
  }

  private endWaiting(id: number, name: string): void {
    const gone = removedEarly(name);
    for (const waiters of [this.awaitingOpen, this.awaitingLeader]) waiters.reject(id, gone);
  }

  /** A leader may have made a replica here of a group that the fleet adds, and drops, only later. */
  private checkUnheard(fleet: FleetState): void {
    for (const id of this.unheard) {
      if (isForgotten(fleet, id)) this.forget(id);
      else if (groupById(fleet, id) === undefined) continue;
      this.unheard.delete(id);
    }
  }

  private keep(group: number, descriptor: Uint8Array): void {
    if (group !== FLEET_GROUP) this.store(describedGroup(group, descriptor));
  }

  private store(group: HostedGroup): void {
    this.stored.set(group.id, group);
    this.unheard.add(group.id);
  }

  /** Is it this node that makes a new group? */
  private creates({ id, created, members }: FleetGroup): boolean {
    return !created && (members[0] === this.node || this.standIns.has(id));
  }

  /**
   * Is there an open replica here that waits for the node that was to begin the group, and is it
   * this node's turn now?
   */
  private waitsForLostCreator(group: FleetGroup): boolean {
    const { id } = group;
    if (!this.creates(group) || !this.opened.has(id) || this.begun.has(id)) return false;
    return this.host.replica(id)?.isServed === false && !this.removing.has(id);
  }

  private beginAgain({ id, name }: FleetGroup): void {
    this.reopen(id, () => this.engine.closeGroup(id)).catch((error: unknown) =>
      this.failed(`begin ${name}`, error),
    );
  }

  private beginUnbound(group: FleetGroup): void {
    if (!this.context.hasPeers || this.removing.has(group.id)) return;
    const begun = this.openUnbound(group.id, this.found(group, false));
    begun.catch((error: unknown) => this.failed(`begin ${group.name}`, error));
  }

  private openSoon(group: HostedGroup): void {
    const { id, name, module } = group;
    if (this.opened.has(id) || this.opening.has(id) || this.removing.has(id)) return;
    if (this.builders.has(module)) {
      this.start(group).catch((error: unknown) => this.notOpened(group, error));
    } else if (this.keepsUnbound(id)) {
      this.openUnbound(id).catch((error: unknown) => this.failed(`keep ${name}`, error));
    }
  }

  /** Others serve this node's callers until the next try. */
  private notOpened({ id, name }: HostedGroup, error: unknown): void {
    const known = groupById(this.context.fleet(), id);
    const isShut = this.stored.has(id) && this.host.replica(id) === undefined;
    if (known?.state === "active" && isShut && !this.closed) this.lookElsewhere(known);
    if (!isLeftOut(error)) this.failures.set(id, error);
    this.failed(`open ${name}`, error);
  }

  private async openUnbound(id: number, opening?: Promise<number>): Promise<void> {
    this.following.add(id);
    try {
      await (opening ?? this.engine.openUnbound(id));
    } catch (error) {
      this.following.delete(id);
      throw error;
    }
  }

  /**
   * Is a group that is stored here to be open without its code? Not where this node was killed while
   * it created the group: only the creation, done again, gives it its members and has it led.
   */
  private keepsUnbound(id: number): boolean {
    if (!this.context.hasPeers || !this.stored.has(id) || this.following.has(id)) return false;
    const known = groupById(this.context.fleet(), id);
    return known === undefined || !this.creates(known);
  }

  private start(group: HostedGroup): Promise<Replica> {
    const opening = this.make(group).finally(() => {
      if (this.opening.get(group.id) === opening) this.opening.delete(group.id);
    });
    this.opening.set(group.id, opening);
    return opening;
  }

  private async make(group: HostedGroup): Promise<Replica> {
    const { id, name, module, settings } = group;
    const build = this.builders.get(module);
    if (build === undefined) throw new Error(`the code of ${module} is not bound`);
    const replica = this.host.attach(id, name, (sessions) => build(group, sessions));
    this.context.attached(replica);
    if (this.stored.has(id)) this.elsewhere.cameHere(id);
    try {
      const known = this.context.fleet().groups.get(name);
      const creates = known?.id === id && this.creates(known);
      // What a creator that was killed had begun is done again.
      if (creates) this.begun.add(id);
      replica.leaseSlot = creates ? await this.found(known, true) : await this.engine.bindGroup(id);
      const isReplaced = (this.host.replica(id) ?? replica) !== replica;
      if (isReplaced || !this.opening.has(id)) throw leftOut(name);
      if (creates) this.store({ id, name, module, settings });
      this.opened.add(id);
      this.failures.delete(id);
      this.following.delete(id);
      this.awaitingOpen.resolve(id, replica);
      return replica;
    } catch (error) {
      if (this.host.replica(id) === replica) this.host.detach(id);
      throw error;
    }
  }

  private found(group: FleetGroup, isBound: boolean): Promise<number> {
    const addresses = addressesOf(this.context.fleet(), group.members);
    return this.engine.createGroupWith(group.id, groupDescriptor(group), addresses, isBound);
  }

  /** Commands for a group without a replica here are sent to its members. */
  private lookElsewhere(group: FleetGroup): void {
    this.elsewhere.tell(this.context.fleet(), group, (error) => {
      if (this.closed || this.stored.has(group.id)) return;
      // A leader made this node a member at the same moment, of which it hears soon.
      const isHere = error instanceof RaftKVError && error.code === "ALREADY_ADDED";
      if (isHere) this.reconcileSoon();
      else this.failed(`follow where ${group.name} lives`, error);
    });
  }

  private takeDown(group: FleetGroup): void {
    this.elsewhere.forget(group.id);
    this.endWaiting(group.id, group.name);
    if (group.members.includes(this.node)) void this.remove(group);
  }

  private async remove(group: FleetGroup): Promise<void> {
    if (!(await this.discard(group.id))) return;
    await this.context
      .confirmRemoved(group)
      .catch((error: unknown) => this.failed(`confirm the removal of ${group.name}`, error));
  }

  /** Deletes this node's replica of a group, if it has one; false: not now. */
  private async discard(id: number): Promise<boolean> {
    if (this.removing.has(id)) return false;
    this.removing.add(id);
    try {
      await this.opening.get(id)?.catch(() => undefined);
      this.host.detach(id);
      this.opened.delete(id);
      await this.engine.removeGroup(id);
      this.stored.delete(id);
      this.following.delete(id);
      this.begun.delete(id);
      this.leftSomething();
      this.context.detached(id);
      return true;
    } catch (error) {
      this.failed(`remove group ${id}`, error);
      return false;
    } finally {
      this.removing.delete(id);
    }
  }

  private leftSomething(): void {
    this.leftOver.add(this.context.fleet()).catch((error: unknown) => {
      if (!this.closed) this.context.warn("could not forget removed groups", error);
    });
  }

  private failed(what: string, error: unknown): void {
    if (this.closed) return;
    const message = `could not ${what}; trying again`;
    if (!isLeftOut(error) && this.warnings.isDue(message)) this.context.warn(message, error);
    this.reconcileSoon();
  }

  private reconcileSoon(): void {
    this.retry ??= setTimeout(() => {
      this.retry = undefined;
      this.reconcile();
    }, RETRY_MS).unref();
  }
}
