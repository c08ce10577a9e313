/** The member's side of a client's `openKeyspace` and `registerKeyspace`. */

import { type ErrorCode, isMemberUnavailable, RaftKVError } from "../../base/errors.ts";
import {
  checkIndexes,
  type IndexDefinition,
  isSameIndex,
  type UniqueStage,
} from "../../base/indexes/definition.ts";
import { isClientNode } from "../../base/limits.ts";
import type { SplitMergePolicyFields } from "../../base/policy.ts";
import { checkRight, may, type Role } from "../../base/roles.ts";
import { describeInput, isRecord } from "../../base/validation.ts";
import { callError } from "../../calls/call.ts";
import type { Caller, HandlerOptions, RpcMessage } from "../../calls/rpc/node-rpc.ts";
import { scheduleModule } from "../../calls/schedules/module.ts";
import { TRANSACTION_IDS_KEYSPACE, transactionIdsModule } from "../../calls/transactions/ids.ts";
import type { BuiltInId, KeyspaceEntry, KeyspaceLabels } from "../../cluster/directory/state.ts";
import { hasModule } from "../../cluster/placement/state.ts";
import { checkKeyspaceName, checkPolicy } from "../../config/options/checks.ts";
import { readOpening } from "../../config/options/keyspace-options.ts";
import { checkRaftOptions, declaredIndexes } from "../../config/options/raft-options.ts";
import type { Core } from "../core/core.ts";
import { awaitedModules } from "../readiness.ts";
import { builtInIdOf } from "./built-in-modules.ts";
import { findIndex } from "./declared-indexes.ts";
import { keyspaceModule, type LocalKeyspaces } from "./local-keyspaces.ts";
import { BRIEF_LOOKUP, routesLookup } from "./name-lookups.ts";
import {
  type AddIndexesRequest,
  type EndIndexStageRequest,
  type ModuleIdentity,
  OPEN_TIMEOUT_MS,
  type OpenReply,
  type OpenRequest,
  openRequest,
  type StoredOptions,
} from "./open-request.ts";
import type { PolicyAdoption } from "./policy-adoption.ts";

/** Without this limit, a single keyspace could exhaust the members despite the quota. */
const SHARDS_MAX = 1_024;
const TOKEN_LENGTH_MAX = 64;

const OPEN: HandlerOptions = { fromClients: true, fromRoles: true };

/** The operations of `KeyspaceService` that opening needs. */
interface Registry {
  readonly adoption: Pick<PolicyAdoption, "opened">;
  syncIfRemoved(name: string): Promise<void>;
  catchUp(): Promise<void>;
  create(
    name: string,
    policy: SplitMergePolicyFields,
    options: StoredOptions,
    labels: KeyspaceLabels,
    token: string,
  ): Promise<void>;
  label(name: string, labels: KeyspaceLabels): Promise<void>;
  order(name: string): Promise<void>;
  isOrdered(name: string): Promise<boolean>;
  addIndexes(name: string, indexes: readonly IndexDefinition[]): Promise<void>;
  endIndexStage(name: string, number: number, stage: UniqueStage): Promise<void>;
  waitUntilCreated(name: string): Promise<void>;
  waitUntilReady(name: string): Promise<void>;
}

/** Makes clients retry elsewhere until an `OpenHandler` listens. */
export function rejectOpensUntilInit(core: Core): void {
  for (const type of ["openKeyspace", "addIndexes", "endIndexStage"])
    core.calls.handle(type, () => Promise.reject(stillStarting()), OPEN);
}

/**
 * Checks that the members run the module that a client expects, and creates the keyspace if needed.
 *
 * - A client never decides the module of an existing keyspace, since a wrong one could destroy its
 *   values. Only the directory's record or a member's binding does.
 * - A built-in keyspace is registered before it is bound, so the directory arbitrates between
 *   clients that want the same name for different kinds.
 * - Only the first client to open a keyspace writes to the directory.
 */
export class OpenHandler {
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  private readonly registry: Registry;
  /** Registrations in flight, by name. They count towards the quota. */
  private readonly creating = new Map<string, Promise<void>>();

  constructor(core: Core, keyspaces: LocalKeyspaces, registry: Registry) {
    this.core = core;
    this.keyspaces = keyspaces;
    this.registry = registry;
  }

  /** Starts answering requests. */
  listen(): void {
    const { calls } = this.core;
    calls.handle(
      "openKeyspace",
      (message, caller) => this.openAs(caller, parseRequest(message)),
      OPEN,
    );
    calls.handle("addIndexes", (message, { role }) => this.addIndexes(message, role), OPEN);
    calls.handle("endIndexStage", (message, { role }) => this.endIndexStage(message, role), OPEN);
  }

  /** A client cannot end an index's enforcement this way, only begin it. */
  private async endIndexStage(message: RpcMessage, role: Role | undefined): Promise<void> {
    const { name, number, stage } = message as EndIndexStageRequest;
    checkKeyspaceName(name);
    checkRight(role, "write", name);
    if (!Number.isInteger(number) || (stage !== "building" && stage !== "checking"))
      throw refusal("INVALID_ARGUMENT", "the request for an index is malformed", name);
    await this.registry.endIndexStage(name, number, stage);
  }

  /** A client can add any index to a store, but to other keyspaces only those of their module. */
  private async addIndexes(message: RpcMessage, role: Role | undefined): Promise<void> {
    const { name, indexes } = message as AddIndexesRequest;
    checkKeyspaceName(name);
    checkRight(role, "write", name);
    const wanted = checkIndexes(indexes);
    await this.registry.syncIfRemoved(name);
    // Another member may have only just added the keyspace or the index.
    if (this.entry(name) === undefined || this.findUndeclared(name, wanted) !== undefined)
      await this.registry.catchUp();
    const denied = this.findUndeclared(name, wanted);
    if (denied !== undefined) {
      const message = `a client cannot add the index ${denied.name} to keyspace ${name}: declare it on the members first`;
      throw refusal("ACCESS_DENIED", message, name);
    }
    await this.registry.addIndexes(name, wanted);
  }

  /** The first index of a custom keyspace that neither the directory nor this member's module has. */
  private findUndeclared(
    name: string,
    wanted: readonly IndexDefinition[],
  ): IndexDefinition | undefined {
    const entry = this.entry(name);
    if (entry === undefined || entry.settings.builtIn !== undefined) return undefined;
    const known = declaredIndexes(this.keyspaces.get(name).module);
    const isDeclared = (index: IndexDefinition) =>
      findIndex(entry, index.name) !== undefined ||
      known.some((it) => it.name === index.name && isSameIndex(it, index));
    return wanted.find((index) => !isDeclared(index));
  }

  private openAs({ node, role }: Caller, request: OpenRequest): Promise<OpenReply> {
    const { name, mode } = request;
    if (role === undefined || may(role, "write", name))
      return this.open(request, isClientNode(node));
    if (name === TRANSACTION_IDS_KEYSPACE) {
      // All callers share it, so a role decides neither its module nor its options.
      const policy = checkPolicy(readOpening().policy);
      return this.open(openRequest("open", name, transactionIdsModule, policy), true);
    }
    checkRight(role, mode === "open" ? "read" : "write", name);
    return this.openForReading(request, role);
  }

  /** Changes nothing but a built-in keyspace's ordered index, which listing needs. */
  private async openForReading(request: OpenRequest, role: Role): Promise<OpenReply> {
    const { name } = request;
    const { core, keyspaces } = this;
    if (keyspaces.isStarting()) throw stillStarting();
    await core.lookups.after(routesLookup({ core, keyspaces }, name), BRIEF_LOOKUP, (isCurrent) => {
      if (!isCurrent) throw callError("NO_LEADER", "not applied", { keyspace: name });
    });
    await this.registry.syncIfRemoved(name);
    const entry = this.entry(name);
    if (entry === undefined) {
      const message = `keyspace ${name} does not exist, and the role ${role.name} may not create it: open it first on a member, or with a role that may write it`;
      throw refusal("ACCESS_DENIED", message, name);
    }
    // The request is not forwarded, since another member would serve it with a member's rights.
    const isBoundElsewhere = async () =>
      (await core.latestNodes()).some((it) => hasModule(it, keyspaceModule(name)));
    if (this.moduleOf(name) !== undefined || !(await isBoundElsewhere())) this.checkModule(request);
    await this.registry.waitUntilReady(name);
    if (request.options.ordered) await this.order(name, builtInIdOf(this.moduleOf(name) ?? {}));
    return { number: entry.number };
  }

  private async open(request: OpenRequest, mayForward: boolean): Promise<OpenReply> {
    const { name, mode, token } = request;
    if (this.keyspaces.isStarting()) throw stillStarting();
    const builtIn = builtInIdOf(request.module);
    if (builtIn !== undefined && this.keyspaces.builtIns.find(builtIn) === undefined) {
      const message = `the members do not have version ${builtIn.version} of the built-in module ${describeInput(builtIn.kind)}: upgrade raft-kv on the members before the clients`;
      throw refusal("MODULE_NOT_BOUND", message, name);
    }
    await this.registry.syncIfRemoved(name);
    const isForwarded =
      mayForward && this.moduleOf(name) === undefined && (await this.forward(request));
    if (!isForwarded) await this.prepare(request, builtIn);
    await this.registry.waitUntilReady(name);
    const entry = this.entry(name);
    if (entry === undefined) {
      throw refusal("NO_SUCH_KEYSPACE", `keyspace ${name} was removed; open it again`, name);
    }
    if (mode === "register" && entry.token !== token) {
      throw refusal("ALREADY_REGISTERED", `keyspace ${name} is registered already`, name);
    }
    if (request.options.ordered) await this.order(name, builtIn);
    // The members' application decides the policy of its own keyspaces.
    const mayDecide = builtIn !== undefined || entry.token === token;
    if (mayDecide) await this.registry.adoption.opened(name, checkPolicy(request.policy));
    return { number: entry.number };
  }

  /** An index is permanent and costs memory, so only members add one to their own keyspaces. */
  private async order(name: string, builtIn: BuiltInId | undefined): Promise<void> {
    if (builtIn !== undefined) return this.registry.order(name);
    if (await this.registry.isOrdered(name)) return;
    const message = `a client cannot add an ordered index to keyspace ${name}: open it with { ordered: true } on a member first`;
    throw refusal("ACCESS_DENIED", message, name);
  }

  /** Creates the keyspace if it is missing, and has all members host it if it is built in. */
  private async prepare(request: OpenRequest, builtIn: BuiltInId | undefined): Promise<void> {
    const { name } = request;
    if (this.entry(name) === undefined) {
      if (builtIn === undefined || this.moduleOf(name) !== undefined) this.checkModule(request);
      await this.create(request, builtIn);
    }
    // Also after creating it: another request may have been first.
    this.checkModule(request);
    if (builtIn !== undefined && this.entry(name)?.settings.isHosted !== true) {
      await this.registry.label(name, hostedLabels(builtIn));
    }
  }

  private async create(request: OpenRequest, builtIn: BuiltInId | undefined): Promise<void> {
    const { name, options, token } = request;
    const policy = checkPolicy(request.policy);
    let creation = this.creating.get(name);
    if (creation === undefined) {
      if (policy.maxShards > SHARDS_MAX) {
        const message = `a client can create a keyspace of up to ${SHARDS_MAX} shards: lower maxShards, or open it on a member`;
        throw refusal("INVALID_POLICY", message, name);
      }
      if (builtIn !== undefined) this.checkQuota(name);
      creation = this.registry
        .create(name, policy, options, builtIn ? hostedLabels(builtIn) : {}, token)
        .then(() => this.registry.waitUntilCreated(name))
        .finally(() => this.creating.delete(name));
      this.creating.set(name, creation);
    }
    await creation.catch((error: unknown) => {
      const isTaken = error instanceof RaftKVError && error.code === "ALREADY_REGISTERED";
      if (!isTaken || this.entry(name) === undefined) throw error;
    });
  }

  /** Checked outside the directory's state machine, so that its log replays as it did before 0.3.0. */
  private checkQuota(name: string): void {
    const used = new Set(this.creating.keys());
    for (const entry of this.keyspaces.directory?.keyspaces.values() ?? []) {
      if (entry.settings.isHosted) used.add(entry.name);
    }
    const { maxClientKeyspaces } = this.core.settings;
    if (used.size < maxClientKeyspaces) return;
    const message = `keyspace ${name} would exceed the quota of ${maxClientKeyspaces} keyspaces for clients: remove unused ones, or raise maxClientKeyspaces on the members`;
    throw refusal("INVALID_OPTION", message, name);
  }

  private checkModule({ name, module: wanted }: OpenRequest): void {
    const actual = this.moduleOf(name);
    if (actual === undefined) {
      if (awaitedModules(this.core).has(keyspaceModule(name))) {
        const message = `the member has not reopened keyspace ${name} since its restart; retry when it is ready`;
        throw refusal("NOT_ACTIVE", message, name);
      }
      const message = `no member runs the module of keyspace ${name}: open it on the members first, for example in the file passed to raft-kv serve --module`;
      throw refusal("MODULE_NOT_BOUND", message, name);
    }
    if (actual.kind === wanted.kind && isBuiltIn(actual) === isBuiltIn(wanted)) return;
    const message = `keyspace ${name} uses ${describeModule(actual)}, not ${describeModule(wanted)}: use another name`;
    throw refusal("INVALID_MODULE", message, name);
  }

  /** The keyspace's module, if this member knows it. */
  private moduleOf(name: string): ModuleIdentity | undefined {
    const entry = this.entry(name);
    const recorded = entry?.settings.builtIn;
    if (recorded !== undefined) return { kind: recorded.kind, builtInVersion: recorded.version };
    const { module, predatesRemoval } = this.keyspaces.get(name);
    // The name of a removed keyspace is free, although its binding remains.
    return entry === undefined && predatesRemoval ? undefined : module;
  }

  /** Passes the request to a member that has bound the name. Returns false if there is none. */
  private async forward(request: OpenRequest): Promise<boolean> {
    const { nodeId, calls, controller } = this.core;
    const module = keyspaceModule(request.name);
    // The local replica may not know yet that a member has bound the module.
    const holders = (await this.core.latestNodes()).filter(
      (it) => it.id !== nodeId && hasModule(it, module),
    );
    if (holders.length === 0) return false;
    for (const { id } of holders) {
      if (controller.unreachableNodes().has(id)) continue;
      try {
        await calls.call(id, request, OPEN_TIMEOUT_MS);
        return true;
      } catch (error) {
        if (!isMemberUnavailable(error)) throw error;
      }
    }
    const message = `no member that runs keyspace ${request.name} is available; retry later`;
    throw refusal("NO_LEADER", message, request.name);
  }

  private entry(name: string): KeyspaceEntry | undefined {
    return this.keyspaces.directory?.keyspaces.get(name);
  }
}

/** Validates a request, since its fields end up in the directory. */
function parseRequest(message: RpcMessage): OpenRequest {
  const request = message as OpenRequest;
  const { mode, name, module, options, token } = request;
  const isWellFormed =
    (mode === "open" || mode === "register") &&
    isRecord(options) &&
    isRecord(module) &&
    (module.builtInVersion === undefined || Number.isSafeInteger(module.builtInVersion)) &&
    typeof token === "string" &&
    token.length <= TOKEN_LENGTH_MAX;
  if (!isWellFormed)
    throw refusal("INVALID_ARGUMENT", "the request to open a keyspace is malformed");
  checkKeyspaceName(name);
  checkRaftOptions(options);
  checkPolicy(request.policy);
  return request;
}

/** The labels that make every member bind a built-in module. */
export function hostedLabels(builtIn: BuiltInId): KeyspaceLabels {
  const holdsSchedules = builtIn.kind === scheduleModule.kind;
  return { builtIn, isHosted: true, ...(holdsSchedules && { holds: "schedules" }) };
}

function isBuiltIn(module: ModuleIdentity): boolean {
  return builtInIdOf(module) !== undefined;
}

function describeModule(module: ModuleIdentity): string {
  if (module.kind === undefined) return "a custom module without a kind";
  return `the ${isBuiltIn(module) ? "built-in" : "custom"} module ${describeInput(module.kind)}`;
}

function stillStarting(): RaftKVError {
  return refusal("NOT_ACTIVE", "the member is still starting; retry when it is ready");
}

function refusal(code: ErrorCode, message: string, keyspace?: string): RaftKVError {
  return new RaftKVError(code, message, { keyspace, outcome: "not applied" });
}
