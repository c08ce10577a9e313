/** The composition root of an active node. */

import { ConflictChecks } from "../../admin/backup/conflicts.ts";
import type { PointScheduler } from "../../admin/backup/point-scheduler.ts";
import { ShardIdCalls } from "../../admin/backup/shard-ids.ts";
import { ClusterConflict } from "../../admin/reports/deployment.ts";
import { GroupSurvey } from "../../admin/reports/group-survey.ts";
import { NodeReports } from "../../admin/reports/reports.ts";
import { ShardSurvey } from "../../admin/reports/shard-survey.ts";
import { ClientRegistry } from "../../admin/traffic/registry.ts";
import type { CallReporter } from "../../admin/traffic/reporter.ts";
import { encodeValue } from "../../base/codec/value.ts";
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { isClientNode } from "../../base/limits.ts";
import { redactedMessage, shareable } from "../../base/redaction.ts";
import { denialText, deniedError } from "../../base/roles.ts";
import {
  afterEffect,
  type CallSettings,
  type CallTarget,
  OWN_CALL,
  STARTING_CALL,
  withOutcome,
} from "../../calls/call.ts";
import { Reads } from "../../calls/read/reads.ts";
import { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import { Spool } from "../../calls/rpc/spool.ts";
import { Coordinator } from "../../calls/transactions/coordinator.ts";
import { ReplicaSteps } from "../../calls/transactions/replica-steps.ts";
import { TransactionRouter } from "../../calls/transactions/router.ts";
import { CommandSender } from "../../calls/write/commands.ts";
import { groupRoute, NO_KEY } from "../../calls/write/requests.ts";
import { groupUnavailableError, isBeyondRepair } from "../../cluster/groups/availability.ts";
import { isApplicationMachine } from "../../cluster/groups/hooked-machine.ts";
import { GroupLifecycleHooks } from "../../cluster/groups/lifecycle-hooks.ts";
import { LocalFleet } from "../../cluster/groups/local-fleet.ts";
import { LocalGroups } from "../../cluster/groups/local-groups.ts";
import { announceModules, isStartupCommand } from "../../cluster/membership/announce-modules.ts";
import { ClusterMember } from "../../cluster/membership/cluster-member.ts";
import type { NodeContext } from "../../cluster/node-context.ts";
import type {
  FleetCommand,
  FleetError,
  FleetQuery,
  FleetReplies,
} from "../../cluster/placement/commands.ts";
import { SHARING_LEVEL } from "../../cluster/placement/feature-level.ts";
import type { FleetGroup } from "../../cluster/placement/group.ts";
import {
  FLEET_GROUP,
  FLEET_NAME,
  type FleetNode,
  type FleetState,
  groupById,
  holdersOf,
} from "../../cluster/placement/state.ts";
import { GroupRecovery } from "../../cluster/recovery/coordinator.ts";
import { MemoryGroupRecovery } from "../../cluster/recovery/memory-groups.ts";
import { DiskChecks } from "../../cluster/repair/disk-checks.ts";
import { ReplicaRepair } from "../../cluster/repair/replica-repair.ts";
import { SnapshotParticipant } from "../../cluster/snapshots/participant.ts";
import {
  causeOfRefusal,
  codeOfStorageFailure,
  isClusterMismatch,
  RUNS_ELSEWHERE,
  snapshotWarning,
  toLogLevel,
  toWarning,
  withDataDir,
} from "../../config/logging/engine-errors.ts";
import {
  type EngineNames,
  resolveNamesInFields,
  resolveNamesInText,
} from "../../config/logging/engine-names.ts";
import type { RaftKVEventEmitter } from "../../config/logging/events.ts";
import { consoleLogger, NodeLog } from "../../config/logging/node-log.ts";
import type { LogLevel } from "../../config/options/logger.ts";
import type { NodeSettings } from "../../config/options/node-options.ts";
import type { EngineOpener, NativeEngine } from "../../replica/addon/engine.ts";
import { ROUTE_GROUP, STREAM_REFUSAL } from "../../replica/addon/frames.ts";
import type { LogFields } from "../../replica/host/engine-log.ts";
import { RESULTS_CALL } from "../../replica/host/forwarded-results.ts";
import {
  type Difference,
  Host,
  type HostCall,
  type HostListener,
  type LocalReplicas,
  type PeerState,
} from "../../replica/host/host.ts";
import type { StateVersion } from "../../replica/host/known-state.ts";
import { type Replica, resultValue } from "../../replica/host/replica.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import type { SessionId } from "../../replica/machine/native-machine.ts";
import { SharedGroupMachine } from "../../replica/machine/shared-group-machine.ts";
import { ownCallCounts } from "./call-counts.ts";
import { registerCancellationRpc } from "./cancellation-rpc.ts";
import { ClusterController } from "./cluster-controller.ts";
import { ClusterFeatures } from "./cluster-features.ts";
import { IdBudget } from "./id-budget.ts";
import { Lookups } from "./lookups.ts";
import type { MetadataFeed } from "./metadata-feed.ts";
import type { KeyspacesPort, SharedMember } from "./ports.ts";
import { nodeDetails } from "./system-dump.ts";

/**
 * Owns the engine, the replica runtime, the client and the cluster components, and routes engine
 * events to them. The rest of `node/` and `api/` is built on it.
 */
export class Core implements NodeContext, HostListener {
  readonly settings: NodeSettings;
  readonly zone: string;
  readonly events: RaftKVEventEmitter;
  readonly engine: NativeEngine;
  readonly host: Host;
  /** The replicas of `host`, or those of `localMember`. */
  readonly replicas: LocalReplicas = {
    replica: (group) => (this.localMember ?? this).host.replica(group),
    onceLeaderChanged: (group, callback) =>
      (this.localMember ?? this).host.onceLeaderChanged(group, callback),
  };
  readonly client: CommandSender;
  /** The session in which `client` numbers its commands. */
  readonly session: SessionId;
  /** RPC to and from other nodes. */
  readonly calls: NodeRpc;
  /** Reads from local and remote leaders. */
  readonly reads: Reads;
  readonly lookups: Lookups = new Lookups();
  readonly groups: LocalGroups;
  readonly cluster: ClusterMember;
  readonly controller: ClusterController;
  readonly replicaRepair: ReplicaRepair;
  /** Lifecycle hooks of locally led groups. */
  readonly groupHooks: GroupLifecycleHooks;
  readonly survey: GroupSurvey;
  readonly shardSurvey: ShardSurvey;
  /** Status reports for the admin API. */
  readonly reports: NodeReports;
  /** The clients and shared processes that are connected to this member, and their calls. */
  readonly clients: ClientRegistry;
  /** Backup reads in progress on locally led shards. */
  readonly snapshots: SnapshotParticipant;
  readonly conflicts: ConflictChecks;
  readonly shardIds: ShardIdCalls;
  readonly idBudget: IdBudget;
  readonly spool: Spool;
  readonly clusterConflict: ClusterConflict = new ClusterConflict();
  readonly nodeLog: NodeLog;
  readonly recovery: GroupRecovery;
  readonly features: ClusterFeatures;
  readonly transactionRouter: TransactionRouter;
  readonly coordinator: Coordinator;
  readonly replicaSteps: ReplicaSteps;
  /** The modules that the application has bound. */
  readonly modules: Set<string>;
  /** This node's id. */
  readonly nodeId: number;
  /** This node's name, as the fleet lists it. */
  readonly nodeName: string;
  private readonly names: EngineNames = {
    group: (id) => this.groupName(id),
    node: (id) => this.nameOf(id),
  };
  /** Set if this is the client in a process of a shared node. */
  sharedMember: SharedMember | undefined;
  /** On such a client, the member while it is open in the same process. */
  localMember: Core | undefined;
  /** The core whose commands take the local fast path: this one, or on that member its client. */
  caller: Core = this;
  /** On a client: the name of its role, as a member has reported it. */
  role: string | undefined;
  /** Called when the node starts closing. */
  onClosing: (() => void) | undefined;
  /** Set in a client and in a process of a shared node. */
  reporter: CallReporter | undefined;
  /** Set by `KeyspaceService` on a member with the `backup` option. */
  restorePoints: PointScheduler | undefined;
  /** Set by `LocalKeyspaces`. */
  keyspaces: KeyspacesPort | undefined;
  /** Set if this process has no replicas of the fleet and the directory, or is losing them. */
  feed: MetadataFeed | undefined;
  /** The leader changes of local Raft groups so far. */
  leaderChanges = 0;
  /** Set by `KeyspaceService`. */
  onFleetChange: (() => void) | undefined;
  /** Called when the state of the fleet or the directory changes. */
  onMetadataChange: (() => void) | undefined;
  /** The fatal storage error, if any. The node writes nothing afterwards. */
  storageFailure: RaftKVError | undefined;
  private fullCallback: (() => void) | undefined;
  private readonly diskChecks: DiskChecks;
  private readonly localFleet: LocalFleet;
  private closed: RaftKVError | undefined;

  private constructor(
    zone: string,
    settings: NodeSettings,
    events: RaftKVEventEmitter,
    engine: NativeEngine,
    modules: readonly string[],
    openEngine: EngineOpener,
  ) {
    this.zone = zone;
    this.modules = new Set(modules);
    this.settings = settings;
    this.events = events;
    this.engine = engine;
    const identity = engine.identity();
    this.nodeId = identity.node;
    this.session = { node: identity.node, incarnation: identity.incarnation };
    this.nodeName = `node-${identity.node.toString(36)}`;
    const { logger = consoleLogger(this.nodeName), logLevel } = settings;
    this.nodeLog = new NodeLog(logger, logLevel);
    this.host = new Host(engine, identity, this);
    this.calls = new NodeRpc(engine, settings.roles);
    this.spool = new Spool(this.calls, identity.node);
    const members = (group: number) => holdersOf(this.fleet, group);
    const known = {
      storageError: () => this.storageFailure,
      clusterMismatch: () => this.feed?.mismatch,
      missed: () => this.feed?.missed(),
      isRuined: (group: number) => isBeyondRepair(this, group),
    };
    this.client = new CommandSender(engine, {
      ledInPlace: () => this.controller.ledInPlace(),
      ...known,
      withdraw: registerCancellationRpc(this.host, this.calls, identity, members),
      target: (route) => targetOf(this, route),
      hasNamedCalls: (route) => this.keyspaces?.hasNamedCalls(route) === true,
      absence: (route) => routeUnavailableError(this, route),
      denial: (route) => writeDenial(this, route),
    });
    this.calls.handle(RESULTS_CALL, ({ results }) => {
      this.host.takeResults(results as Uint8Array);
      return { incarnation: identity.incarnation, acknowledged: this.client.local.acknowledged() };
    });
    this.reads = new Reads(this.replicas, this.calls, {
      node: identity.node,
      members,
      ...known,
      isLedInPlace: (group) => this.controller.isLedInPlace(this.fleet.groups.byId(group)),
      checkOpen: () => this.checkOpen(),
    });
    this.groups = new LocalGroups(engine, this.host, this.nodeId, {
      fleet: () => this.fleet,
      hasPeers: settings.listen !== undefined,
      isReachable: (node) => this.controller.isReachable(node),
      confirmRemoved: async ({ id }) => {
        await this.fleetCommand({ type: "confirmRemoved", group: id, node: this.nodeId });
      },
      attached: (replica) => this.keyspaces?.attached(replica),
      detached: (group) => this.client.replicaRemoved(group),
      withdrawStandIn: (shard) => this.keyspaces?.withdrawStandIn(shard),
      warn: (message, cause) => this.warn(message, cause),
    });
    this.localFleet = new LocalFleet(engine, this.host, this.groups);
    this.cluster = new ClusterMember(this, this.groups, {
      zone,
      modules: this.modules,
      openFleet: (open) => this.localFleet.open(open, () => this.fleetChanged()),
      entered: () => {
        this.fleetChanged();
        this.controller.start();
        this.replicaRepair.start();
      },
      isReachable: (node) => this.controller.isReachable(node),
      askOthers: () => this.feed?.missed(),
      latestNodes: () => this.latestNodes(),
      openEngine,
      unreachableNodes: () => this.controller.unreachableNodes(),
    });
    this.groupHooks = new GroupLifecycleHooks(this, this.groups.storedGroups());
    const forgotten = new MemoryGroupRecovery(
      this,
      () => this.recovery,
      async (keyspace, token) => (await this.keyspaces?.renew(keyspace, token)) ?? false,
    );
    this.controller = new ClusterController(this, forgotten, (group, status) =>
      this.groupHooks.observeStatus(group, status),
    );
    this.replicaRepair = new ReplicaRepair(this, this.client, this.groups);
    this.shardSurvey = new ShardSurvey(this);
    const storedGroups = () => [FLEET_GROUP, ...this.groups.storedGroups()];
    this.diskChecks = new DiskChecks(this, storedGroups);
    this.idBudget = new IdBudget({
      node: identity.node,
      bytesMax: settings.memory,
      isDiskless: settings.dataDir === ":memory:",
      calls: this.calls,
      storedGroups: () => this.groups.storedGroups(),
      usage: (group) => engine.shardInfo(group),
      keyspaceOf: (group) => groupById(this.fleet, group)?.settings.keyspace as string | undefined,
      votersOf: (group) => groupById(this.fleet, group)?.members ?? [],
      nameOf: (node) => this.nameOf(node),
    });
    this.clients = new ClientRegistry(this.calls);
    this.reports = new NodeReports({
      engine,
      host: this.host,
      calls: this.calls,
      node: identity.node,
      storedGroups,
      problems: () => [
        ...this.diskChecks.problems,
        ...this.host.problems(),
        ...this.idBudget.problems(),
      ],
      deployment: () => ({
        code: this.keyspaces?.metrics.fingerprints() ?? new Map(),
        clusterConflict: this.clusterConflict.current,
        backup: settings.backup && {
          ...settings.backup,
          now: Date.now(),
          isStarted: this.restorePoints !== undefined,
          problem: this.restorePoints?.destinationProblem,
        },
      }),
      clients: this.clients,
      callCounts: () => ownCallCounts(this),
      requestsInFlight: () => this.client.inFlight,
      hookCallsWaiting: () => this.keyspaces?.metrics.hookCallsWaiting() ?? new Map(),
      transactions: () => ({
        ...this.coordinator.metrics.totals(),
        ...(this.keyspaces?.metrics.transactionLocks() ?? { lockedKeys: 0, oldestLockMs: 0 }),
      }),
      cacheHits: () => this.keyspaces?.metrics.cacheHits() ?? null,
      keysBytesMax: settings.memory,
      electionTimeout: settings.electionTimeout,
      details: async () => nodeDetails(this),
    });
    this.survey = new GroupSurvey(this, this.groups, this.reports);
    this.snapshots = new SnapshotParticipant(this, identity);
    this.conflicts = new ConflictChecks(this, identity.node);
    this.shardIds = new ShardIdCalls(this, identity.node);
    this.recovery = new GroupRecovery(this, this.cluster, this.groups);
    this.features = new ClusterFeatures(this, {
      latestNodes: () => this.latestNodes(),
      isReachable: (node) => this.controller.isReachable(node),
      missed: () => this.feed?.missed(),
    });
    const { host, calls, reads, client, features } = this;
    const absence = (keyspace: number) => this.feed?.mismatch ?? this.keyspaces?.absence(keyspace);
    this.transactionRouter = new TransactionRouter({
      engine,
      host,
      calls,
      reads,
      features,
      localMember: () => this.localMember?.transactionRouter,
      absence,
      raftGroupOf: (shard) => groupById(this.fleet, shard)?.sharedGroup ?? shard,
      keyspace: (name) => this.keyspaces?.directory?.keyspaces.get(name),
    });
    this.replicaSteps = new ReplicaSteps(engine, host);
    this.coordinator = new Coordinator({
      engine,
      client,
      router: this.transactionRouter,
      absence,
      missed: known.missed,
      checkOpen: () => this.checkOpen(),
      hasSharedGroups: () => features.isEnabled(SHARING_LEVEL),
    });
  }

  /**
   * Opens the data directory and joins the cluster. Joining can wait indefinitely for peers, so
   * `opened` receives the instance early to allow closing it.
   */
  static async open(
    zone: string,
    settings: NodeSettings,
    events: RaftKVEventEmitter,
    modules: readonly string[],
    opened: (core: Core) => void,
    open: EngineOpener,
  ): Promise<Core> {
    const core = await Core.openAlone(zone, settings, events, modules, open);
    opened(core);
    try {
      await core.cluster.join();
      return core;
    } catch (error) {
      await core.close();
      throw error;
    }
  }

  /** Opens the data directory without listening or joining. */
  static async openAlone(
    zone: string,
    settings: NodeSettings,
    events: RaftKVEventEmitter,
    modules: readonly string[],
    open: EngineOpener,
  ): Promise<Core> {
    let core: Core | undefined;
    const receive = (bytes: Uint8Array, more: boolean) => core?.host.receive(bytes, more);
    const engine = await open(settings, receive).catch((error: unknown) => {
      throw withDataDir(error, settings.dataDir);
    });
    core = new Core(zone, settings, events, engine, modules, open);
    return core;
  }

  /** The local view of the fleet's state. */
  get fleet(): FleetState {
    return this.localFleet.state;
  }

  /** The version of `fleet`. */
  get fleetVersion(): StateVersion {
    return this.localFleet.version;
  }

  /** The modules that the application had bound in this node's previous run. */
  get previousModules(): readonly string[] {
    return this.localFleet.previousModules;
  }

  /** The id under which the fleet lists the application's node. */
  get memberId(): number {
    return this.sharedMember?.node ?? this.nodeId;
  }

  /** False once the node starts closing. */
  get isOpen(): boolean {
    return this.closed === undefined;
  }

  /** Installs a fleet state fetched from a peer, for a node without a fleet replica. */
  readFleet(image: Uint8Array): void {
    this.localFleet.read(image);
    this.lookups.metadataChanged();
  }

  /** Acts on the fleet's state only after joining, because it may be stale until then. */
  private fleetChanged(): void {
    if (!this.isOpen) return;
    this.cluster.fleetApplied();
    if (!this.cluster.isJoined) return;
    this.features.fleetChanged();
    this.controller.fleetChanged(this.localFleet.follow());
    this.onFleetChange?.();
    this.onMetadataChange?.();
    // The same batch of events may have changed the directory, whose routes the lookups need first.
    if (this.lookups.waiting > 0) this.keyspaces?.directoryChanged();
    this.lookups.metadataChanged();
  }

  /** Lets background loops stop. @throws `CLOSED` once `close` has been called */
  checkOpen(): void {
    if (this.closed !== undefined) throw this.closed;
  }

  /** Like `checkOpen`, but also throws after a storage failure, which stops cluster updates. */
  checkFollows(): void {
    if (this.storageFailure !== undefined) throw withOutcome(this.storageFailure, "not applied");
    this.checkOpen();
  }

  /** Looks up an active group by name. */
  group(name: string): FleetGroup | undefined {
    const group = this.fleet.groups.get(name);
    return group?.state === "active" ? group : undefined;
  }

  /** Sends a keyless command to a group. */
  command(group: number, argument: unknown, call: CallSettings = OWN_CALL): Promise<unknown> {
    return this.client.command(groupRoute(group), NO_KEY, argument, call);
  }

  /** Sends a command to the fleet. */
  async fleetRequest<C extends FleetCommand>(command: C): Promise<FleetReplies[C["type"]]> {
    if (command.type === "addGroup") await this.controller.waitUntilPlaceable(command);
    const call = isStartupCommand(command) ? STARTING_CALL : OWN_CALL;
    const reply = await this.command(FLEET_GROUP, command, call);
    if (this.sharedMember !== undefined) await this.sharedMember.syncFleet().catch(afterEffect);
    if (command.type === "addGroup" && (reply as FleetReplies["addGroup"]).ok)
      await this.controller.initialVoters.afterAdding(command.name).catch(afterEffect);
    return reply as FleetReplies[C["type"]];
  }

  /** Sends a command to the fleet; a refusal becomes an error. */
  async fleetCommand<C extends FleetCommand>(
    command: C,
  ): Promise<Exclude<FleetReplies[C["type"]], FleetError>> {
    const reply = await this.fleetRequest(command);
    if (reply.ok === false) {
      throw new RaftKVError(reply.code, reply.message, { outcome: "not applied" });
    }
    return reply as Exclude<FleetReplies[C["type"]], FleetError>;
  }

  /** Reads the fleet's nodes linearizably, since the local replica may lag. */
  async latestNodes(): Promise<readonly FleetNode[]> {
    return (await this.queryFleet({ type: "nodes" })) as readonly FleetNode[];
  }

  /** Queries the fleet linearizably. */
  async queryFleet(query: FleetQuery): Promise<unknown> {
    const result = await this.reads.read(FLEET_GROUP, encodeValue(query), OWN_CALL, {});
    if (result instanceof Refusal) throw new RaftKVError("INTERNAL", result.message);
    return resultValue(result);
  }

  /** Registers newly bound modules in the fleet. */
  async announce(modules: readonly string[]): Promise<void> {
    // Remember them for a rejoin, since the fleet forgets the modules of a purged node.
    for (const name of modules) this.modules.add(name);
    if (this.sharedMember !== undefined) return this.sharedMember.announce(modules);
    const known = this.fleet.nodes.get(this.nodeId)?.modules ?? [];
    if (modules.every((name) => known.includes(name))) return;
    await announceModules(this, modules, () => this.cluster.isLeaving);
  }

  /**
   * Reports a background failure, with `shown` as the displayed reason. Does nothing during engine
   * shutdown, when failures are expected. `message` goes into system dumps, so it must name no key.
   */
  warn(message: string, cause: unknown, shown: unknown = cause): void {
    if (this.engine.isEnding) return;
    const withReason = (reason: string) => `${message}: ${resolveNamesInText(reason, this.names)}`;
    const warning = toWarning(
      withReason(messageOf(shown)),
      cause,
      this.storageFailure === undefined,
    );
    this.emitWarning(shareable(warning, withReason(redactedMessage(cause))));
  }

  /** Logs an error and emits it as a `warning` event. */
  emitWarning(error: RaftKVError): void {
    this.nodeLog.write("warn", error.message, {}, redactedMessage(error));
    this.events.emit("warning", error);
  }

  /** Writes to the application's logger and to the buffer for system dumps. */
  log(level: LogLevel, message: string, fields?: LogFields): void {
    this.nodeLog.write(level, message, fields);
  }

  /** Settles all calls and closes the engine. Idempotent. */
  async close(): Promise<void> {
    const closed = new RaftKVError("CLOSED", "the node is closed", { outcome: "not applied" });
    if (this.closed === undefined) this.onClosing?.();
    this.closed ??= closed;
    this.controller.stop();
    this.replicaRepair.stop();
    this.diskChecks.stop();
    this.snapshots.views.stop();
    this.spool.clear();
    this.feed?.close();
    const lastReport = this.reporter?.close();
    this.groups.close(closed);
    this.cluster.close(closed);
    this.client.refuseNew(closed);
    this.reads.waits.wakeAll();
    await this.host.finish(() => this.client.inFlight);
    // Not earlier: commands that give a key a unique term ask other nodes before they finish.
    this.calls.close(closed);
    if (lastReport !== undefined) await lastReport;
    try {
      // Requests in flight complete while the engine closes.
      await this.engine.close();
    } catch (error) {
      // A storage failure has already been reported, and causes no further loss here.
      if (this.storageFailure === undefined) throw error;
    } finally {
      this.client.close(closed);
      this.host.close();
    }
  }

  settled(request: number, result: Parameters<CommandSender["settled"]>[1]): void {
    this.client.settled(request, result);
  }

  putsAnswered(answers: Uint8Array): void {
    this.client.putsAnswered(answers);
  }

  refused(request: number, _group: number, reason: number, unknown: boolean): void {
    this.client.refused(request, reason, unknown);
  }

  memberWanted(group: number, descriptor: Uint8Array): void {
    if (group === FLEET_GROUP) this.cluster.addedToFleet();
    else this.groups.memberWanted(group, descriptor);
  }

  memberRemoved(group: number): void {
    if (group === FLEET_GROUP) this.cluster.removedFromFleet();
    else this.groups.memberRemoved(group);
  }

  shardAdded(group: number, shard: number, descriptor: Uint8Array): void {
    this.groups.shardAdded(group, shard, descriptor);
  }

  shardRemoved(shard: number): void {
    this.groups.shardRemoved(shard);
  }

  groupStopped(group: number): void {
    void this.cluster.restartReplica(group);
  }

  peerChanged(node: number, state: PeerState): void {
    if (isClientNode(node)) {
      this.calls.clientGone(node);
      return;
    }
    this.controller.peerChanged(node, state);
    this.replicaRepair.peerChanged(state);
    this.cluster.invitations.update();
    if (state === "down") {
      this.cluster.addresses.scheduleCleanup();
      this.groups.peerLost();
      this.snapshots.peerLost(node);
    }
    if (state !== "up") this.reads.waits.wakeAll();
    this.feed?.missed();
  }

  streamRefused(node: number, reason: number, message: string): void {
    this.log("warn", message);
    if (reason === STREAM_REFUSAL.tls) {
      this.events.emit("warning", shareable(new RaftKVError("INVALID_OPTION", message)));
    }
    if (reason === STREAM_REFUSAL.otherCluster) this.clusterConflict.record(message);
    // The engine has no reason of its own for a member that expected another node here.
    if (reason === STREAM_REFUSAL.other && node !== 0) this.cluster.invitations.mistakenForMember();
    if (!isClusterMismatch(reason)) return;
    const cause = causeOfRefusal(reason, node);
    const error = shareable(new RaftKVError("CLUSTER_MISMATCH", message, { cause }));
    this.events.emit("warning", error);
    this.cluster.refused(error);
  }

  called(call: HostCall): void {
    this.calls.receive(call);
  }

  leaderChanged(replica: Replica): void {
    if (replica.isServed) this.client.leaderAppeared();
    this.groups.leaderChanged(replica);
    const { machine } = replica;
    if (isApplicationMachine(machine)) {
      machine.callHook(this.groupHooks.shouldCallCommandHooks(replica));
      this.groupHooks.follow(replica, machine);
    }
    this.keyspaces?.leaderChanged(replica);
    this.controller.leaderChanged(replica.group);
    if (replica.sharedGroup === undefined) this.leaderChanges++;
    // Applications hear of a shared group's leader through its shards.
    if (machine instanceof SharedGroupMachine) return;
    const node = replica.leader === 0 ? null : this.nameOf(replica.leader);
    this.events.emit("leaderChange", { group: replica.name, node });
  }

  replicaFailed(replica: Replica, error: unknown): void {
    this.warn(`the replica of group ${replica.name} was taken out of service`, error);
  }

  replicaDiffers(replica: Replica, difference: Difference | null): void {
    this.replicaRepair.replicaDiffers(replica, difference);
  }

  unboundLost(group: number): void {
    this.replicaRepair.unboundLost(group);
  }

  unboundElected(group: number): void {
    this.groups.elected(group);
    this.controller.leaderChanged(group);
  }

  raftGroupOf(shard: number): number {
    return this.groups.raftGroupOf(shard);
  }

  unboundName(group: number): string | undefined {
    return this.groups.unbound(group)?.name;
  }

  replicaServesAgain(replica: Replica): void {
    this.replicaRepair.replicaServesAgain(replica);
  }

  quarantinedElected(replica: Replica): void {
    this.replicaRepair.quarantinedElected(replica);
  }

  /** Registers the callback for when a full disk stops all writes. */
  onceFull(callback: () => void): void {
    this.fullCallback = callback;
    if (this.storageFailure?.code === "STORAGE_FULL") callback();
  }

  storageFailed(kind: number, message: string): void {
    const code = codeOfStorageFailure(kind);
    const cause = code === "CLUSTER_MISMATCH" ? RUNS_ELSEWHERE : undefined;
    this.storageFailure = shareable(new RaftKVError(code, message, { cause }));
    this.log("error", message);
    this.events.emit("warning", this.storageFailure);
    this.cluster.storageFailed(this.storageFailure);
    if (code === "STORAGE_FULL") this.fullCallback?.();
  }

  snapshotThrew(replica: Replica, error: unknown): void {
    this.warn(`the state of group ${replica.name} could not be encoded`, error);
  }

  snapshotsFail(name: string, kind: number, message: string): void {
    this.events.emit(
      "warning",
      shareable(snapshotWarning(name, codeOfStorageFailure(kind), message)),
    );
  }

  logged(level: number, message: string, fields: LogFields = {}): void {
    this.log(toLogLevel(level), message, resolveNamesInFields(fields, this.names));
  }

  private groupName(id: number): string {
    if (id === FLEET_GROUP) return FLEET_NAME;
    return this.host.replica(id)?.name ?? groupById(this.fleet, id)?.name ?? `group-${id}`;
  }

  /** The name of a node of the fleet. */
  nameOf(node: number): string {
    return this.fleet.nodes.get(node)?.name ?? `node-${node.toString(36)}`;
  }
}

/** The keyspace or group that a route refers to. */
function targetOf(node: Core, route: number): CallTarget {
  if ((route & ROUTE_GROUP) === 0) {
    const keyspace = node.keyspaces?.keyspaceOf(route);
    return keyspace === undefined ? {} : { keyspace };
  }
  const name = node.host.replica((route & ~ROUTE_GROUP) >>> 0)?.name;
  return name === undefined ? {} : { group: name };
}

/** The error for a command that a member has denied to this client. */
function writeDenial(node: Core, route: number): RaftKVError {
  const shard = () => node.fleet.groups.byId((route & ~ROUTE_GROUP) >>> 0)?.settings.keyspace;
  const keyspace = (route & ROUTE_GROUP) === 0 ? targetOf(node, route).keyspace : shard();
  return deniedError(denialText(node.role ?? "unknown", "write", `${keyspace ?? "unknown"}`));
}

/** The reason that a route is unavailable, if known. */
function routeUnavailableError(node: Core, route: number): RaftKVError | undefined {
  if ((route & ROUTE_GROUP) === 0) return node.keyspaces?.absence(route);
  const id = (route & ~ROUTE_GROUP) >>> 0;
  return id === FLEET_GROUP
    ? node.cluster.fleetUnavailableError()
    : groupUnavailableError(node, id);
}
