/** This node's membership in its cluster. */

import { hostname } from "node:os";
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { pause } from "../../base/flow/deadline.ts";
import { ADDRESS_LENGTH_MAX } from "../../base/limits.ts";
import { shareable } from "../../base/redaction.ts";
import { VERSION } from "../../base/version.ts";
import { withOutcome } from "../../calls/call.ts";
import type { Caller, NodeRpc, RpcMessage } from "../../calls/rpc/node-rpc.ts";
import { isDataDirRejected } from "../../replica/addon/errors.ts";
import { encodeGroupDescriptor } from "../groups/descriptor.ts";
import type { LocalGroups } from "../groups/local-groups.ts";
import { Waiters } from "../groups/waiters.ts";
import type { NodeContext } from "../node-context.ts";
import {
  isBoundedString,
  sanitizeJoiningNode,
  validateJoinRequest,
} from "../placement/admission.ts";
import type { JoiningNode } from "../placement/commands.ts";
import { BASE_LEVEL_FLAGS, FEATURE_LEVEL, PREVIOUS_RELEASE } from "../placement/feature-level.ts";
import { FLEET_GROUP, FLEET_NAME, type FleetState } from "../placement/state.ts";
import { AddressBook, type Addresses } from "./address-book.ts";
import { rejoinTimeoutError, retryUntilRejoined } from "./announce-modules.ts";
import { PeerDiscovery, STATUS_CALL } from "./discovery.ts";
import { Displacement, type DisplacementContext } from "./displacement.ts";
import { awaitFounders } from "./founding.ts";
import { Invitations } from "./invitations.ts";
import {
  type Admission,
  hasFixedPort,
  invitationInterval,
  type JoinPorts,
  joinCluster,
  ownHosts,
  requestReadmission,
  type SeedStatus,
  seedRpcTimeout,
} from "./joining.ts";
import { Departure } from "./leaving.ts";
import { LevelRaiser } from "./level-raiser.ts";
import { checkOutdatedMembers } from "./outdated-members.ts";
import { peerPortWarnings, peerTlsConfig, watchCertificate } from "./peer-security.ts";

/** Delay before restarting a group that stopped on an error. */
const GROUP_RESTART_MS = 500;

/** The exclusive upper bound of cluster ids. */
const CLUSTER_ID_END = 2 ** 52;

/** The discovery RPCs. */
const CALL = { status: STATUS_CALL, join: "join", announce: "announce" } as const;

/** Dependencies of `ClusterMember`. */
export interface ClusterContext extends Pick<DisplacementContext, "latestNodes" | "openEngine"> {
  readonly zone: string;
  /** The modules that the application has bound. */
  readonly modules: ReadonlySet<string>;
  /** Attaches the local fleet replica, and calls `open` to open it in the engine. */
  openFleet(open: () => Promise<number>): Promise<void>;
  /** Called once the node is registered and should act on the fleet's state. */
  entered(): void;
  /** Fetches the fleet's state from peers if there is no local replica. */
  askOthers(): void;
  /** False as soon as the connection to a node is lost. */
  isReachable(node: number): boolean;
  /** Unreachable peers, with the start of each outage. */
  unreachableNodes(): Map<number, Date>;
}

/**
 * Listens for peers, joins the cluster, admits other nodes and keeps the fleet replica open. It
 * rejoins automatically after a purge. The protocols are in `joining.ts` and `leaving.ts`.
 */
export class ClusterMember {
  private readonly core: NodeContext;
  private readonly groups: LocalGroups;
  private readonly context: ClusterContext;
  private readonly calls: NodeRpc;
  /** The advertised address, or `null` without `listen`. */
  private address: string | null = null;
  private cluster: number;
  private fleetStored: boolean;
  private joined = false;
  /** `performance.now()` when this node first entered its cluster in this run. */
  joinedAt: number | undefined;
  /** Whether the node has left, or is unable to rejoin. */
  private staysOut = false;
  /** The error with which peers rejected this node while it was joining. */
  private refusal: RaftKVError | undefined;
  private readonly cancelled = new AbortController();
  readonly addresses: AddressBook;
  readonly discovery: PeerDiscovery;
  readonly invitations: Invitations;
  readonly displacement: Displacement;
  private readonly levels: LevelRaiser;
  /** Whether this node has founded its cluster in this run. */
  private hasFounded = false;
  /**
   * Set while a newly admitted node replays the fleet's log, whose old entries name departed nodes.
   */
  private isNewcomer = false;
  /** The lost nodes last passed to the engine. */
  private lost: FleetState["lost"] | undefined;
  private readonly awaitingFleet = new Waiters<void>();
  readonly leaving: Departure;
  private unwatch: (() => void) | undefined;

  constructor(core: NodeContext, groups: LocalGroups, context: ClusterContext) {
    this.core = core;
    this.groups = groups;
    this.context = context;
    this.calls = core.calls;
    this.addresses = new AddressBook(core, () => this.joined);
    this.levels = new LevelRaiser(core);
    this.discovery = new PeerDiscovery(core, {
      addresses: this.addresses,
      address: () => this.address,
      stays: () => this.isInFleet && !this.isLeaving,
      refused: (error) => {
        if (this.joined && !isDataDirRejected(this.refusal)) core.emitWarning(shareable(error));
        this.refusal = error;
      },
    });
    this.displacement = new Displacement(core, {
      address: () => this.address,
      hasAnswered: (seed) => !this.discovery.silentSeeds.includes(seed),
      latestNodes: () => context.latestNodes(),
      openEngine: context.openEngine,
    });
    this.invitations = new Invitations(core, {
      displacement: this.displacement,
      belongs: () => this.fleetStored && !this.isLeaving && !this.isBarred,
      address: () => this.address,
      stays: () => this.isInFleet && !this.isLeaving,
      isReachable: (node) => context.isReachable(node),
      seedNodes: () => this.discovery.seedNodes,
    });
    this.leaving = new Departure(core, {
      isInFleet: () => this.isInFleet,
      waitForRejoin: () => this.waitUntilRejoined(() => this.staysOut).then(() => this.joined),
      rejoin: () => this.staysOut && this.rejoinInBackground(),
      askOthers: () => context.askOthers(),
      unreachableNodes: () => context.unreachableNodes(),
    });
    this.cluster = core.engine.identity().cluster;
    this.fleetStored = core.engine.storedGroups().some(({ group }) => group === FLEET_GROUP);
    const anyone = { fromAnyone: true };
    this.calls.handle(CALL.status, (message, caller) => this.status(message, caller), anyone);
    this.calls.handle(CALL.join, ({ node }, caller) => this.admit(node, caller), anyone);
    this.calls.handle(CALL.announce, ({ address }, { node }) =>
      this.handleAnnouncement(node, address),
    );
  }

  /** Whether this node has registered, so that its fleet state is current. */
  get isJoined(): boolean {
    return this.joined;
  }

  /** Whether cluster state is available, from the local fleet replica or from peers. */
  get isKnown(): boolean {
    const isOpen = this.core.host.replica(FLEET_GROUP) !== undefined;
    return isOpen || (this.cluster !== 0 && this.address !== null);
  }

  /** Whether a fleet replica is stored here, open or not. */
  get hasFleet(): boolean {
    return this.fleetStored;
  }

  /** What a node that has yet to join waits for, and for whom. */
  get awaited(): string {
    const silent = this.discovery.silentSeeds;
    const what = this.fleetStored ? "a majority of its cluster" : "its cluster";
    const who = silent.length === 0 ? "" : `, and has no answer from ${silent.join(", ")}`;
    return `the node is waiting for ${what}${who}`;
  }

  /** Whether this node has joined and the fleet still lists it. */
  get isInFleet(): boolean {
    return this.joined && this.core.fleet.nodes.has(this.core.nodeId);
  }

  /** Whether this node has begun to leave. */
  get isLeaving(): boolean {
    return this.leaving.inProgress;
  }

  /** Whether this node's storage has failed, or its cluster has rejected it for good. */
  private get isBarred(): boolean {
    return this.staysOut || isDataDirRejected(this.refusal);
  }

  /** Starts listening and joins the cluster. Resolves once the node may create groups. */
  async join(): Promise<void> {
    const { engine, settings } = this.core;
    const { listen, advertise } = settings;
    for (const warning of peerPortWarnings(settings)) this.core.log("warn", warning);
    if (listen !== undefined) {
      const warn = (message: string) =>
        this.core.emitWarning(shareable(new RaftKVError("INVALID_OPTION", message)));
      this.unwatch = watchCertificate(settings, warn);
      this.address = await engine.listen({
        listen,
        ...(advertise === undefined ? {} : { advertise }),
        ...(await peerTlsConfig(settings)),
      });
    }
    if (this.fleetStored) this.invitations.update();
    await this.enter();
    await awaitFounders({
      ...this.ports(),
      fleet: () => this.core.fleet,
      seedNodes: () => this.discovery.founders,
      silentSeeds: () => this.discovery.silentSeeds,
    });
  }

  /** Handles this node's addition to the fleet group. */
  addedToFleet(): void {
    this.fleetStored = true;
    this.bindFleet(() => this.awaitingFleet.resolve(FLEET_GROUP)).catch((error: unknown) =>
      this.core.warn("could not open the fleet's group", error),
    );
  }

  /** Opens the stored fleet replica. On failure, rejects and retries in the background. */
  private async bindFleet(opened: () => void): Promise<void> {
    const { core } = this;
    try {
      await this.context.openFleet(() => core.engine.bindGroup(FLEET_GROUP));
    } catch (error) {
      void pause(GROUP_RESTART_MS, this.cancelled.signal).then(() => {
        const isNeeded = core.isOpen && this.fleetStored && !this.staysOut;
        if (!isNeeded || this.cancelled.signal.aborted) return;
        if (core.host.replica(FLEET_GROUP) === undefined) this.bindFleet(opened).catch(() => {});
      });
      throw error;
    }
    opened();
  }

  /** Handles this node's removal from the fleet group, after it left or was purged. */
  removedFromFleet(): void {
    this.fleetStored = false;
    this.joined = false;
    if (this.leaving.inProgress) {
      this.staysOut = true;
      return;
    }
    const message = "the cluster removed this node while it was unreachable; rejoining";
    this.core.emitWarning(
      shareable(new RaftKVError("TIMEOUT", message, { node: this.core.nodeName })),
    );
    this.rejoinInBackground();
  }

  /** Handles the loss of contact with the fleet's quorum, which may have replaced this node. */
  async quorumUnreachable(): Promise<void> {
    if (this.joined && !this.isLeaving) await requestReadmission(this.ports());
  }

  /**
   * The error that stops retries of fleet commands after leaving. They would block `deactivate`.
   */
  fleetUnavailableError(): RaftKVError | undefined {
    if (this.fleetStored || !this.isLeaving || !this.staysOut) return undefined;
    return new RaftKVError("CLOSED", "the node has left its cluster");
  }

  /** Aborts a join that is waiting for peers, so that the node can close. */
  cancelJoining(): void {
    this.cancelled.abort();
  }

  /** Records a cluster mismatch, detected by either end of a connection. */
  refused(error: RaftKVError): void {
    if (!this.joined) this.refusal = error;
  }

  /** Fails pending waits: without storage, no replica can open or learn of its removal. */
  storageFailed(error: RaftKVError): void {
    this.refused(error);
    this.staysOut = true;
    this.groups.close(withOutcome(error, "not applied"));
    this.leaving.close(error);
  }

  /**
   * Closes the fleet replica, runs `change` on its stored data, and reopens it. The node does not
   * act on the fleet's state until it has registered again.
   */
  async reopenFleet(change: () => Promise<void>): Promise<void> {
    const { core } = this;
    const wasJoined = this.joined;
    this.joined = false;
    core.host.detach(FLEET_GROUP);
    try {
      await change();
      await core.host.handled();
    } finally {
      if (core.isOpen) await this.bindFleet(() => wasJoined && this.rejoinInBackground());
    }
  }

  /** Restarts a replica from storage after a fatal error. */
  async restartReplica(group: number): Promise<void> {
    const { core } = this;
    const close = () => core.engine.closeGroup(group);
    // Avoid a busy loop if the error recurs.
    await pause(GROUP_RESTART_MS, this.cancelled.signal);
    if (!core.isOpen) return;
    const begun =
      group === FLEET_GROUP ? this.reopenFleet(close) : this.groups.reopen(group, close);
    await begun.catch((error: unknown) =>
      core.warn("could not open a group that had stopped", error),
    );
  }

  /** Resolves once the node has rejoined or `shouldStop` returns true. @throws `TIMEOUT` */
  async waitUntilRejoined(shouldStop = () => false): Promise<void> {
    const isDone = await retryUntilRejoined(() => {
      if (this.joined || shouldStop()) return true;
      this.core.checkOpen();
      return false;
    });
    if (!isDone) throw rejoinTimeoutError();
  }

  /** Updates addresses, fencing and discovery after a change in the fleet's state. */
  fleetApplied(): void {
    this.fenceLostNodes(this.core.fleet.lost);
    if (!this.isNewcomer) this.addresses.fleetApplied();
    this.discovery.callSeedsThatLeft();
    this.invitations.update();
    if (this.joined) this.levels.update();
  }

  /** Makes the engine reject all messages from nodes that were declared lost. */
  private fenceLostNodes(lost: FleetState["lost"]): void {
    if (lost === this.lost) return;
    this.lost = lost;
    const nodes = [...lost.keys()].filter((node) => node !== this.core.nodeId);
    this.core.engine.markNodesLost(nodes).catch((error: unknown) => {
      if (this.core.isOpen) this.core.warn("could not fence the lost nodes", error);
    });
  }

  /** Cancels timers and rejects pending waits. */
  close(error: RaftKVError): void {
    this.unwatch?.();
    this.addresses.close();
    this.discovery.close();
    this.invitations.close();
    this.levels.close();
    this.awaitingFleet.rejectAll(error);
    this.leaving.close(error);
  }

  private rejoinInBackground(): void {
    this.enter().catch((error: unknown) => {
      this.staysOut = true;
      if (isDataDirRejected(error)) this.leaving.close(error);
      if (this.core.isOpen) this.core.warn("could not join the cluster again", error);
    });
  }

  private async enter(): Promise<void> {
    this.refusal = undefined;
    this.staysOut = false;
    await joinCluster(this.ports());
    await checkOutdatedMembers(this.core);
    this.joined = true;
    this.levels.update();
    this.joinedAt ??= performance.now();
    this.isNewcomer = false;
    this.addresses.scheduleCleanup();
    this.context.entered();
  }

  private ports(): JoinPorts {
    const { core, discovery } = this;
    const { engine } = core;
    // A node that has a cluster also uses its peers' last addresses as seeds.
    const known = this.cluster === 0 ? [] : this.addresses.fleetAddresses;
    return {
      node: core.nodeId,
      address: this.address ?? "",
      get seeds() {
        return [...new Set([...core.settings.seeds, ...known, ...discovery.addresses])];
      },
      behind: (seed) => engine.resolvedAddresses(seed),
      bootstrapExpect: core.settings.bootstrapExpect,
      ownHosts: ownHosts(core.settings),
      callTime: seedRpcTimeout(core.settings),
      invitationInterval: invitationInterval(core.settings),
      inviter: () => this.invitations.inviter,
      isMistakenForMember: () => this.invitations.isMistakenForMember,
      hasFixedPort: hasFixedPort(core.settings),
      cluster: () => this.cluster,
      hasFleet: () => this.fleetStored,
      found: () => this.found(),
      openStored: async () => {
        await discovery.saveFleetLogEnd();
        this.groups.openStored();
        if (core.host.replica(FLEET_GROUP) !== undefined) return;
        await this.context.openFleet(() => engine.bindGroup(FLEET_GROUP));
      },
      setCluster: (cluster) => this.setCluster(cluster),
      status: (seed, timeoutMs) => discovery.status(seed, timeoutMs),
      requestAdmission: async (seed, timeoutMs) => {
        const message = { type: CALL.join, node: this.description() };
        const { reply } = await this.calls.callAddress(seed, message, timeoutMs);
        const admission = reply as Admission & { readonly addresses: Addresses };
        this.addresses.learn(admission.addresses);
        this.isNewcomer = !this.joined;
        return admission;
      },
      announce: async (seed, timeoutMs) => {
        const message = { type: CALL.announce, address: this.address };
        const call = this.calls.callAddress(seed, message, timeoutMs);
        const { reply } = await call.catch((error: unknown) => {
          throw isDataDirRejected(this.refusal) ? this.refusal : error;
        });
        this.addresses.learn(reply as Addresses);
        // Check for recovery gaps first. Open replicas would learn of their removal and be deleted.
        if (core.host.replica(FLEET_GROUP) === undefined) await discovery.status(seed, timeoutMs);
      },
      awaitFleet: (timeoutMs) => this.awaitFleet(timeoutMs),
      register: () => this.register(),
      pause: async (milliseconds) => {
        await pause(milliseconds, this.cancelled.signal);
        if (this.cancelled.signal.aborted) throw closedWhileWaiting();
      },
      elapsed: () => performance.now(),
      say: (level, message) => core.log(level, message),
      warn: (message) => core.emitWarning(shareable(new RaftKVError("INVALID_OPTION", message))),
      checkOpen: () => {
        core.checkOpen();
        if (isDataDirRejected(this.refusal)) throw this.refusal;
      },
    };
  }

  /** Serves the status RPC. */
  private async status(message: RpcMessage, caller: Caller): Promise<Omit<SeedStatus, "node">> {
    const { joined, cluster, fleetStored } = this;
    const lacksCaller = joined && !this.core.fleet.nodes.has(caller.node);
    const discovered = await this.discovery.answer(message, caller);
    const more = { ...discovered, lowestPeerLevel: PREVIOUS_RELEASE.level };
    return { cluster: joined ? cluster : 0, returns: fleetStored && !joined, lacksCaller, ...more };
  }

  private async found(): Promise<void> {
    const { core } = this;
    const { engine } = core;
    const descriptor = encodeGroupDescriptor({
      name: FLEET_NAME,
      module: FLEET_NAME,
      settings: {},
    });
    const self = { node: core.nodeId, address: this.address ?? "" };
    await this.context.openFleet(() => engine.createGroupWith(FLEET_GROUP, descriptor, [self]));
    this.fleetStored = true;
    this.hasFounded = true;
    const random = 1 + Math.floor(Math.random() * (CLUSTER_ID_END - 1));
    const cluster = this.cluster === 0 ? random : this.cluster;
    if (hasFixedPort(core.settings)) this.displacement.recordFounding(cluster);
    await this.setCluster(cluster);
  }

  private async setCluster(cluster: number): Promise<void> {
    await this.core.engine.setCluster(cluster);
    this.cluster = cluster;
  }

  private async awaitFleet(timeoutMs: number): Promise<boolean> {
    if (this.core.host.replica(FLEET_GROUP) !== undefined) return true;
    const late = new RaftKVError("TIMEOUT", "the fleet's leader has not added this node yet");
    try {
      await this.awaitingFleet.wait(FLEET_GROUP, timeoutMs, () => late);
      return true;
    } catch (error) {
      if (error === late) return false;
      throw error;
    }
  }

  /** Registers this node in the fleet. A founder records the cluster id first. */
  private async register(): Promise<void> {
    const { core } = this;
    if (core.fleet.clusterId === null) {
      const clusterId = this.cluster.toString(36);
      await core.fleetCommand({ type: "foundCluster", clusterId, founder: core.nodeId });
    }
    const node = this.description();
    await core.fleetCommand({ type: "joinNode", now: Date.now(), node });
    await this.levels.start(this.hasFounded ? node.featureLevel : 0);
    await this.discovery.registered();
  }

  private description(): JoiningNode {
    const { nodeId, nodeName, engine, settings } = this.core;
    const { zone, modules } = this.context;
    const { incarnation } = engine.identity();
    const { address } = this;
    return {
      id: nodeId,
      name: nodeName,
      zone,
      host: hostname(),
      address,
      version: VERSION,
      incarnation,
      modules: [...modules],
      ...BASE_LEVEL_FLAGS,
      featureLevel: FEATURE_LEVEL,
      probationPeriod: settings.nodeProbationPeriod,
      ...(settings.dataDir === ":memory:" && { inMemory: true }),
    };
  }

  /** Admits a node that has no cluster yet, or was dropped from this one. */
  private async admit(
    description: unknown,
    caller: Caller,
  ): Promise<Admission & { readonly addresses: Addresses }> {
    const { core } = this;
    const problem = validateJoinRequest(description, caller);
    if (problem !== null) throw refused(`${core.nameOf(caller.node)} cannot join: ${problem}`);
    const node = sanitizeJoiningNode(description as JoiningNode);
    if (!this.joined || core.fleet.clusterId === null) {
      throw new RaftKVError("NO_LEADER", "this node is not in its cluster yet", {
        outcome: "not applied",
      });
    }
    await this.checkAddress(node);
    await core.fleetCommand({ type: "joinNode", node, now: Date.now() });
    return { cluster: this.cluster, addresses: this.known() };
  }

  /**
   * Dials a joining node at its advertised address. With a wrong address or certificate it would
   * become a permanently unreachable member.
   */
  private async checkAddress({ id, address }: JoiningNode): Promise<void> {
    const where = `${this.core.nodeName} cannot reach it at its address ${address}`;
    const notReached = (reason: string) =>
      new RaftKVError("NO_LEADER", `${where}: ${reason}`, { outcome: "not applied" });
    const time = seedRpcTimeout(this.core.settings);
    const calling = this.calls.callAddress(address ?? "", { type: CALL.status }, time);
    const { node } = await calling.catch((error: unknown) => {
      throw notReached(messageOf(error));
    });
    if (node !== id) throw notReached(`${this.core.nameOf(node)} answers there`);
  }

  private handleAnnouncement(node: number, address: unknown): Addresses {
    if (!isBoundedString(address, ADDRESS_LENGTH_MAX))
      throw refused("the announced address is invalid");
    this.addresses.learn([[node, address]]);
    return this.known();
  }

  /** All known addresses, including this node's. */
  private known(): Addresses {
    const { addresses, address, core } = this;
    return address === null ? addresses.known : [...addresses.known, [core.nodeId, address]];
  }
}

function refused(message: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}

function closedWhileWaiting(): RaftKVError {
  const message = "the node was closed while it waited for other nodes";
  return new RaftKVError("CLOSED", message, { outcome: "not applied" });
}
