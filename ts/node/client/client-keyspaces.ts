/** A client's counterpart of `KeyspaceService`. */

import type { ShardInformation } from "../../admin/types.ts";
import { RaftKVError } from "../../base/errors.ts";
import { ENDED, within } from "../../base/flow/deadline.ts";
import {
  declarationsOf,
  type IndexDefinition,
  type UniqueStage,
} from "../../base/indexes/definition.ts";
import { hasEach } from "../../base/indexes/fields.ts";
import { isAccessDenied } from "../../base/roles.ts";
import {
  type CallSettings,
  callError,
  DEFAULT_CALL,
  DEFAULT_CALL_MS,
  totalTimeoutMs,
} from "../../calls/call.ts";
import type { RpcMessage } from "../../calls/rpc/node-rpc.ts";
import { isBoundAnywhere } from "../../cluster/placement/state.ts";
import { hasValidVersion } from "../../config/options/checks.ts";
import type { RaftOptions } from "../../config/options/raft-options.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";
import type { Core } from "../core/core.ts";
import { KeyspaceAccess } from "../keyspaces/keyspace-access.ts";
import { keyspaceModule, type LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import {
  type AddIndexesRequest,
  type EndIndexStageRequest,
  OPEN_TIMEOUT_MS,
  type OpenRequest,
} from "../keyspaces/open-request.ts";
import type { Readiness } from "../readiness.ts";
import type { RouteClient } from "./route-client.ts";
import { DESCRIBE_SHARDS_CALL } from "./route-server.ts";

/** Opens and describes keyspaces by asking a member. A client never runs a module's commands. */
export class ClientKeyspaces extends KeyspaceAccess {
  private readonly routes: RouteClient;

  constructor(core: Core, keyspaces: LocalKeyspaces, routes: RouteClient) {
    super(core, keyspaces);
    this.routes = routes;
  }

  /** Has a member open or register a keyspace, and fetches its routes. */
  async open(request: OpenRequest, module: ValuePerKey): Promise<void> {
    const { ordered } = request.options;
    await this.askMember(request, OPEN_TIMEOUT_MS);
    this.useModule(request.name, module);
    if (ordered) await this.waitUntilIndexed(request.name);
  }

  /** Prepares calls on a keyspace, which need not exist yet. */
  async bind(name: string, module: ValuePerKey): Promise<void> {
    await this.catchUp(DEFAULT_CALL, name);
    this.checkCallable(name);
    this.useModule(name, module);
  }

  async addIndexes(name: string, definitions: readonly IndexDefinition[]): Promise<void> {
    // A member of 0.5.0 would call the declaration invalid.
    if (definitions.some(hasEach)) await this.indexes.checkDeclarable(name, definitions);
    const indexes = declarationsOf(definitions);
    const request: AddIndexesRequest = { type: "addIndexes", name, indexes };
    await this.askMember(request, OPEN_TIMEOUT_MS);
  }

  async endIndexStage(name: string, number: number, stage: UniqueStage): Promise<void> {
    const request: EndIndexStageRequest = { type: "endIndexStage", name, number, stage };
    // A role that only reads leaves this to the members.
    await this.askMember(request, OPEN_TIMEOUT_MS).catch((error: unknown) => {
      if (!isAccessDenied(error)) throw error;
    });
  }

  async shards(keyspace: string): Promise<ShardInformation[]> {
    const request = { type: DESCRIBE_SHARDS_CALL, keyspace };
    return (await this.askMember(request, DEFAULT_CALL_MS)) as ShardInformation[];
  }

  async catchUp(call: CallSettings = DEFAULT_CALL, keyspace?: string): Promise<void> {
    const { routes } = this;
    const fetching = routes.retry(() => routes.syncDirectory(call, keyspace), totalTimeoutMs(call));
    if ((await within(fetching, undefined, call.signal)) === ENDED)
      throw callError("ABORTED", "not applied", {});
  }

  /**
   * Rejects a keyspace whose calls could only time out. Once the client has opened a keyspace, a
   * missing module means that members are restarting, so calls wait for them.
   */
  checkCallable(keyspace: string): void {
    const { core } = this;
    if (this.entry(keyspace) === undefined) {
      if (this.routes.mismatch !== undefined) throw this.routes.mismatch;
      return;
    }
    const wasOpened = this.keyspaces.get(keyspace).module !== undefined;
    if (wasOpened || isBoundAnywhere(core.fleet, keyspaceModule(keyspace))) return;
    core.reads.missed();
    const message = `no member runs the module of keyspace ${keyspace}: call openKeyspace on the members`;
    throw new RaftKVError("MODULE_NOT_BOUND", message, { keyspace });
  }

  /** A client is ready while it is connected to a member. */
  readiness(): Readiness {
    const { fleet, controller } = this.core;
    const { mismatch } = this.routes;
    if (mismatch !== undefined) return { ready: false, reasons: [mismatch.message] };
    const ready = [...fleet.nodes.keys()].some((member) => controller.isReachable(member));
    return { ready, reasons: ready ? [] : ["no member of the cluster is reachable"] };
  }

  /**
   * Lets a module from `defineValue` reject unknown calls before they are sent, and lets the
   * queries of any module run here. The leaders refuse leases unless their own code allows that.
   */
  private useModule(name: string, module: ValuePerKey): void {
    const localReads = this.keyspaces.holdsLeases && hasValidVersion(module);
    this.keyspaces.get(name).rebind({ module, hook: null, expiry: null, localReads });
  }

  /** Sends an idempotent request, and updates the routes to include its effect. */
  private askMember(request: RpcMessage, timeoutMs: number): Promise<unknown> {
    const { core, routes } = this;
    return routes.retry(async () => {
      // The short call skips a frozen member, which would use up the request's long timeout.
      const member = await routes.fetch();
      const reply = await core.calls.call(member, request, timeoutMs);
      await routes.fetchFrom(member);
      return reply;
    }, DEFAULT_CALL_MS);
  }
}

/** Rejects arguments that take effect only on a shard's leader, rather than ignoring them. */
export function checkClientBinding(keyspace: string, hook: unknown, options?: RaftOptions): void {
  if (hook !== null && hook !== undefined) {
    const message = `hooks run on members: pass null on a client, and the hook where the members open keyspace ${keyspace}`;
    throw new RaftKVError("INVALID_MODULE", message, { keyspace });
  }
  if (options?.expiry !== undefined) {
    const message = `members apply the default TTL: omit expiry on a client, and pass it where the members open keyspace ${keyspace}`;
    throw new RaftKVError("INVALID_OPTION", message, { keyspace });
  }
  if (options?.localReads === false) {
    const message = `members decide on local reads: omit localReads on a client, and pass it where the members open keyspace ${keyspace}`;
    throw new RaftKVError("INVALID_OPTION", message, { keyspace });
  }
}
