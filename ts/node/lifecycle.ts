/** The lifecycle of a node, from `activate` to `close`. */

import { AdminFunctions } from "../admin/admin.ts";
import { Dashboard } from "../admin/dashboard/dashboard.ts";
import type { Route } from "../admin/http/route.ts";
import { AdminServer } from "../admin/http/server.ts";
import type { StreamsPorts } from "../admin/http/streams.ts";
import { QueueMonitor, type QueuePorts } from "../admin/queues/monitor.ts";
import type { ManagedQueue } from "../admin/queues/ports.ts";
import { type ManagedStreams, StreamsMonitor } from "../admin/streams/monitor.ts";
import { openStorage } from "../backup/storage/open.ts";
import { RaftKVError } from "../base/errors.ts";
import { pause } from "../base/flow/deadline.ts";
import { scheduler } from "../base/flow/scheduler.ts";
import { redactedMessage, shareable } from "../base/redaction.ts";
import { checkOptions } from "../base/validation.ts";
import { asError, callError, inTurn, withOutcome } from "../calls/call.ts";
import { DIRECTORY_NAME } from "../cluster/directory/state.ts";
import type { BuildMachine } from "../cluster/groups/local-groups.ts";
import { checkNotDisplaced } from "../cluster/membership/displacement.ts";
import {
  recordJoined,
  recordNewDirectory,
  withLoopbackSecurity,
} from "../cluster/membership/loopback-security.ts";
import { hasModule } from "../cluster/placement/state.ts";
import { RaftKVEventEmitter } from "../config/logging/events.ts";
import { consoleLogger, NodeLog } from "../config/logging/node-log.ts";
import type { AdminSettings } from "../config/options/admin-settings.ts";
import { checkZone } from "../config/options/checks.ts";
import {
  checkPeerPort,
  mergeNodeOptions,
  type NodeOptions,
  type NodeSettings,
  resolveNodeOptions,
  withAbsoluteDataDir,
} from "../config/options/node-options.ts";
import { type EngineOpener, openEngine } from "../replica/addon/engine.ts";
import { RouteServer } from "./client/route-server.ts";
import { Core } from "./core/core.ts";
import { followCluster, openReplacement } from "./departed-node.ts";
import { DiskSpaceWaiter } from "./disk-space.ts";
import { Endpoint } from "./endpoint.ts";
import type { BuiltInModules } from "./keyspaces/built-in-modules.ts";
import { KeyspaceService } from "./keyspaces/keyspace-service.ts";
import { type Gateway, LocalKeyspaces } from "./keyspaces/local-keyspaces.ts";
import { rejectOpensUntilInit } from "./keyspaces/open-handler.ts";
import {
  type Activating,
  type Active,
  type Ended,
  failureOf,
  type Open,
  type State,
  untilCancelled,
} from "./lifecycle-states.ts";
import { METRICS_QUEUE_WAIT_MS, type MetricsOptions, nodeMetrics } from "./node-metrics.ts";
import { type Readiness, readinessOf } from "./readiness.ts";
import { SharedNode } from "./shared/shared-node.ts";
import { NodeAdminPorts } from "./wiring/admin-ports.ts";
import {
  type AdministeredNode,
  adminRoutes,
  dashboardServerRoutes,
} from "./wiring/admin-routes.ts";
import { dashboardSource } from "./wiring/dashboard-source.ts";
import { partSource, QUEUE_KIND, STREAMS_KIND } from "./wiring/queue-source.ts";

/** Poll interval while a leaving node waits for its calls in flight. */
const PENDING_CALLS_POLL_MS = 5;

/** Waits until all calls made through a node complete, or `close` ends them. */
async function drainCalls(core: Core): Promise<void> {
  const { controller, replicaRepair, client, reads, lookups } = core;
  // These background tasks would keep making calls.
  controller.stop();
  replicaRepair.stop();
  while (core.isOpen && client.inFlight + reads.inFlight + lookups.waiting > 0)
    await pause(PENDING_CALLS_POLL_MS);
}

/** Starts a member's keyspace service, and lets clients connect. */
async function startService({ core, keyspaces }: Gateway): Promise<KeyspaceService> {
  const service = await KeyspaceService.start(core, keyspaces);
  if (core.sharedMember === undefined) new RouteServer(core, keyspaces, service);
  return service;
}

/** Contacts nothing, since an unreachable store must not keep a node from starting. @throws `INVALID_OPTION` */
async function checkDestination({ backup }: NodeSettings): Promise<void> {
  if (backup === undefined) return;
  const storage = await openStorage(backup.to).catch((cause: unknown) => {
    const message = `backup.to cannot be used: ${asError(cause).message}`;
    throw new RaftKVError("INVALID_OPTION", message, { cause });
  });
  await storage.close();
}

/** `RaftFleet.admin` for the node that `member` returns. */
export function adminFunctions(member: () => NodeLifecycle): AdminFunctions {
  return new AdminFunctions(
    () => member().adminPorts(),
    (options) => inTurn(() => member().coreToRecover().recovery.recover(options)),
  );
}

/** What a node needs of the parts, which are in a higher layer. */
export interface Parts {
  readonly builtIns: BuiltInModules;
  openQueue(lifecycle: NodeLifecycle, name: string): ManagedQueue;
  openStreams(lifecycle: NodeLifecycle, name: string): ManagedStreams;
}

/**
 * A node's lifecycle state machine. Each transition is claimed before the first await, so
 * concurrent calls cannot open or close anything twice.
 *
 * After the node leaves a cluster that has other nodes, a client takes over without losing a call.
 * A node whose disk filled up reopens automatically.
 */
export class NodeLifecycle extends Endpoint implements AdministeredNode {
  readonly isClient = false;
  readonly events: RaftKVEventEmitter;
  readonly admin: AdminFunctions = adminFunctions(() => this);
  /** Collects no data until the node has a server that can show it. */
  readonly dashboard: Dashboard;
  /** While set, the node is not ready, and clients open their keyspaces through other members. */
  isStarting = false;
  /** Called with each newly opened core, before it has shards. */
  onJoined: ((gateway: Gateway) => void) | undefined;
  private readonly queues: QueueMonitor;
  private readonly streams: StreamsMonitor;
  private readonly owner: NodeLifecycle | undefined;
  private readonly openEngine: EngineOpener;
  // These lead to credentials and values, which a logged handle must not reveal.
  #options: NodeOptions;
  #state: State = { name: "inactive" };
  #activatedSettings: NodeSettings | undefined;
  private keepsProcessAlive = true;
  /** The number of `close` and `deactivate` calls so far. */
  private closeRequests = 0;
  /** Set until the node closes or has refused to leave. */
  private leaving: Promise<void> | undefined;
  private readonly modules: Map<string, (core: Core) => BuildMachine>;
  private readonly parts: Parts;
  private readonly diskSpace = new DiskSpaceWaiter();

  /**
   * `open` creates the engine. Simulations replace it. The member of a shared node uses the events,
   * group modules and settings of the application's lifecycle, its `owner`.
   */
  constructor(
    parts: Parts,
    options: NodeOptions,
    open: EngineOpener = openEngine,
    owner?: NodeLifecycle,
  ) {
    super();
    this.parts = parts;
    this.owner = owner;
    this.events = owner?.events ?? new RaftKVEventEmitter();
    this.modules = owner?.modules ?? new Map();
    if (owner !== undefined) this.#activatedSettings = owner.#activatedSettings;
    const active = () => (this.#state.name === "active" ? this.#state.active : undefined);
    const openQueue = (name: string) => parts.openQueue(this, name);
    this.queues = new QueueMonitor(partSource(QUEUE_KIND, () => active()?.keyspaces, openQueue));
    const openStreams = (name: string) => parts.openStreams(this, name);
    this.streams = new StreamsMonitor(
      partSource(STREAMS_KIND, () => active()?.keyspaces, openStreams),
    );
    this.dashboard = new Dashboard({
      ...dashboardSource(active, this.events, () => this.adminPorts()),
      awaited: () =>
        this.#state.name === "activating" ? this.#state.core?.cluster.awaited : undefined,
    });
    this.#options = options;
    this.openEngine = open;
  }

  /** The effective settings, or those that `activate` would use. */
  get settings(): NodeSettings {
    return this.#activatedSettings ?? resolveNodeOptions(this.#options);
  }

  /** Sets options for the next `activate`. */
  configure(options: NodeOptions): void {
    if (this.#state.name !== "inactive" && this.#state.name !== "left") {
      throw new RaftKVError("NOT_INACTIVE", "configure the node before it is activated");
    }
    const merged = mergeNodeOptions(this.#options, options);
    resolveNodeOptions(merged);
    this.#options = merged;
  }

  /** Binds or replaces a module, for this and later activations. */
  bindModule(name: string, builder: (core: Core) => BuildMachine): void {
    this.modules.set(name, builder);
    const core = this.memberCore();
    core?.groups.bind(name, builder(core));
  }

  /** Excludes a removed group's module from later activations. */
  unbindModule(name: string): void {
    this.modules.delete(name);
  }

  /** Opens the node. */
  async activate(zone: string, options: NodeOptions | undefined): Promise<void> {
    checkZone(zone);
    const settings = withAbsoluteDataDir(
      resolveNodeOptions(mergeNodeOptions(this.#options, options)),
    );
    checkPeerPort(settings);
    const { closeRequests } = this;
    while (this.#state.name === "closing" || this.#state.name === "left") {
      if (this.#state.name === "closing") await this.#state.done;
      else await this.closeAfterCalls(this.#state.client.core);
    }
    // A `deactivate` overtaken by `close` would close the newly opened node when it finishes.
    if (this.#state.name === "inactive" && this.leaving) await this.leaving.catch(() => undefined);
    if (closeRequests !== this.closeRequests) throw callError("CLOSED", "not applied", {});
    if (this.#state.name !== "inactive") {
      throw new RaftKVError("NOT_INACTIVE", "this node is active already; deactivate it first");
    }
    this.#activatedSettings = settings;
    await this.activating((state) =>
      settings.shared ? this.openShared(zone, settings, state) : this.open(zone, settings, state),
    );
  }

  /** Opens the member of a shared node, and calls `locked` once it holds the data directory. */
  activateMember(zone: string, settings: NodeSettings, locked: () => void): Promise<void> {
    return this.activating((state) => {
      state.onLocked = locked;
      return this.open(zone, settings, state);
    });
  }

  /** Whether the node is completely closed. */
  get isInactive(): boolean {
    return this.#state.name === "inactive";
  }

  /** Leaves the cluster and closes the node. See `RaftFleet.deactivate`. @throws `NOT_ACTIVE` */
  async deactivate(): Promise<void> {
    this.closeRequests++;
    if (this.#state.name === "closing") return this.#state.done;
    if (this.#state.name === "inactive" || this.#state.name === "left") this.active();
    if (this.settings.shared) {
      if (this.settings.listen === undefined) return this.closeAll();
      const message =
        "a shared node cannot leave its cluster, because its next process would rejoin. Call " +
        "close(), or stop all processes and deactivate the node from one without the shared option";
      throw new RaftKVError("INVALID_OPTION", message, { outcome: "not applied" });
    }
    this.leaving ??= this.leave();
    await this.leaving;
  }

  /** Closes the node, which remains a cluster member. Idempotent, also for concurrent calls. */
  close(): Promise<void> {
    this.closeRequests++;
    return this.closeAll();
  }

  private async closeAll(): Promise<void> {
    if (this.#state.name === "activating") await this.cancel(this.#state);
    const state = this.#state;
    if (state.name === "closing") {
      await state.draining?.close();
      await state.done;
      if (this.#state !== state.next || state.next.name === "inactive") return;
      return this.closeAll();
    }
    if (state.name === "left") {
      await this.closing(this.delays.before(state.client, () => state.client.core.close()));
    } else if (state.name === "active") {
      await this.closing(this.delays.before(state.active, () => this.shutDown(state.active)));
    }
  }

  /** Makes an open node keep the process alive. */
  ref(): void {
    this.keepsProcessAlive = true;
    this.activeCore()?.engine.ref();
  }

  /** Lets the process exit although the node is open. */
  unref(): void {
    this.keepsProcessAlive = false;
    this.activeCore()?.engine.unref();
  }

  /** The active node, if there is one. */
  activeCore(): Core | undefined {
    return this.#state.name === "active" ? this.#state.active.core : undefined;
  }

  /** The core that holds this process's replicas, if there is one. */
  memberCore(): Core | undefined {
    return (this.shared?.member.lifecycle ?? this).activeCore();
  }

  private get shared(): SharedNode | undefined {
    const state = this.#state;
    if (state.name === "activating") return state.shared;
    return state.name === "active" ? state.active.shared : undefined;
  }

  /** The node or client that serves commands and queries. @throws `NOT_ACTIVE` */
  gateway(): Gateway {
    return this.gatewayIfAny() ?? this.active();
  }

  /** The active node. @throws `NOT_ACTIVE` */
  core(): Core {
    return this.active().core;
  }

  /** The node, active or still waiting for the fleet's leader. @throws `NOT_ACTIVE` */
  coreToRecover(): Core {
    if (this.shared !== undefined) return this.shared.member.coreToRecover();
    const state = this.#state;
    const waiting = state.name === "activating" ? state.core : undefined;
    return waiting?.cluster.isKnown ? waiting : this.core();
  }

  /** The node's keyspaces, bound before or after `init`. @throws `NOT_ACTIVE` */
  keyspaces(): LocalKeyspaces {
    return this.active().keyspaces;
  }

  /** The admin ports of the active node. @throws `NOT_ACTIVE` */
  adminPorts(): QueuePorts & StreamsPorts {
    const { core, keyspaces } = this.active();
    const ports = new NodeAdminPorts(core, keyspaces, () => this.service());
    return Object.assign(ports, { queues: this.queues, streams: this.streams });
  }

  /** Starts the keyspace service. Repeated calls share one start. */
  init(): Promise<KeyspaceService> {
    const active = this.active();
    if (active.service === undefined) {
      const service = startService(active);
      active.service = service;
      service.catch(() => {
        if (active.service === service) active.service = undefined;
      });
    }
    return active.service;
  }

  /** The node's keyspace service, also while `close` waits for work. @throws `NOT_ACTIVE` before `init` */
  async service(): Promise<KeyspaceService> {
    await scheduler.yieldIfDue();
    const { gateway } = this.delays;
    const { service } = gateway !== undefined && "service" in gateway ? gateway : this.active();
    if (service === undefined) {
      throw new RaftKVError("NOT_ACTIVE", "call RaftKV.init() first", { outcome: "not applied" });
    }
    return service;
  }

  /** The operations on whole keyspaces. @throws `NOT_ACTIVE` before `init` */
  access(): Promise<KeyspaceService> {
    return this.service();
  }

  /** For operations that a client does not offer. */
  member(): this {
    return this;
  }

  /** The active node's metrics. @throws `NOT_ACTIVE` */
  async metrics(options: MetricsOptions = {}): Promise<string> {
    checkOptions(options, ["shards"], "option of metrics");
    const [queues, streams] = await Promise.all([
      this.queues.read(METRICS_QUEUE_WAIT_MS),
      this.streams.read(METRICS_QUEUE_WAIT_MS),
    ]);
    const { core, keyspaces } = this.active();
    return nodeMetrics(core, keyspaces, queues, streams, options);
  }

  /** Readiness in any lifecycle state. */
  readiness(): Readiness {
    const core = this.activeCore();
    if (core !== undefined) return this.shared?.readiness() ?? readinessOf(core, this.isStarting);
    const { name } = this.#state;
    return { ready: false, reasons: [`the node ${name === "left" ? "has" : "is"} ${name}`] };
  }

  /**
   * Starts an admin server, which the caller must close. Without its own certificates, it derives
   * them from the node's secret.
   */
  async serve(settings: AdminSettings): Promise<AdminServer> {
    const { secret, roles } = this.settings;
    if (secret === undefined || settings.tls !== undefined) {
      return this.listen(settings, adminRoutes(this), roles);
    }
    // Inherit instead of spreading, which would drop the non-enumerable tokens.
    const tls = { value: await secret.certificates() };
    const secured: AdminSettings = Object.create(settings, { tls });
    return this.listen(secured, adminRoutes(this), roles);
  }

  /** Starts a dashboard-only server, which the caller must close. */
  serveDashboard(settings: AdminSettings, hasData: boolean): Promise<AdminServer> {
    return this.listen(settings, dashboardServerRoutes(this, hasData));
  }

  private async listen(
    settings: AdminSettings,
    routes: readonly Route[],
    roles?: NodeSettings["roles"],
  ): Promise<AdminServer> {
    const { logger = consoleLogger("admin"), logLevel } = this.settings;
    const server = await AdminServer.listen(settings, routes, roles);
    server.saveToken((message) => new NodeLog(logger, logLevel).write("warn", message));
    this.dashboard.enable();
    return server;
  }

  /** The address of the server started by the `admin` option, or `null`. */
  get adminAddress(): string | null {
    if (this.shared !== undefined) return this.shared.adminAddress;
    return this.#state.name === "active" ? (this.#state.active.server?.address ?? null) : null;
  }

  protected gatewayIfAny(): Gateway | undefined {
    const state = this.#state;
    if (state.name === "active") return state.active;
    const ended = state.name === "closing" ? state.next : state;
    return ended.name === "left" ? ended.client : this.delays.gateway;
  }

  private active(): Active {
    const state = this.#state;
    if (state.name === "active") return state.active;
    const failure = failureOf(state);
    if (failure !== undefined) throw withOutcome(failure, "not applied");
    const closing = state.name === "closing";
    throw new RaftKVError(
      closing ? "CLOSED" : "NOT_ACTIVE",
      closing
        ? "the node is closing"
        : "the node is not active: call RaftFleet.activate first. If it or its store was closed, open it again",
      { outcome: "not applied" },
    );
  }

  /** Stays in the activating state until `open` settles. */
  private async activating(
    open: (state: Activating) => Promise<void>,
    failure?: RaftKVError,
  ): Promise<void> {
    const cancel = new AbortController();
    const done = Promise.resolve();
    const state: Activating = { name: "activating", done, core: undefined, cancel, failure };
    this.#state = state;
    state.done = open(state);
    await state.done;
  }

  private async open(zone: string, settings: NodeSettings, state: Activating): Promise<void> {
    let server: AdminServer | undefined;
    try {
      await checkDestination(settings);
      // Start this first, so that probes are answered while the node waits for peers.
      if (settings.admin !== undefined) server = await this.serve(settings.admin);
      const gateway = await this.join(zone, await withLoopbackSecurity(settings), state);
      this.setActive({ ...gateway, server, service: undefined });
    } catch (error) {
      await server?.close();
      this.#state = { name: "inactive" };
      throw error;
    }
  }

  /** Opens this process's client of a shared node, and the member if the directory is free. */
  private async openShared(zone: string, settings: NodeSettings, state: Activating): Promise<void> {
    let core: Core | undefined;
    try {
      await checkDestination(settings);
      const secured = await withLoopbackSecurity(settings);
      const inMemory = { ...secured, dataDir: ":memory:" };
      core = await Core.openAlone(zone, inMemory, this.events, [], this.openEngine);
      const client = {
        core,
        keyspaces: new LocalKeyspaces(core, { holdsLeases: true, builtIns: this.parts.builtIns }),
      };
      const shared = new SharedNode(
        client,
        secured,
        new NodeLifecycle(this.parts, {}, this.openEngine, this),
      );
      state.shared = shared;
      recordNewDirectory(settings);
      await shared.start(state.cancel.signal);
      for (const name of this.modules.keys()) core.modules.add(name);
      await shared.member.bind([...core.modules]);
      if (!this.keepsProcessAlive) core.engine.unref();
      this.setActive({ ...client, shared, server: undefined, service: undefined });
    } catch (error) {
      try {
        await (state.shared ?? core)?.close();
      } finally {
        this.#state = { name: "inactive" };
      }
      throw error;
    }
  }

  /** Joins the cluster and binds the groups' modules. */
  private async join(zone: string, settings: NodeSettings, state: Activating): Promise<Gateway> {
    checkNotDisplaced(settings);
    const modules = [...this.modules.keys()];
    const opened = (core: Core) => {
      state.core = core;
      recordNewDirectory(settings, core.engine.identity().cluster === 0);
      state.onLocked?.();
      if (state.cancel.signal.aborted) core.cluster.cancelJoining();
    };
    const core = await Core.open(zone, settings, this.events, modules, opened, this.openEngine);
    // A node without peers that 0.4.0 left open has no rolling upgrade to wait for.
    const isAlone = core.fleet.nodes.size === 1 && settings.seeds.length === 0 && !settings.shared;
    if (settings.isInOpenCluster && isAlone) {
      core.log("warn", "this node has no peers, so from now on its port admits only this user");
      await core.close();
      const { isInOpenCluster: _, ...closed } = { ...settings, insecure: false };
      return this.join(zone, await withLoopbackSecurity(closed), state);
    }
    recordJoined(settings);
    const keyspaces = new LocalKeyspaces(core, { builtIns: this.parts.builtIns });
    this.onJoined?.({ core, keyspaces });
    keyspaces.isStarting = () => (this.owner ?? this).isStarting;
    rejectOpensUntilInit(core);
    for (const [name, builder] of this.modules) core.groups.bind(name, builder(core));
    core.groups.reconcile();
    if (!this.keepsProcessAlive) core.engine.unref();
    return { core, keyspaces };
  }

  private setActive(active: Active): void {
    this.#state = { name: "active", active };
    this.dashboard.start();
    active.core.onceFull(() => this.reopenWhenSpaceIsFree(active));
    void active.core.cluster.displacement.displaced.then((why) => this.stopDisplaced(active, why));
    if (active.service === undefined) this.initWhenLeadingDirectory(active);
  }

  /** Closes at once, without waiting for the application's work, which would get wrong answers. */
  private async stopDisplaced(active: Active, cause: RaftKVError): Promise<void> {
    const { core } = active;
    if (this.activeCore() !== core) return;
    // Background loops end on this code.
    const failure = shareable(new RaftKVError("NOT_ACTIVE", cause.message, { cause }));
    const shutdown = this.shutDown(active, () => core.cluster.displacement.relayed());
    await this.closing(shutdown, { name: "inactive", failure }).catch((error: unknown) =>
      core.log("warn", `could not close the node: ${redactedMessage(error)}`),
    );
  }

  /**
   * Other members may make this node a voter of the directory before the application calls `init`.
   * As its leader, the node has to run the workflows. The service replaces these callbacks.
   */
  private initWhenLeadingDirectory(active: Active): void {
    const { core, keyspaces } = active;
    const check = () => {
      if (active.service !== undefined || this.activeCore() !== core) return;
      const own = core.fleet.nodes.get(core.nodeId);
      const leads = core.host.replica(core.group(DIRECTORY_NAME)?.id ?? 0)?.leading;
      if (!leads || own === undefined || !hasModule(own, DIRECTORY_NAME)) return;
      this.init().catch((error: unknown) => core.warn("could not lead the directory", error));
    };
    keyspaces.onDirectoryLeader = keyspaces.onDirectoryChange = check;
    check();
  }

  /** Reopens the node once its full disk has free space. */
  private async reopenWhenSpaceIsFree(former: Active): Promise<void> {
    const { settings, storageFailure } = former.core;
    const isActive = () => this.#state.name === "active" && this.#state.active === former;
    await this.diskSpace.wait(settings.dataDir, isActive, true);
    if (!isActive()) return;
    await this.activating((state) => this.reopen(former, state), storageFailure);
  }

  private async reopen(former: Active, state: Activating): Promise<void> {
    const { core, server } = former;
    const { signal } = state.cancel;
    try {
      await this.stop(former);
      const enter = () => this.rejoin(former, state);
      const next = await this.diskSpace.open(core.settings.dataDir, enter, signal);
      next.core.log("info", "the disk has free space again, and the node has reopened");
      this.setActive({ ...next, server });
    } catch (error) {
      await server?.close();
      this.#state = { name: "inactive" };
      const what = "the node could not be reopened; activate it";
      const message = `${what}: ${asError(error).message}`;
      const warning = new RaftKVError("NOT_ACTIVE", message, { cause: error });
      if (!signal.aborted)
        core.emitWarning(shareable(warning, `${what}: ${redactedMessage(error)}`));
    }
  }

  /** Rejoins the cluster and restores the previous bindings and services. */
  private async rejoin({ core, keyspaces, service }: Active, state: Activating) {
    const next = await this.join(core.zone, core.settings, state);
    try {
      await untilCancelled(state, next.keyspaces.bindAll(keyspaces));
      const started = service && startService(next);
      if (started !== undefined) await untilCancelled(state, started);
      return { ...next, service: started };
    } catch (error) {
      await next.core.close();
      throw error;
    }
  }

  /** Stops an activation from waiting for other nodes. It may still succeed. */
  private async cancel(activating: Activating): Promise<void> {
    activating.cancel.abort();
    activating.core?.cluster.cancelJoining();
    await activating.done.catch(() => undefined);
  }

  private async leave(): Promise<void> {
    const state = this.#state;
    try {
      if (state.name === "activating") await this.cancel(state);
      const core = this.activeCore();
      const begun = () => state.name === "active" && followCluster(state.active);
      await core?.cluster.leaving.leave(begun).catch((error: unknown) => {
        if (state.name !== "activating") throw error;
        // The application deactivated during activation, so the node must not stay open.
        core.warn("the node was closed without leaving its cluster", error);
      });
      if (state.name === "active" && state.active.core.cluster.leaving.clusterContinues)
        return await this.replaceWithClient(state);
    } finally {
      this.leaving = undefined;
    }
    await this.closeAll();
  }

  /** Replaces a departed node with a client, without losing any call. */
  private async replaceWithClient(state: Open): Promise<void> {
    const { active } = state;
    const client = await openReplacement(active, this.openEngine).catch((error: unknown) => {
      active.core.warn("could not open a client for the cluster that this node has left", error);
      return undefined;
    });
    if (this.#state !== state) {
      await client?.core.close();
      return this.closeAll();
    }
    client?.core.client.follow(active.core.client);
    const shutdown = this.shutDown(active, () => drainCalls(active.core));
    await this.closing(shutdown, client && { name: "left", client }, active.core);
  }

  /** Closes a client once all its calls are answered. */
  private closeAfterCalls(client: Core): Promise<void> {
    const shutdown = drainCalls(client).then(() => client.close());
    return this.closing(shutdown, undefined, client);
  }

  /** Stays in the closing state until `shutdown` settles. */
  private async closing(
    shutdown: Promise<void>,
    next: Ended = { name: "inactive" },
    draining?: Core,
  ): Promise<void> {
    const done = shutdown.finally(() => {
      this.#state = next;
    });
    this.#state = { name: "closing", done, next, draining };
    await done;
  }

  /** Closes the node and its admin server. `last` runs before the core closes. */
  private async shutDown(active: Active, last?: () => Promise<void>): Promise<void> {
    this.dashboard.stop();
    try {
      const lastPoint = active.core.restorePoints?.finish();
      if (lastPoint !== undefined) await lastPoint;
      await this.stop(active, last);
    } finally {
      await active.server?.close();
    }
  }

  private async stop({ core, service, shared }: Active, last?: () => Promise<void>): Promise<void> {
    // Awaited last: a pending start may wait for other nodes until the core closes.
    const stopping = service?.then(
      (running) => running.close(),
      () => undefined,
    );
    await last?.();
    await (shared ?? core).close();
    await stopping;
  }
}
