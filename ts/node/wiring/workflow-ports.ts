/** Connects the workflow executor to a node. */

import { decodeMessage, encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { pickOverrides } from "../../base/group-overrides.ts";
import { UNREACHABLE_AFTER_MS } from "../../base/limits.ts";
import { isAutomatic } from "../../base/policy.ts";
import { type CallSettings, OWN_CALL, refusalOf } from "../../calls/call.ts";
import type {
  DirectoryCommand,
  DirectoryQuery,
  DirectoryReply,
} from "../../cluster/directory/commands.ts";
import type { DirectoryState, KeyspaceEntry } from "../../cluster/directory/state.ts";
import type { GroupReference } from "../../cluster/directory/workflow.ts";
import { isMove } from "../../cluster/directory/workflow.ts";
import type { FleetReplies } from "../../cluster/placement/commands.ts";
import { SHARING_LEVEL } from "../../cluster/placement/feature-level.ts";
import type { FleetGroup } from "../../cluster/placement/group.ts";
import { canLead, eligibleNodes, groupById, isReachable } from "../../cluster/placement/state.ts";
import { mayShare } from "../../cluster/planner/departures.ts";
import type {
  Cancel,
  CreateGroup,
  WorkflowEvent,
  WorkflowPorts,
} from "../../cluster/resharding/ports.ts";
import { FatalStepError } from "../../cluster/resharding/transfer.ts";
import { schedule } from "../../cluster/timer.ts";
import { resultValue } from "../../replica/host/replica.ts";
import { EncodedResult, Refusal } from "../../replica/machine/machine.ts";
import { isStep } from "../../shard/format/entry.ts";
import type {
  ShardCommand,
  ShardRead,
  ShardReadReply,
  ShardReply,
} from "../../shard/protocol/requests.ts";
import type { Core } from "../core/core.ts";
import { commandDirectory } from "../keyspaces/directory-commands.ts";
import { keyspaceModule, type LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import { type ShardSettings, WHOLE_RANGE } from "../keyspaces/local-shards.ts";
import { joinLeaders } from "./planner-ports.ts";
import { ShardSteps } from "./shard-steps.ts";

/** A read waits for the shard's leader for five seconds in all. */
const SHARD_READ_CALL: CallSettings = {
  ...OWN_CALL,
  timeout: 1000,
  retry: 4,
  retryInterval: 0,
};

/** From this size on, a sender gains from a limit on tombstones that grows with its keys. */
const LARGE_SHARD_KEYS = 400_000;

type BeginCommand = Extract<ShardCommand, { type: "begin" }>;

/** Implements `WorkflowPorts` with the node's client, fleet state and replicas. */
export class NodeWorkflowPorts implements WorkflowPorts {
  readonly node: number;
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  private readonly directoryGroup: number;
  private readonly onEvent: (event: WorkflowEvent) => void;
  private readonly steps: ShardSteps;
  /** When the wait for a removed group's name began. Losing a member creates a new key object. */
  private readonly awaitedSince = new WeakMap<FleetGroup, number>();

  constructor(
    core: Core,
    keyspaces: LocalKeyspaces,
    directoryGroup: number,
    onEvent: (event: WorkflowEvent) => void,
  ) {
    this.core = core;
    this.keyspaces = keyspaces;
    this.directoryGroup = directoryGroup;
    this.onEvent = onEvent;
    this.node = core.nodeId;
    this.steps = new ShardSteps(core);
  }

  now(): number {
    return Date.now();
  }

  elapsed(): number {
    return performance.now();
  }

  schedule(delay: number, callback: () => void): Cancel {
    return schedule(delay, callback);
  }

  term(): number {
    return this.core.host.replica(this.directoryGroup)?.ledTerm ?? 0;
  }

  directory(): DirectoryState {
    const state = this.keyspaces.directory;
    if (state === undefined) throw new RaftKVError("NOT_ACTIVE", "the directory is not open");
    return state;
  }

  command(command: DirectoryCommand, call?: CallSettings): Promise<DirectoryReply> {
    return commandDirectory(this.core, this.directoryGroup, command, call);
  }

  /** Reads a keyspace from the directory's leader, since the local replica may lag. */
  async keyspace(name: string): Promise<KeyspaceEntry | null> {
    const request = encodeValue({ type: "keyspace", name } satisfies DirectoryQuery);
    const result = await this.core.reads.read(this.directoryGroup, request, OWN_CALL, {});
    if (result instanceof Refusal) throw new RaftKVError("INTERNAL", result.message);
    return resultValue(result) as KeyspaceEntry | null;
  }

  async createGroup({
    keyspace,
    role,
    name,
    token,
    inMemory,
    transfer,
  }: CreateGroup): Promise<FleetReplies["addGroup"]> {
    const range = role === "first" ? WHOLE_RANGE : null;
    const { start, end } = range ?? { start: 0, end: 0 };
    const { replicas, isKept, durability: wanted, electionTimeout } = keyspace.settings;
    const durability = inMemory ? "memory" : wanted === "memory" ? undefined : wanted;
    const mark = {
      keyspace: keyspace.name,
      start,
      end,
      ...(inMemory && { passes: true as const }),
    };
    const kept = isKept === true ? { kept: mark } : {};
    const settings: ShardSettings = {
      keyspace: keyspace.name,
      number: keyspace.number,
      range,
      ...kept,
    };
    const replaces = transfer && isMove(transfer) ? transfer.sender.group : undefined;
    const shares = !inMemory && mayShare(keyspace) && this.core.features.isEnabled(SHARING_LEVEL);
    const into =
      transfer?.kind === "split"
        ? groupById(this.core.fleet, transfer.sender.group)?.sharedGroup
        : undefined;
    const sharing = transfer?.sharing ?? (into === undefined ? {} : { into });
    await this.freeName(name);
    const reply = (await this.core.fleetRequest({
      type: "addGroup",
      name,
      replicas,
      ...pickOverrides({ durability, electionTimeout }),
      module: keyspaceModule(keyspace.name),
      settings: { ...settings },
      token,
      ...(shares && { sharing }),
      ...(replaces !== undefined && { replaces }),
    })) as FleetReplies["addGroup"];
    const group = reply.ok ? groupById(this.core.fleet, reply.group) : undefined;
    if (group?.state !== "active") return reply;
    await this.core.groups.ready(group).catch((error: unknown) => {
      // An in-memory group is recreated automatically.
      if (role !== "first" || inMemory || !this.lacksCreator(group.id)) throw error;
      throw new FatalStepError(
        `no node assigned to ${name} can initialize it: open the keyspace again`,
      );
    });
    // If this fails, the group only starts under another leader.
    if (isAutomatic(keyspace.policy))
      await joinLeaders(this.core, group.id, this.directory()).catch(() => undefined);
    return reply;
  }

  /** Whether only non-members could initialize a new group. Its voters cannot change until then. */
  private lacksCreator(id: number): boolean {
    const { fleet } = this.core;
    const group = groupById(fleet, id);
    if (group?.created !== false || eligibleNodes(fleet, group.module).length === 0) return false;
    return !group.members.some((node) => canLead(fleet, group, node));
  }

  /**
   * Frees a removed shard's name, which is held until all members have deleted their replicas.
   * Unreachable members are skipped: they clean up when they find the group gone from the fleet.
   * Reachable but unresponsive members (stalled or crash-looping) get a short timeout.
   */
  private async freeName(name: string): Promise<void> {
    const { fleet } = this.core;
    const former = fleet.groups.get(name);
    if (former?.state !== "removing") return;
    const since = this.awaitedSince.getOrInsertComputed(former, () => this.elapsed());
    const isLate = this.elapsed() - since >= UNREACHABLE_AFTER_MS;
    for (const node of former.members) {
      if (isReachable(fleet, node) && !isLate) continue;
      await this.core.fleetCommand({ type: "confirmRemoved", group: former.id, node });
    }
  }

  async removeGroup({ name, token }: GroupReference): Promise<void> {
    await this.core.fleetRequest({ type: "removeGroup", name, token });
  }

  async shardCommand(group: number, command: ShardCommand): Promise<ShardReply | Refusal> {
    const step = command.type === "begin" ? this.sizedFor(group, command) : command;
    const reply = isStep(step) ? await this.steps.carryOut(group, step) : undefined;
    if (reply !== undefined) return reply;
    try {
      return (await this.core.command(group, command)) as ShardReply;
    } catch (error) {
      const refusal = refusalOf(error);
      if (refusal === undefined) throw error;
      return refusal;
    }
  }

  /** Marks the transfer of a large shard. */
  private sizedFor(group: number, begin: BeginCommand): BeginCommand {
    const shards = [...this.directory().keyspaces.values()].flatMap(({ shards }) => shards);
    const keys = shards.find((shard) => shard.group === group)?.statistics?.keys ?? 0;
    return keys < LARGE_SHARD_KEYS ? begin : { ...begin, isLarge: true };
  }

  async shardRead(group: number, read: ShardRead): Promise<ShardReadReply | Refusal> {
    const request = encodeValue(read);
    const result = await this.core.reads.read(group, request, SHARD_READ_CALL, {});
    if (result instanceof Refusal) return result;
    if (!(result instanceof EncodedResult))
      throw new RaftKVError("INTERNAL", "a shard answered a read with a plain value");
    const reply = decodeMessage(result.bytes) as ShardReadReply;
    if (!("spooled" in reply) || reply.spooled === undefined) return reply;
    return { ...reply, entries: await this.core.spool.download(reply.spooled.handle) };
  }

  async publishRoutes(): Promise<void> {
    this.keyspaces.directoryChanged();
  }

  emit(event: WorkflowEvent): void {
    this.onEvent(event);
  }
}
