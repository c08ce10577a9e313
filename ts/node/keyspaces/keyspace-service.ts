/** The service that `RaftKV.init` starts. */

import { randomUUID } from "node:crypto";
import { coordinatorOf } from "../../admin/backup/leaders.ts";
import { PointScheduler } from "../../admin/backup/point-scheduler.ts";
import type { SurveyedShard } from "../../admin/reports/shard-survey.ts";
import type { ShardInformation } from "../../admin/types.ts";
import { RaftKVError } from "../../base/errors.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { checkElectionTimeout, pickOverrides } from "../../base/group-overrides.ts";
import type { IndexDefinition, UniqueStage } from "../../base/indexes/definition.ts";
import { hasEach } from "../../base/indexes/fields.ts";
import { GROUP_WAIT_MS_MAX } from "../../base/limits.ts";
import type { SplitMergePolicyFields } from "../../base/policy.ts";
import {
  afterEffect,
  asError,
  type CallSettings,
  callError,
  OWN_CALL,
  withOutcome,
} from "../../calls/call.ts";
import {
  type DirectoryCommand,
  type DirectoryReplies,
  type DirectoryReply,
  emptyReport,
} from "../../cluster/directory/commands.ts";
import {
  type BuiltInId,
  DIRECTORY_NAME,
  type DirectoryShard,
  type KeyspaceLabels,
  keyspaceOfShardName,
} from "../../cluster/directory/state.ts";
import type { FleetGroup } from "../../cluster/placement/group.ts";
import { Planner } from "../../cluster/planner/planner.ts";
import { WorkflowExecutor } from "../../cluster/resharding/executor.ts";
import { TransferPauses } from "../../cluster/resharding/pauses.ts";
import type { TransferEvent, WorkflowEvent } from "../../cluster/resharding/ports.ts";
import { StatisticsReporter } from "../../cluster/resharding/reporter.ts";
import { SnapshotRequests } from "../../cluster/snapshots/requests.ts";
import { schedule } from "../../cluster/timer.ts";
import {
  type GroupOptions,
  type RaftOptions,
  REPLICAS_DEFAULT,
} from "../../config/options/raft-options.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import type { Core } from "../core/core.ts";
import { NodeAdminPorts } from "../wiring/admin-ports.ts";
import { plannerPorts } from "../wiring/planner-ports.ts";
import { NodeReporterPorts } from "../wiring/reporter-ports.ts";
import { restorePointPorts } from "../wiring/restore-point-ports.ts";
import { NodeWorkflowPorts } from "../wiring/workflow-ports.ts";
import { labelsOf } from "./built-in-modules.ts";
import { findIndex, noSuchIndex } from "./declared-indexes.ts";
import { HostedKeyspaces } from "./hosted-keyspaces.ts";
import { IndexSupervisor } from "./index-supervisor.ts";
import { KeyspaceAccess } from "./keyspace-access.ts";
import { keyspaceModule, type LocalKeyspaces } from "./local-keyspaces.ts";
import { hostedLabels, OpenHandler } from "./open-handler.ts";
import type { StoredOptions } from "./open-request.ts";
import { PolicyAdoption } from "./policy-adoption.ts";
import { ShardOptions } from "./shard-options.ts";
import { waitForMinShards, waitUntilDurable, waitUntilServing } from "./shard-waits.ts";
import { ThresholdChecks } from "./threshold-checks.ts";

/** Poll interval until a keyspace appears in the local directory. */
const DIRECTORY_POLL_MS = 20;

type Success<T extends DirectoryCommand["type"]> = Extract<DirectoryReplies[T], { ok: true }>;

/**
 * Creates, changes and removes keyspaces on a member. It also reports shard statistics, and
 * plans and executes workflows while this node leads the directory.
 */
export class KeyspaceService extends KeyspaceAccess {
  readonly adoption: PolicyAdoption;
  private readonly ports: NodeWorkflowPorts;
  private readonly reporter: StatisticsReporter;
  private readonly thresholdChecks: ThresholdChecks;
  private readonly pauses = new TransferPauses();
  private readonly shardOptions: ShardOptions;
  private readonly hosted: HostedKeyspaces;
  private readonly supervisor: IndexSupervisor;
  /** Recreated each time that this node becomes the directory's leader. */
  private executor: WorkflowExecutor | undefined;
  private planner: Planner | undefined;

  private constructor(core: Core, keyspaces: LocalKeyspaces, directoryGroup: number) {
    super(core, keyspaces);
    this.ports = new NodeWorkflowPorts(core, keyspaces, directoryGroup, (event) =>
      this.reportEvent(event),
    );
    this.shardOptions = new ShardOptions(core, () => this.ports.directory());
    this.reporter = new StatisticsReporter(
      new NodeReporterPorts(core, this.ports, keyspaces),
      core.settings,
    );
    this.thresholdChecks = new ThresholdChecks(core, this.reporter);
    this.hosted = new HostedKeyspaces(core, keyspaces);
    this.supervisor = new IndexSupervisor({
      core,
      listing: this.listing,
      unique: this.uniqueIndexes,
      upgrades: keyspaces.upgrades,
      directory: () => this.ports.directory(),
      directoryLeader: () => core.host.replica(directoryGroup)?.leader ?? 0,
      set: (name, options) => this.directory({ type: "setKeyspaceOptions", name, options }),
    });
    this.adoption = new PolicyAdoption({
      entry: (name) => this.entry(name),
      latest: (name) => this.ports.keyspace(name),
      send: (command) => this.directory(command),
      schedule,
    });
  }

  /** Opens the directory on this node and starts the background tasks. */
  static async start(core: Core, keyspaces: LocalKeyspaces): Promise<KeyspaceService> {
    if (core.sharedMember !== undefined) {
      // The member opens the directory and runs the background tasks.
      await core.announce([DIRECTORY_NAME]);
      await core.feed?.source.syncDirectory(OWN_CALL);
      return new KeyspaceService(core, keyspaces, (core.group(DIRECTORY_NAME) as FleetGroup).id);
    }
    const replica = await keyspaces.openDirectory();
    const service = new KeyspaceService(core, keyspaces, replica.group);
    keyspaces.onDirectoryChange = () => {
      void service.hosted.bindAll();
      service.executor?.wake();
      service.planner?.wake();
      service.supervisor.wake();
      core.restorePoints?.directoryChanged();
      service.thresholdChecks.addHalves(service.ports.directory());
    };
    core.onFleetChange = () => service.planner?.fleetChanged();
    keyspaces.onDirectoryLeader = (leading) => service.lead(leading);
    keyspaces.onShardApplied = (shard, name) => service.thresholdChecks.add(shard, name);
    core.reports.busyShards = () => service.planner?.busyShards() ?? [];
    core.reports.copyProgress = () => service.executor?.progress();
    service.snapshots.requests = new SnapshotRequests({
      calls: core.calls,
      coordinator: coordinatorOf(
        new NodeAdminPorts(core, keyspaces, async () => service),
        "snapshot",
      ),
      entry: (name) => service.entry(name),
      catchUp: () => service.catchUp(),
    });
    service.lead(replica.leading);
    service.reporter.start();
    service.supervisor.wake();
    await service.hosted.bindAll();
    new OpenHandler(core, keyspaces, service).listen();
    const { backup } = core.settings;
    if (backup !== undefined) {
      const admin = new NodeAdminPorts(core, keyspaces, async () => service);
      core.restorePoints = new PointScheduler(restorePointPorts(core, admin, backup), backup);
    }
    return service;
  }

  /** Stops the background tasks. */
  async close(): Promise<void> {
    this.hosted.stop();
    this.supervisor.stop();
    this.adoption.stop();
    this.reporter.stop();
    this.thresholdChecks.stop();
    this.lead(false);
    this.keyspaces.onDirectoryChange = undefined;
    this.keyspaces.onDirectoryLeader = undefined;
    this.keyspaces.onShardApplied = undefined;
    await this.core.restorePoints?.close();
  }

  /** Registers a keyspace; resolves when its first shards serve. All members bind `hosted`. */
  async register(
    name: string,
    policy: SplitMergePolicyFields,
    options?: RaftOptions,
    hosted?: BuiltInId,
  ): Promise<void> {
    if (this.entry(name) === undefined && hosted === undefined) {
      await this.core.controller.requireCodeOnDiskNode({
        name,
        module: keyspaceModule(name),
        ...pickOverrides(options ?? {}),
      });
    }
    const labels = hosted ? hostedLabels(hosted) : labelsOf(this.keyspaces.get(name).module);
    await this.create(name, policy, options ?? {}, labels, randomUUID());
    await this.waitUntilCreated(name);
    if (options?.ordered) await this.waitUntilIndexed(name).catch(afterEffect);
  }

  /** Adds a keyspace to the directory. Repeating it with the same `token` succeeds. */
  async create(
    name: string,
    policy: SplitMergePolicyFields,
    options: StoredOptions,
    labels: KeyspaceLabels,
    token: string,
  ): Promise<void> {
    this.checkShardNamesFree(name);
    const own = pickOverrides(options);
    checkElectionTimeout(this.core.settings, own);
    const isOrdered = options.ordered || this.keyspaces.get(name).module?.startsOrdered;
    await this.directory({
      type: "register",
      name,
      policy,
      settings: {
        replicas: options.replicas ?? REPLICAS_DEFAULT,
        ...own,
        isKept: true,
        ...labels,
        ...(isOrdered && { ordered: true }),
      },
      token,
      ...this.ownership(),
    });
  }

  /** Records which module an existing keyspace uses. */
  async label(name: string, labels: KeyspaceLabels): Promise<void> {
    await this.directory({ type: "setKeyspaceOptions", name, options: labels });
  }

  /** Has the shards of a keyspace build and keep an ordered index. */
  async order(name: string): Promise<void> {
    if (this.requireEntry(name).settings.ordered) return;
    await this.directory({ type: "setKeyspaceOptions", name, options: { ordered: true } });
  }

  async addIndexes(name: string, indexes: readonly IndexDefinition[]): Promise<void> {
    const kind = this.requireEntry(name).settings.builtIn?.kind ?? "store";
    if (kind !== "store" && !indexes.every((it) => this.isIndexOfPart(name, it.name))) {
      const message = `keyspace ${name} belongs to the part ${kind}, whose values are internal. Only stores and your own modules can have indexes`;
      throw new RaftKVError("INVALID_OPTION", message, { keyspace: name });
    }
    if (indexes.some(hasEach)) await this.indexes.checkDeclarable(name, indexes);
    await this.directory({ type: "addIndexes", name, indexes });
  }

  async endIndexStage(name: string, number: number, stage: UniqueStage): Promise<void> {
    await this.directory({ type: "endIndexStage", name, number, stage });
    await this.keyspaces.sync.spread();
  }

  /** Removes an index. The shards free its entries in the background. */
  async dropIndex(name: string, index: string): Promise<void> {
    await this.catchUp();
    const keyspace = this.requireEntry(name);
    const number = findIndex(keyspace, index)?.number;
    if (number === undefined) throw noSuchIndex(keyspace, index);
    if (this.isIndexOfPart(name, index)) {
      const message = `keyspace ${name} belongs to the part ${keyspace.settings.builtIn?.kind}, which needs the index ${index}`;
      throw new RaftKVError("INVALID_ARGUMENT", message, { keyspace: name });
    }
    await this.directory({ type: "dropIndex", name, number });
    await this.keyspaces.sync.spread();
  }

  /** Whether the part that owns a keyspace declares this index itself. */
  private isIndexOfPart(name: string, index: string): boolean {
    const { builtIn } = this.requireEntry(name).settings;
    return Object.hasOwn(this.keyspaces.builtIns.find(builtIn)?.indexes ?? {}, index);
  }

  /** Waits until a new keyspace serves and has its initial shards. */
  async waitUntilCreated(name: string): Promise<void> {
    await this.waitUntilReady(name).catch(afterEffect);
    await waitForMinShards(this.core, () => this.requireEntry(name)).catch(afterEffect);
  }

  /** Registers a keyspace if it does not exist; resolves when its shards serve. */
  async registerIfMissing(
    name: string,
    policy: SplitMergePolicyFields,
    options?: RaftOptions,
    hosted?: BuiltInId,
  ): Promise<void> {
    const { module } = this.keyspaces.get(name);
    await this.syncIfRemoved(name);
    if (this.entry(name) === undefined) {
      try {
        return await this.register(name, policy, options, hosted);
      } catch (error) {
        if (!(error instanceof RaftKVError) || error.code !== "ALREADY_REGISTERED") throw error;
      }
    }
    await this.waitUntilReady(name);
    // Another node may have been first, with another module.
    this.keyspaces.checkRegisteredKind(name, module);
    if (!options?.ordered) return;
    await this.order(name);
    await this.waitUntilIndexed(name);
  }

  /**
   * Catches up if another node removed the keyspace. An unavailable directory is ignored, since the
   * shards may still serve.
   */
  async syncIfRemoved(name: string): Promise<void> {
    const known = this.entry(name);
    if (known === undefined) return;
    const latest = await this.ports.keyspace(name).catch(() => known);
    if (latest?.number !== this.entry(name)?.number) await this.catchUp();
  }

  /** While the directory replica is being recreated, a reply may precede the local state. */
  async waitUntilReady(name: string): Promise<void> {
    const deadline = new Deadline(GROUP_WAIT_MS_MAX);
    while (this.entry(name) === undefined && (await this.ports.keyspace(name)) !== null) {
      if (deadline.isOver()) throw callError("NO_LEADER", "not applied", { keyspace: name });
      await pause(DIRECTORY_POLL_MS);
    }
    await waitUntilServing(
      this.core,
      () => this.requireEntry(name),
      () => this.ports.directory(),
    );
  }

  /** Removes a keyspace once its transactions have finished. Reachable members then serve it no more. */
  async deregister(name: string): Promise<void> {
    const { core, keyspaces } = this;
    const remove = async () => {
      await this.directory({ type: "deregister", name, ...this.ownership() });
      keyspaces.removed(name);
    };
    if (this.entry(name) === undefined) return remove();
    const ports = new NodeAdminPorts(core, keyspaces, async () => this);
    await coordinatorOf(ports, "snapshot").drainAndRemove(name, remove);
    await keyspaces.sync.spread(name);
  }

  /** An application's group with a shard's name would block the creation of that shard. */
  private checkShardNamesFree(keyspace: string): void {
    if (this.entry(keyspace) !== undefined) return;
    for (const { name, module } of this.core.fleet.groups.values()) {
      if (module === keyspaceModule(keyspace) || keyspaceOfShardName(name) !== keyspace) continue;
      const message = `a shard of the keyspace ${keyspace} would have the name of the group ${name}; use another name, or remove the group`;
      throw new RaftKVError("ALREADY_REGISTERED", message, { keyspace, group: name });
    }
  }

  /** Replaces a keyspace's policy. */
  async setPolicy(name: string, policy: SplitMergePolicyFields): Promise<void> {
    await this.adoption.replacing(name, policy);
    await this.directory({ type: "setPolicy", name, policy });
  }

  /** Changes the options of a keyspace's shards. */
  async setOptions(name: string, options: GroupOptions): Promise<void> {
    checkElectionTimeout(this.core.settings, options);
    await this.directory({ type: "setKeyspaceOptions", name, options });
    // The options are committed. If this fails, the directory's leader updates the fleet later.
    await this.shardOptions.align().catch(() => undefined);
    if (options.durability === undefined) return;
    await waitUntilDurable(
      this.core,
      () => this.requireEntry(name),
      () => this.ports.directory(),
    ).catch(afterEffect);
  }

  /**
   * Describes the shards with batched RPCs to their leaders. Falls back to local knowledge for
   * leaders that do not respond.
   */
  async shards(name: string): Promise<ShardInformation[]> {
    const { shards } = this.requireEntry(name);
    const { reads, shardSurvey, controller } = this.core;
    const groups = shards.map(({ group }) => group);
    const leading = groups.map(async (group) => [group, await reads.leader(group, OWN_CALL)]);
    const leaders = new Map((await Promise.all(leading)) as [number, number][]);
    const status = await shardSurvey.ask(leaders);
    // Without a quorum, an unreachable leader is never replaced.
    const unreachable = controller.unreachableNodes();
    return shards.map((shard) => {
      const leader = leaders.get(shard.group) ?? 0;
      return this.information(shard, unreachable.has(leader) ? 0 : leader, status.get(shard.group));
    });
  }

  private information(
    shard: DirectoryShard,
    leader: number,
    status: SurveyedShard | undefined,
  ): ShardInformation {
    const { name, start, end, group, statistics } = shard;
    const local = this.core.host.replica(group)?.machine;
    const machine = local instanceof NativeShard ? local : undefined;
    const counted = status ?? machine?.statistics();
    const members = status?.voters ?? this.core.fleet.groups.byId(group)?.members ?? [];
    return {
      name,
      start,
      end,
      leader: leader === 0 ? null : this.core.nameOf(leader),
      members: members.map((node) => this.core.nameOf(node)),
      keys: counted?.keys ?? statistics?.keys ?? 0,
      size: counted?.size ?? statistics?.size ?? 0,
      load: statistics?.load ?? 0,
      state: status?.state ?? machine?.statusName ?? "unknown",
      longestPause: this.pauses.longest(name),
    };
  }

  /** Brings the local directory up to date with a no-op command. */
  async catchUp(call?: CallSettings): Promise<void> {
    await this.ports.command(emptyReport(Date.now()), call).catch((error) => {
      throw withOutcome(asError(error), "not applied");
    });
  }

  private lead(leading: boolean): void {
    if (leading === (this.executor !== undefined)) return;
    this.shardOptions.watch(leading);
    this.executor?.stop();
    this.planner?.stop();
    this.executor = this.planner = undefined;
    if (!leading) return;
    this.executor = new WorkflowExecutor(this.ports, this.core.settings, this.pauses);
    this.executor.start();
    this.planner = new Planner(plannerPorts(this.core, this.ports), this.core.settings);
    this.planner.start();
  }

  private ownership() {
    const { workflowLockPeriod } = this.core.settings;
    return { node: this.core.nodeId, now: Date.now(), lockPeriod: workflowLockPeriod };
  }

  private async directory<C extends DirectoryCommand>(command: C): Promise<Success<C["type"]>> {
    const reply: DirectoryReply = await this.ports.command(command);
    if (reply.ok === false) {
      const name = "name" in command ? command.name : undefined;
      throw new RaftKVError(reply.code, reply.message, { keyspace: name, outcome: "not applied" });
    }
    return reply as Success<C["type"]>;
  }

  private reportEvent(event: WorkflowEvent): void {
    const { events } = this.core;
    if (event.type === "warning") {
      // Only the part after the colon quotes an error.
      const [what, ...reason] = event.message.split(": ");
      this.core.warn(`keyspace ${event.keyspace}: ${what}`, event.cause, reason.join(": "));
      return;
    }
    if (event.type === "copying") {
      const { keyspace, sender: from, receiver: to } = event;
      const percent = Math.floor(100 * event.progress);
      this.core.log("info", "copying keys to another shard", { keyspace, from, to, percent });
      return;
    }
    const { type, keyspace, sender, receiver, pauseMs } = event;
    const rounded = pauseMs && Math.round(pauseMs * 10) / 10;
    this.core.log("info", sender === receiver ? "moved a shard to another group" : DONE[type], {
      keyspace,
      from: sender,
      to: receiver,
      pauseMs: rounded,
    });
    if (type === "convert") return;
    events.emit(type, { keyspace, from: sender, to: receiver, pause: pauseMs ?? 0 });
  }
}

const DONE: Readonly<Record<TransferEvent["type"], string>> = {
  split: "split a shard",
  merge: "merged two shards",
  convert: "migrated a shard",
};
