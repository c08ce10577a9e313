/** The `RaftFleet` API. */

import type { AdminFunctions } from "../../admin/admin.ts";
import { dashboardUrl } from "../../admin/dashboard/url.ts";
import type { GroupWithoutLeader } from "../../admin/reports/group-survey.ts";
import type { RecoverOptions } from "../../admin/types.ts";
import { copyArgument, encodeQuery } from "../../base/codec/argument.ts";
import { copyOptions } from "../../base/copy-options.ts";
import { RaftKVError } from "../../base/errors.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import {
  checkElectionTimeout,
  checkOverrides,
  OVERRIDE_NAMES,
  pickOverrides,
} from "../../base/group-overrides.ts";
import { checkNames, isRecord, validateInput } from "../../base/validation.ts";
import { CLEANUP, guardArguments } from "../../calls/argument-guards.ts";
import { type CallSettings, callError, inTurn, OWN_CALL, queryError } from "../../calls/call.ts";
import { keyspaceOfShardName, wasShardName } from "../../cluster/directory/state.ts";
import { mayBeServed } from "../../cluster/groups/availability.ts";
import { HookedMachine, isApplicationMachine } from "../../cluster/groups/hooked-machine.ts";
import { groupModule, isApplicationGroup, isNativeGroup } from "../../cluster/placement/group.ts";
import type { RecoveryResult } from "../../cluster/recovery/result.ts";
import { reportHookFailure } from "../../config/logging/hook-failures.ts";
import {
  type AdminOptions,
  type DashboardOptions,
  resolveAdmin,
  resolveDashboard,
} from "../../config/options/admin-options.ts";
import {
  type CallOptions,
  type CommandOptions,
  resolveCallOptions,
  resolveCommandOptions,
} from "../../config/options/call-options.ts";
import {
  checkDataModule,
  checkGroupName,
  checkInitialState,
  checkReplicas,
} from "../../config/options/checks.ts";
import type { NodeOptions } from "../../config/options/node-options.ts";
import {
  checkGroupOptions,
  type GroupConfig,
  type GroupOptions,
} from "../../config/options/raft-options.ts";
import { resultValue } from "../../replica/host/replica.ts";
import type { DataHook, DataModule } from "../../replica/machine/data-module.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import {
  addApplicationGroup,
  commandGroup,
  findGroup,
  notFound,
  readGroup,
} from "../consensus-groups/application-groups.ts";
import { NativeGroup } from "../consensus-groups/native-group.ts";
import type { Core } from "../core/core.ts";
import {
  allGroupsLookup,
  BRIEF_LOOKUP,
  continueAfter,
  groupLookup,
} from "../keyspaces/name-lookups.ts";
import { adminFunctions, type NodeLifecycle } from "../lifecycle.ts";
import type { MetricsOptions } from "../node-metrics.ts";
import type { Readiness } from "../readiness.ts";
import { COMMAND_TRACES, QUERY_TRACES } from "../traces.ts";
import { createNodeContext } from "../wiring/shard-context.ts";
import type { NodeOrClient } from "./keyspace-resolver.ts";

/** A running admin server. */
export interface RunningAdminServer {
  /** The `host:port` on which it listens. */
  readonly address: string;
  /** Stops the server. Idempotent. */
  close(): Promise<void>;
}

/** A running dashboard server. */
export interface RunningDashboard extends RunningAdminServer {
  /** The URL to open. Any token is in the fragment, which browsers do not send. */
  readonly url: string;
}

/** Rejects a name that belongs to a current or future shard. */
function checkNoShardName(core: Core, name: string): void {
  const keyspace = keyspaceOfShardName(name);
  if (keyspace === undefined || !core.keyspaces?.isRegistered(keyspace)) return;
  const message = `the group name ${name} is reserved for a shard of the keyspace ${keyspace}`;
  throw new RaftKVError("ALREADY_ADDED", message, { group: name, keyspace });
}

/** Runs `proceed` once this process knows the group, or that it does not exist. */
function afterLookup<T>(
  core: Core,
  name: string,
  call: CallSettings,
  proceed: (rest: CallSettings) => T | Promise<T>,
): T | Promise<T> {
  checkGroupName(name);
  if (core.group(name) !== undefined) return proceed(call);
  return continueAfter(core, groupLookup(core, name), call, proceed);
}

/**
 * Manages a node's lifecycle, its cluster membership and standalone consensus groups.
 *
 * Methods reject with a `RaftKVError`. Those that need an active node reject with `NOT_ACTIVE`
 * before `activate` and after `close`.
 */
export class RaftFleetFunctions {
  /** Administrative operations. Each is also a command of `npx raft-kv`. */
  readonly admin: AdminFunctions;
  private readonly endpoint: NodeOrClient;
  /** Bound modules and hooks, by group name. */
  private readonly bound = new Map<string, { readonly module: unknown; readonly hook: unknown }>();

  constructor(endpoint: NodeOrClient) {
    this.endpoint = endpoint;
    this.admin = endpoint.isClient ? adminFunctions(() => endpoint.member()) : endpoint.admin;
  }

  /** @throws `ACCESS_DENIED` on a client */
  private get lifecycle(): NodeLifecycle {
    return this.endpoint.member();
  }

  /**
   * Opens this node and joins its cluster, or starts a new one. Resolves when the node can serve.
   *
   * @param zone - The node's failure domain. Replicas are spread across zones.
   * @param options - Override `configure` or `createNode`, environment variables and defaults.
   * @throws `NOT_INACTIVE` if the node is active or activating.
   * @throws `INVALID_ZONE` or `INVALID_OPTION` for invalid arguments.
   * @throws `DATA_DIR_LOCKED`, `DATA_CORRUPTED` or `STORAGE_FAILED` if storage cannot be opened.
   * @example
   * ```ts
   * await RaftFleet.activate("zone-a", { dataDir: "./data" });
   * await RaftKV.init();
   * ```
   */
  async activate(zone: string, options?: NodeOptions): Promise<void> {
    await inTurn(() => this.lifecycle.activate(zone, options));
  }

  /**
   * Closes this node for a restart. It transfers leadership but remains a cluster member;
   * `activate` with the same data directory rejoins. Idempotent, also for concurrent calls.
   *
   * Await your calls first: those in flight may reject with `CLOSED`, and later ones reject with
   * `NOT_ACTIVE`. A pending `activate` is cancelled, and a `deactivate` that is still waiting for
   * other nodes rejects with `CLOSED`. Locks, jobs and scheduled runs get up to one second to
   * finish (see `Keyspace.delayClose`).
   */
  async close(): Promise<void> {
    await inTurn(() => this.endpoint.close());
  }

  /**
   * Removes this node from its cluster permanently. For a restart, use `close` instead.
   *
   * Moves its replicas to the remaining nodes, if any, and closes it. Those nodes serve this
   * process's commands and queries until `close`. The data directory is kept and can be activated
   * again. A pending `activate` is cancelled, and concurrent calls share one operation.
   *
   * @throws `NOT_ACTIVE` if the node is inactive.
   * @throws `MODULE_NOT_BOUND` if no other node can take over one of its groups.
   * @throws `INVALID_OPTION` if the node has both `shared` and `listen`.
   * @throws `TIMEOUT` if the node was declared lost and is not readmitted within 30 s.
   */
  async deactivate(): Promise<void> {
    // As an event handler it receives arbitrary arguments, so only a node name is rejected.
    const node: unknown = arguments[0];
    if (typeof node === "string" && node.startsWith("node-") && node !== this.core().nodeName) {
      const message = `deactivate() removes the calling node. Call it on ${node}, or use admin.drain(node).`;
      throw new RaftKVError("INVALID_OPTION", message, { outcome: "not applied" });
    }
    await inTurn(() => this.lifecycle.deactivate());
  }

  /**
   * Lists the cluster's active nodes.
   *
   * @returns Node names by zone.
   */
  async activeNodes(): Promise<Record<string, string[]>> {
    const core = await this.coreAfterYield();
    const zones = new Map<string, string[]>();
    for (const { name, zone, state } of core.fleet.nodes.values()) {
      if (state !== "active") continue;
      zones.getOrInsert(zone, []).push(name);
    }
    return Object.fromEntries(zones);
  }

  /**
   * Identifies this node.
   *
   * @returns Its name in the cluster.
   */
  async nodeName(): Promise<string> {
    const core = await this.coreAfterYield();
    return core.nameOf(core.memberId);
  }

  /**
   * Lists the nodes that this node cannot reach.
   *
   * @returns The time at which each became unreachable, by node name.
   */
  async unreachableNodes(): Promise<Record<string, Date>> {
    const core = await this.coreAfterYield();
    const since = core.controller.unreachableNodes();
    return Object.fromEntries([...since].map(([node, date]) => [core.nameOf(node), date]));
  }

  /**
   * Adds a consensus group: a single replicated value with its own commands and queries. Resolves
   * when the group can be called from this node.
   *
   * @param name - The group's name, unique in the cluster.
   * @param replicas - The target replica count, capped by the number of nodes.
   * @param config - The module, an optional hook, and overrides of node options.
   * @throws `ALREADY_ADDED` if the group exists. The module is still bound, as by
   *   `bindGroupModule`.
   * @throws `CLEANUP_ONGOING` if a group of this name is still being removed.
   * @throws `MODULE_NOT_BOUND` if this node is drained and no other has the module.
   * @throws `NO_LEADER` if too few members are reachable for a majority of its replicas.
   * @throws `INVALID_MODULE`, `INVALID_ARGUMENT` or `INVALID_OPTION` for invalid arguments.
   * @example
   * ```ts
   * const module: DataModule<number, number, number, null, number> = {
   *   init: () => 0,
   *   command: (last, step) => [last + step, last + step],
   *   query: (last) => last,
   * };
   * await RaftFleet.addConsensusGroup("sequence", 3, { module });
   * await RaftFleet.command("sequence", 1);
   * ```
   */
  async addConsensusGroup<State, Arg, Ret, QArg, QRet>(
    name: string,
    replicas: number,
    config: GroupConfig<State, Arg, Ret, QArg, QRet>,
  ): Promise<void> {
    await inTurn(() => this.addGroup(name, replicas, config));
  }

  private async addGroup<State, Arg, Ret, QArg, QRet>(
    name: string,
    replicas: number,
    config: GroupConfig<State, Arg, Ret, QArg, QRet>,
  ): Promise<void> {
    const core = this.core();
    checkGroupName(name);
    checkReplicas(replicas, "INVALID_ARGUMENT");
    const { module, hook, ...own } = validateInput("INVALID_ARGUMENT", "The third argument", () => {
      if (!isRecord(config)) {
        throw new RaftKVError("INVALID_ARGUMENT", "the third argument must be { module, hook? }");
      }
      checkNames("part of a group's config", config, ["module", "hook", ...OVERRIDE_NAMES]);
      return { module: config.module, hook: config.hook, ...pickOverrides(config) };
    });
    checkDataModule(module, hook);
    checkInitialState(module);
    checkOverrides(own);
    checkElectionTimeout(core.settings, own);
    checkNoShardName(core, name);
    this.bind(name, module, hook);
    await core.announce([groupModule(name)]);
    await addApplicationGroup(core, name, replicas, own);
  }

  /**
   * Removes a group and its data. Calls in flight reject with `NOT_FOUND`. The module stays bound
   * on active nodes, so each must rebind if the name is reused with a different module.
   *
   * @param name - The group's name.
   * @throws `NOT_FOUND` if the group does not exist.
   */
  async removeConsensusGroup(name: string): Promise<void> {
    const core = await this.coreAfterYield();
    await afterLookup(core, name, OWN_CALL, () => findGroup(core, name));
    await core.fleetCommand({ type: "removeGroup", name });
    // Affects later activations only. Until then, the fleet relies on this node's module.
    this.lifecycle.unbindModule(groupModule(name));
    this.bound.delete(name);
    core.groups.reconcile();
  }

  /**
   * Reconfigures a group online. Replicas are added or removed in the background, one at a time.
   *
   * @param name - The group's name.
   * @param options - The settings to change.
   * @throws `INVALID_OPTION` or `NOT_FOUND`.
   */
  async setConsensusGroupOptions(name: string, options: GroupOptions): Promise<void> {
    const own = copyOptions(options);
    const core = await this.coreAfterYield();
    const group = await afterLookup(core, name, OWN_CALL, () => findGroup(core, name));
    const changed = checkGroupOptions(own, group);
    checkElectionTimeout(core.settings, changed);
    await core.fleetCommand({ type: "setGroupOptions", groups: [group.id], ...changed });
  }

  /**
   * Lists the groups added with `addConsensusGroup`.
   *
   * @returns The target replica count by group name.
   */
  async consensusGroups(): Promise<Record<string, number>> {
    const core = await this.coreAfterYield();
    await core.lookups.after(allGroupsLookup(core), BRIEF_LOOKUP, () => undefined);
    const groups = core.fleet.groups
      .values()
      .filter((group) => group.state === "active" && isApplicationGroup(group));
    return Object.fromEntries(groups.map(({ name, replicas }) => [name, replicas]));
  }

  /**
   * Binds a module to a group that was added by another node or in an earlier run. May be called
   * before `activate`. Rebinding takes effect on this node from the next command; binding the same
   * module without a hook changes nothing.
   *
   * @param name - The group's name.
   * @param module - The group's `init`, `command` and `query` functions.
   * @param hook - Callbacks that run on the leader.
   * @throws `INVALID_ARGUMENT` or `INVALID_MODULE`.
   */
  async bindGroupModule<State, Arg, Ret, QArg, QRet>(
    name: string,
    module: DataModule<State, Arg, Ret, QArg, QRet>,
    hook?: DataHook<State, Arg, Ret, QArg, QRet>,
  ): Promise<void> {
    checkGroupName(name);
    this.bind(name, module, hook);
    const core = this.lifecycle.activeCore();
    await core?.announce([groupModule(name)]);
    core?.groups.reconcile();
    await scheduler.yieldIfDue();
  }

  /**
   * Updates a group's value. The command is linearizable, durable and applied exactly once.
   *
   * @param group - The group's name.
   * @param arg - The argument for the module's `command`.
   * @param options - Timeout, retries, abort signal and idempotency key.
   * @returns The module's result, once the change is committed.
   * @throws `NOT_FOUND`, `MODULE_NOT_BOUND`, or as `RaftKV.command`.
   */
  async command(group: string, arg: unknown, options?: CommandOptions): Promise<unknown> {
    try {
      const call = resolveCommandOptions(options);
      if (!COMMAND_TRACES.hasSubscribers) return this.send(group, arg, call);
      const trace = this.endpoint.trace("command", { group }, undefined, arg);
      return COMMAND_TRACES.run(trace, call, (traced) => this.send(group, arg, traced));
    } catch (error) {
      return this.endpoint.refuseCommand(error);
    }
  }

  private async send(group: string, arg: unknown, call: CallSettings): Promise<unknown> {
    try {
      // Copy before the first await, since the caller may mutate the argument.
      const argument = copyArgument(arg);
      const core = await this.gatewayAfterYield();
      return afterLookup(core, group, call, (rest) => this.submit(core, group, argument, rest));
    } catch (error) {
      return this.endpoint.refuseCommand(error);
    }
  }

  private submit(
    core: Core,
    group: string,
    argument: unknown,
    call: CallSettings,
  ): Promise<unknown> {
    try {
      const found = findGroup(core, group);
      if (call.id !== undefined && !isNativeGroup(found)) {
        const message = `group ${group} was created by raft-kv 0.1.0 and has no idempotency keys: omit "id"`;
        throw new RaftKVError("INVALID_ID", message, { group, outcome: "not applied" });
      }
      if (!mayBeServed(core, found)) throw callError("MODULE_NOT_BOUND", "not applied", { group });
      // Not awaited: from here the client counts failures, and waits for a replica in call order.
      return commandGroup(core, found, argument, call);
    } catch (error) {
      return this.endpoint.refuseCommand(error);
    }
  }

  /**
   * Reads a group's value. Linearizable unless `consistency` is `"stale"`.
   *
   * @param group - The group's name.
   * @param arg - The argument for the module's `query`.
   * @param options - Timeout, retries, abort signal and consistency.
   * @returns The module's result.
   * @throws `NOT_FOUND`, `MODULE_NOT_BOUND`, or as `RaftKV.query`.
   */
  async query(group: string, arg: unknown, options?: CallOptions): Promise<unknown> {
    return this.traced(group, arg, resolveCallOptions(options));
  }

  private traced(group: string, arg: unknown, call: CallSettings): Promise<unknown> {
    if (!QUERY_TRACES.hasSubscribers) return this.sendQuery(group, arg, call);
    const trace = this.endpoint.trace("query", { group }, undefined, arg);
    return QUERY_TRACES.run(trace, call, (traced) => this.sendQuery(group, arg, traced));
  }

  private async sendQuery(group: string, arg: unknown, call: CallSettings): Promise<unknown> {
    const request = encodeQuery(arg);
    const core = await this.gatewayAfterYield();
    if (call.signal?.aborted) throw callError("ABORTED", "not applied", { group });
    const rest = await afterLookup(core, group, call, (it) => it);
    const found = findGroup(core, group);
    if (!mayBeServed(core, found)) throw callError("MODULE_NOT_BOUND", "not applied", { group });
    const result = await readGroup(core, found, request, rest);
    if (result instanceof Refusal) throw queryError(result, { group });
    return resultValue(result);
  }

  /**
   * Reads a group's value from the local replica, or from any replica if this node has none.
   *
   * @param group - The group's name.
   * @param arg - The argument for the module's `query`.
   * @param options - Timeout, retries and abort signal.
   * @returns The module's result, which may be stale.
   * @throws The same errors as `query`.
   */
  async queryNonLeader(group: string, arg: unknown, options?: CallOptions): Promise<unknown> {
    return this.traced(group, arg, { ...resolveCallOptions(options), consistency: "stale" });
  }

  /**
   * Finds a group's leader.
   *
   * @param group - The name of a consensus group or shard.
   * @returns The leader's node name, or `null` if none is known or the shard was merged away.
   * @throws `NOT_FOUND` if the group does not exist.
   */
  async whereisLeader(group: string): Promise<string | null> {
    const core = await this.coreAfterYield();
    const found = await afterLookup(core, group, OWN_CALL, () => core.group(group));
    if (found === undefined) {
      const { directory } = this.lifecycle.gateway().keyspaces;
      if (directory !== undefined && wasShardName(directory, group)) return null;
      throw notFound(group);
    }
    const leader = await core.reads.leader(found.id, OWN_CALL);
    return leader === 0 ? null : core.nameOf(leader);
  }

  /**
   * Finds the groups, including shards, that have no leader among the reachable nodes.
   *
   * @returns Each group with the state of its voters, system groups first.
   */
  async findConsensusGroupsWithNoEstablishedLeader(): Promise<GroupWithoutLeader[]> {
    return (await this.coreAfterYield()).survey.groupsWithoutLeader();
  }

  /**
   * Finds the leaderless group that should be repaired first.
   *
   * @returns That group, or `null` if every group has a leader.
   */
  async findConsensusGroupWithNoEstablishedLeader(): Promise<GroupWithoutLeader | null> {
    return (await this.findConsensusGroupsWithNoEstablishedLeader())[0] ?? null;
  }

  /**
   * Collects this node's metrics, as served at the admin server's `/metrics`. They contain no keys.
   * On a client, they cover its own calls.
   *
   * @param options - Whether to include per-shard series.
   * @returns The metrics in the Prometheus text format.
   * @throws `NOT_ACTIVE` or `INVALID_OPTION`.
   */
  async metrics(options?: MetricsOptions): Promise<string> {
    await scheduler.yieldIfDue();
    return this.endpoint.metrics(options);
  }

  /**
   * Checks that this node has joined its cluster, its groups have leaders, and its replicas have
   * caught up since startup and are not far behind.
   *
   * @returns Whether the node is ready, and the reasons if it is not.
   */
  async readiness(): Promise<Readiness> {
    await scheduler.yieldIfDue();
    return this.endpoint.readiness();
  }

  /** @internal Keeps the node unready until `startUp` succeeds. Used by `raft-kv serve`. */
  async unreadyDuring(startUp: () => Promise<void>): Promise<void> {
    this.lifecycle.isStarting = true;
    await startUp();
    this.lifecycle.isStarting = false;
  }

  /**
   * Starts an admin server on the active node, like the `admin` option of `activate`.
   *
   * @param options - Listen address and authentication.
   * @returns The server, which the caller must close.
   * @throws `ADDRESS_IN_USE`, `INVALID_OPTION` or `NOT_ACTIVE`.
   */
  async adminServer(options: AdminOptions = {}): Promise<RunningAdminServer> {
    await this.coreAfterYield();
    const settings = resolveAdmin(options, {}, this.lifecycle.settings.secret !== undefined);
    if (settings === undefined) throw new RaftKVError("INVALID_OPTION", "there are no options");
    const server = await this.lifecycle.serve(settings);
    return { address: server.address, close: () => server.close() };
  }

  /**
   * Starts a server for the live dashboard. The admin server has the same page at
   * `/dashboard`. The server does not keep the process alive, and the page shows when the node is
   * closed.
   *
   * @param options - Listen address (default 127.0.0.1:4481) and authentication, which is required
   *   on a non-loopback address. Without it, the URL contains a generated token. The server is
   *   read-only and shows no data unless `data` is set, which also allows a `dataToken`. It has
   *   the admin server's access rules, but none of its commands.
   * @returns The server and its URL.
   * @throws `ADDRESS_IN_USE`, `INVALID_OPTION` or `NOT_ACTIVE`.
   */
  async dashboard(options: DashboardOptions = {}): Promise<RunningDashboard> {
    await this.coreAfterYield();
    const settings = resolveDashboard(options);
    const server = await this.lifecycle.serveDashboard(settings, options.data === true);
    return {
      address: server.address,
      url: dashboardUrl(server.address, settings),
      close: () => server.close(),
    };
  }

  /** The `host:port` of the server started by the `admin` option, or `null`. */
  get adminAddress(): string | null {
    return this.endpoint.isClient ? null : this.endpoint.adminAddress;
  }

  /**
   * Forces the cluster to continue without permanently lost nodes. This is a last resort.
   *
   * Groups that still have a quorum only lose their replicas on those nodes. Every other group,
   * including the fleet's, continues from the one survivor with the most advanced log. **Data may
   * be lost:** entries that no survivor received, even acknowledged ones, and all data of groups
   * without a surviving replica. Commands in flight may or may not be applied.
   *
   * Make sure that the lost processes have stopped: nodes that are merely partitioned keep running
   * independently. Their data directories are rejected afterwards with `CLUSTER_MISMATCH`, so they
   * can only rejoin with empty ones.
   *
   * Call this on any survivor, even while its `activate` is waiting for the fleet's leader. It is
   * safe to repeat.
   *
   * @param options - The lost nodes, and `acceptDataLoss: true`.
   * @returns The outcome per group. A group that needs a survivor that is down is `waiting`.
   * @throws `INVALID_OPTION` without `acceptDataLoss: true`, or if a named node is unknown or
   *   responds.
   * @throws `NO_LEADER` if the fleet's own group must wait for survivors; `NOT_ACTIVE`.
   */
  async recoverGroups(options: RecoverOptions): Promise<RecoveryResult> {
    return inTurn(() => this.lifecycle.coreToRecover().recovery.recover(options));
  }

  private core(): Core {
    return this.lifecycle.core();
  }

  /** Yields if due, so that polling a locally answered call cannot starve the event loop. */
  private async coreAfterYield(): Promise<Core> {
    await scheduler.yieldIfDue();
    return this.core();
  }

  /** The core that serves commands and queries, even after this node has left the cluster. */
  private async gatewayAfterYield(): Promise<Core> {
    await scheduler.yieldIfDue();
    return this.lifecycle.gateway().core;
  }

  private bind<State, Arg, Ret, QArg, QRet>(
    name: string,
    module: DataModule<State, Arg, Ret, QArg, QRet>,
    given: DataHook<State, Arg, Ret, QArg, QRet> | undefined,
  ): void {
    checkDataModule(module, given);
    const former = this.bound.get(name);
    const hook = given ?? (former?.module === module ? (former.hook as typeof given) : undefined);
    this.bound.set(name, { module, hook });
    const failed = (error: unknown) => this.hookFailed(name, error);
    this.lifecycle.bindModule(groupModule(name), (core) => ({ id: group, settings }) => {
      if (settings.kept === undefined) return new HookedMachine(module, hook, failed);
      const place = createNodeContext(core, { id: group, name });
      return new NativeGroup({ name, group, module, hook, place, hookFailed: failed });
    });
    const core = this.lifecycle.memberCore();
    const group = core?.group(name);
    const replica = group === undefined ? undefined : core?.host.replica(group.id);
    const machine = replica?.machine;
    if (core === undefined || replica === undefined) return;
    if (!isApplicationMachine<State, Arg, Ret, QArg, QRet>(machine)) return;
    machine.replace(module, hook);
    machine.callHook(core.groupHooks.shouldCallCommandHooks(replica));
    core.groupHooks.follow(replica, machine);
  }

  private hookFailed(group: string, error: unknown): void {
    const sinks = { events: this.lifecycle.events, nodeLog: this.lifecycle.activeCore()?.nodeLog };
    reportHookFailure(sinks, `the hook of consensus group ${group}`, error, { group });
  }
}

guardArguments(RaftFleetFunctions, "RaftFleet", {
  activate: "zone, options",
  close: CLEANUP,
  deactivate: CLEANUP,
  activeNodes: "",
  nodeName: "",
  unreachableNodes: "",
  addConsensusGroup: { takes: "name, replicas, config", remedy: "Pass the options in the config." },
  removeConsensusGroup: {
    takes: "name",
    remedy: "It removes one group with all of its data.",
    isHandler: true,
  },
  setConsensusGroupOptions: "name, options",
  consensusGroups: "",
  bindGroupModule: "name, module, hook",
  command: "group, argument, options",
  query: "group, argument, options",
  queryNonLeader: "group, argument, options",
  whereisLeader: "group",
  findConsensusGroupsWithNoEstablishedLeader: "",
  findConsensusGroupWithNoEstablishedLeader: "",
  metrics: "options",
  readiness: "",
  adminServer: "options",
  dashboard: "options",
  recoverGroups: "options",
});
