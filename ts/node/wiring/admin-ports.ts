/** Connects the admin layer to a node. */

import type { ValuePreview } from "../../admin/browse-types.ts";
import type { AdminPorts } from "../../admin/ports.ts";
import type { ShardInformation } from "../../admin/types.ts";
import { groupOf, isSavedGroup } from "../../backup/group-names.ts";
import type { KeyspaceDescription } from "../../backup/ports.ts";
import type { Key } from "../../base/codec/key.ts";
import { type PreviewOptions, previewOf } from "../../base/codec/preview.ts";
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { checkOverrides, type GroupOverrides, pickOverrides } from "../../base/group-overrides.ts";
import type { IndexDefinition } from "../../base/indexes/definition.ts";
import type { SplitMergePolicyFields } from "../../base/policy.ts";
import { type CallSettings, OWN_CALL } from "../../calls/call.ts";
import { timeoutForPayload } from "../../calls/rpc/spool.ts";
import { commitEntries } from "../../calls/transactions/restore.ts";
import { FOR_HOSTS, groupRoute, NO_KEY } from "../../calls/write/requests.ts";
import type { DirectoryCommand, DirectoryReplies } from "../../cluster/directory/commands.ts";
import {
  type BuiltInId,
  DIRECTORY_NAME,
  type DirectoryState,
} from "../../cluster/directory/state.ts";
import { peerPortWarnings } from "../../cluster/membership/peer-security.ts";
import type { FleetCommand } from "../../cluster/placement/commands.ts";
import { groupModule, isApplicationGroup } from "../../cluster/placement/group.ts";
import { type FleetState, groupById } from "../../cluster/placement/state.ts";
import { resolveCommandOptions } from "../../config/options/call-options.ts";
import {
  checkGroupName,
  checkKeyspaceName,
  checkPolicy,
  checkReplicas,
} from "../../config/options/checks.ts";
import { checkListOptions, cursorOf, type ListOptions } from "../../config/options/list-options.ts";
import type { RaftOptions } from "../../config/options/raft-options.ts";
import { EncodedResult, Refusal } from "../../replica/machine/machine.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";
import type {
  ShardCommand,
  ShardRead,
  ShardReadReply,
  ShardReply,
  ValueReply,
} from "../../shard/protocol/requests.ts";
import { addApplicationGroup } from "../consensus-groups/application-groups.ts";
import type { Core } from "../core/core.ts";
import { builtInIdOf } from "../keyspaces/built-in-modules.ts";
import { commandDirectory } from "../keyspaces/directory-commands.ts";
import type { KeyspaceAccess } from "../keyspaces/keyspace-access.ts";
import { keyspaceModule, type LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import { limitOf, routesLookup } from "../keyspaces/name-lookups.ts";
import { type IndexService, indexPorts } from "./index-ports.ts";
import { NodeScheduleReads } from "./schedule-reads.ts";

/** A command with megabytes of entries may take long on a busy disk. */
const SHARD_COMMAND_CALL: CallSettings = {
  ...OWN_CALL,
  timeout: 5_000,
  retry: 2,
  retryInterval: 200,
};

/** Returns the `KeyspaceService` that `init` starts. */
export type FindService = () => Promise<
  IndexService &
    Pick<KeyspaceAccess, "keysFrom" | "list" | "commandOnKeyspace" | "addIndexes" | "indexes"> & {
      shards: AdminPorts["shards"];
      deregister: AdminPorts["deregister"];
      registerIfMissing(
        name: string,
        policy: SplitMergePolicyFields,
        options?: RaftOptions,
        hosted?: BuiltInId,
      ): Promise<void>;
    }
>;

/** Implements `AdminPorts` for an active node. */
export class NodeAdminPorts implements AdminPorts {
  readonly node: number;
  readonly clusterName: string;
  readonly statsInterval: number;
  readonly reports: AdminPorts["reports"];
  readonly snapshots: AdminPorts["snapshots"];
  readonly conflicts: AdminPorts["conflicts"];
  readonly shardIds: AdminPorts["shardIds"];
  readonly spool: AdminPorts["spool"];
  readonly schedules: AdminPorts["schedules"];
  readonly indexes: AdminPorts["indexes"];
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  private readonly service: FindService;

  constructor(core: Core, keyspaces: LocalKeyspaces, service: FindService) {
    this.core = core;
    this.keyspaces = keyspaces;
    this.service = service;
    this.node = core.memberId;
    this.clusterName = core.settings.clusterName;
    this.statsInterval = core.settings.statsCollectionInterval;
    this.reports = core.reports;
    this.snapshots = core.snapshots;
    this.conflicts = core.conflicts;
    this.shardIds = core.shardIds;
    this.spool = core.spool;
    this.indexes = indexPorts(service);
    this.schedules = new NodeScheduleReads(core, keyspaces);
  }

  get warnings(): readonly string[] {
    return peerPortWarnings(this.core.settings);
  }

  get hasDirectory(): boolean {
    return this.keyspaces.directory !== undefined;
  }

  storageFailure(): RaftKVError | undefined {
    return this.core.storageFailure;
  }

  fleet(): FleetState {
    return this.core.fleet;
  }

  async deregister(keyspace: string): Promise<void> {
    await (await this.service()).deregister(keyspace);
  }

  enableFeatureLevel(level: number): Promise<void> {
    return this.core.features.require(level);
  }

  directory(): DirectoryState {
    const state = this.keyspaces.directory;
    if (state !== undefined) return state;
    throw new RaftKVError(
      "NOT_ACTIVE",
      "the application on this node has not called RaftKV.init()",
      {
        outcome: "not applied",
      },
    );
  }

  checkInitialized(): void {
    if (this.keyspaces.isInitialized) return;
    const message =
      "this node does not know the keyspaces yet: RaftKV.init() has not finished or was not called";
    throw new RaftKVError("NOT_ACTIVE", message, { outcome: "not applied" });
  }

  async afterLookup<T>(keyspace: string, proceed: () => T | Promise<T>): Promise<T> {
    const { core, keyspaces } = this;
    if (!keyspaces.isInitialized) return proceed();
    const lookup = routesLookup({ core, keyspaces }, keyspace);
    return core.lookups.after(lookup, limitOf(OWN_CALL), proceed);
  }

  unreachable(): Map<number, Date> {
    return this.core.controller.unreachableNodes();
  }

  get leaderOffload(): AdminPorts["leaderOffload"] {
    return this.core.controller.leaderOffload;
  }

  isCut(node: number): boolean {
    return this.core.controller.isCut(node);
  }

  nameOf(node: number): string {
    return this.core.nameOf(node);
  }

  leader(group: number): Promise<number> {
    return this.core.reads.leader(group, OWN_CALL);
  }

  async fleetCommand(command: FleetCommand): Promise<void> {
    await this.core.fleetCommand(command);
  }

  async directoryCommand<C extends DirectoryCommand>(
    command: C,
  ): Promise<Extract<DirectoryReplies[C["type"]], { ok: true }>> {
    const group = this.core.group(DIRECTORY_NAME);
    if (group === undefined) throw new RaftKVError("NOT_FOUND", "there is no directory yet");
    // Before `init` there is no local replica to wait for.
    const answer = this.keyspaces.isInitialized
      ? commandDirectory(this.core, group.id, command)
      : this.core.command(group.id, command);
    const reply = (await answer) as DirectoryReplies[C["type"]];
    if (reply.ok === false) {
      throw new RaftKVError(reply.code, reply.message, { outcome: "not applied" });
    }
    return reply as Extract<DirectoryReplies[C["type"]], { ok: true }>;
  }

  async beginChecksums(group: number): Promise<number> {
    const begin = this.core.client.command(
      groupRoute(group),
      FOR_HOSTS,
      { type: "begin" },
      OWN_CALL,
    );
    return Number(await begin);
  }

  ownership() {
    const { workflowLockPeriod } = this.core.settings;
    return { node: this.node, now: Date.now(), lockPeriod: workflowLockPeriod };
  }

  async shardRead(group: number, read: ShardRead): Promise<ShardReadReply> {
    const result = await this.core.reads.read(group, encodeValue(read), OWN_CALL, {});
    if (result instanceof EncodedResult) return decodeValue(result.bytes) as ShardReadReply;
    const message =
      result instanceof Refusal ? result.message : "a shard returned an unencoded value";
    throw new RaftKVError("INTERNAL", message);
  }

  async shardCommand(group: number, command: ShardCommand): Promise<ShardReply> {
    const length = command.type === "placeSpooled" ? command.length : 0;
    const timeout = timeoutForPayload(SHARD_COMMAND_CALL.timeout, length);
    const known = groupById(this.core.fleet, group);
    // A command without a key would go to a consensus group's module.
    const key = known !== undefined && isApplicationGroup(known) ? FOR_HOSTS : NO_KEY;
    const call = { ...SHARD_COMMAND_CALL, timeout };
    return (await this.core.client.command(groupRoute(group), key, command, call)) as ShardReply;
  }

  hashOf(keyspace: number, key: Uint8Array) {
    return this.core.engine.hashKey(keyspace, key);
  }

  isBound(keyspace: string): boolean {
    const module = isSavedGroup(keyspace)
      ? groupModule(groupOf(keyspace))
      : keyspaceModule(keyspace);
    return [...this.core.fleet.nodes.values()].some(({ modules }) => modules.includes(module));
  }

  async register(keyspace: KeyspaceDescription) {
    const { name, policy, replicas } = keyspace;
    checkKeyspaceName(name);
    checkReplicas(replicas, "INVALID_ARGUMENT");
    const fields = checkPolicy(policy);
    const own = this.overridesFor(keyspace);
    const service = await this.service();
    await service.registerIfMissing(
      name,
      fields,
      { replicas, ...own, ordered: keyspace.ordered === true },
      this.partToHost(keyspace),
    );
  }

  async addGroup(name: string, saved: KeyspaceDescription): Promise<void> {
    checkGroupName(name);
    checkReplicas(saved.replicas, "INVALID_ARGUMENT");
    await addApplicationGroup(this.core, name, saved.replicas, this.overridesFor(saved));
  }

  private overridesFor(saved: GroupOverrides): GroupOverrides {
    checkOverrides(saved);
    const { durability, electionTimeout = 0 } = saved;
    // A group's election timeout cannot be shorter than the nodes', so fall back to theirs.
    const isAllowed = electionTimeout >= this.core.settings.electionTimeout;
    return pickOverrides({ durability, electionTimeout: isAllowed ? electionTimeout : undefined });
  }

  async addIndexes(keyspace: string, indexes: readonly IndexDefinition[]): Promise<void> {
    await (await this.service()).addIndexes(keyspace, indexes);
  }

  async completeIndexes(keyspace: string): Promise<void> {
    await (await this.service()).indexes.completeRestored(keyspace);
  }

  async commitEntries(...[keyspace, entries, signal]: Parameters<AdminPorts["commitEntries"]>) {
    const { features, coordinator } = this.core;
    await features.enableTransactions();
    await commitEntries(coordinator, keyspace, entries, signal);
  }

  canHost(builtIn: BuiltInId): boolean {
    return this.keyspaces.builtIns.find(builtIn) !== undefined;
  }

  async countJobs(keyspace: string) {
    const counter = this.moduleOf(keyspace)?.jobCounter;
    if (counter === undefined) return undefined;
    // No worker can renew a lease in an unreadable head, and a restore must be able to replace it.
    const head = await this.value(keyspace, counter.key).catch(() => undefined);
    return head && counter.count(head.value, this.schedules.now());
  }

  spreadHolds(): Promise<number[]> {
    return this.keyspaces.sync.spread();
  }

  restoreMarker(keyspace: string): string | undefined {
    return isSavedGroup(keyspace) ? undefined : this.moduleOf(keyspace)?.restoreMarker;
  }

  hasUpgrade(keyspace: string): boolean {
    return this.keyspaces.upgrades.hasAny(keyspace);
  }

  moduleOf(keyspace: string): ValuePerKey | undefined {
    const builtIn = this.directory().keyspaces.get(keyspace)?.settings.builtIn;
    return builtIn ? this.keyspaces.builtIns.find(builtIn) : this.keyspaces.get(keyspace).module;
  }

  /** The built-in module that all members must bind for a restored keyspace, if any. */
  private partToHost({ name, builtIn, isHosted }: KeyspaceDescription): BuiltInId | undefined {
    const part = builtInIdOf(this.keyspaces.builtIns.find(builtIn));
    if (!this.isBound(name)) return part;
    // The binding that a removed keyspace leaves behind would not survive a restart.
    const bound = builtInIdOf(this.keyspaces.get(name).module);
    return isHosted && bound?.kind === part?.kind ? part : undefined;
  }

  async value(keyspace: string, key: Key) {
    const local = this.keyspaces.get(keyspace);
    const { hash, reply } = await local.queries.stored(key);
    const { value, size } = reply as ValueReply;
    return { value, size, shard: this.shardOf(keyspace, hash) };
  }

  async preview(keyspace: string, key: Key, options: PreviewOptions): Promise<ValuePreview | null> {
    const { hash, reply } = await this.keyspaces
      .get(keyspace)
      .queries.stored(key, OWN_CALL, options);
    const { found, value, preview, endsAt } = reply as ValueReply;
    if (!found) return null;
    const shown = {
      ...(preview ?? previewOf(value, options)),
      shard: this.shardOf(keyspace, hash),
    };
    if (endsAt === undefined) return shown;
    const ttl = endsAt === 0 ? null : Math.max(0, endsAt - this.core.engine.timeOfDay());
    return { ...shown, ttl };
  }

  private shardOf(keyspace: string, hash: number): string {
    const shards = this.directory().keyspaces.get(keyspace)?.shards ?? [];
    return shards.find(({ start, end }) => start <= hash && hash < end)?.name ?? "";
  }

  async shards(keyspace: string): Promise<readonly ShardInformation[]> {
    return (await this.service()).shards(keyspace);
  }

  async keys(keyspace: string, from: number, limit: number) {
    return (await this.service()).keysFrom(keyspace, from, limit);
  }

  async orderedKeys(keyspace: string, options: ListOptions) {
    const plan = checkListOptions(keyspace, options, "page");
    const { entries, resume } = await (await this.service()).list(keyspace, plan);
    const cursor = resume === null ? null : cursorOf(plan, resume);
    return { keys: entries.map(({ key }) => key), cursor };
  }

  command(keyspace: string, key: Key, argument: unknown, id?: string): Promise<unknown> {
    const local = this.keyspaces.get(keyspace);
    const call = resolveCommandOptions({ id });
    const answer = this.core.client.command(local.number, key, argument, call);
    return local.parsed("command", key, argument, answer);
  }

  query(keyspace: string, key: Key, argument: unknown): Promise<unknown> {
    const local = this.keyspaces.get(keyspace);
    return local.parsed("query", key, argument, local.queries.query(key, argument));
  }

  checkFollows(): void {
    this.core.checkFollows();
  }
}
