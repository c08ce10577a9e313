/** Resolves the name of a keyspace for its handle. */

import { RaftKVError } from "../../base/errors.ts";
import type { CallSettings } from "../../calls/call.ts";
import { checkKeyspaceName } from "../../config/options/checks.ts";
import type { ClientConnection } from "../client/connection.ts";
import type { LookupLimit } from "../core/lookups.ts";
import type { LocalKeyspace } from "../keyspaces/local-keyspace.ts";
import type { Gateway } from "../keyspaces/local-keyspaces.ts";
import { continueAfter, keyspaceLookup, limitOf, routesLookup } from "../keyspaces/name-lookups.ts";
import type { NodeLifecycle } from "../lifecycle.ts";

/** The node or client that the API acts on. */
export type NodeOrClient = NodeLifecycle | ClientConnection;

/** Finds a keyspace in the local metadata, or looks it up. It follows restarts and removals. */
export class KeyspaceResolver {
  readonly name: string;
  readonly endpoint: NodeOrClient;
  // These lead to credentials and values, which a logged handle must not reveal.
  #local: LocalKeyspace | undefined;
  #owner: object | undefined;

  constructor(name: string, endpoint: NodeOrClient) {
    this.name = name;
    this.endpoint = endpoint;
  }

  /** Resolves the keyspace in the local metadata, or throws if it cannot be called. */
  find(): LocalKeyspace {
    const cached = this.cached();
    if (cached !== undefined) return cached;
    const { keyspaces } = this.initializedGateway();
    if (this.endpoint.isClient) this.endpoint.remote().checkCallable(this.name);
    const local = keyspaces.get(this.name);
    if (local.number < 0) {
      const message = `there is no keyspace ${this.name}`;
      const details = { keyspace: this.name, outcome: "not applied" } as const;
      throw local.absence() ?? new RaftKVError("NO_SUCH_KEYSPACE", message, details);
    }
    this.#local = local;
    this.#owner = keyspaces;
    return local;
  }

  /** Like `find`, but returns `undefined` if the keyspace must be looked up first. */
  findIfKnown(): LocalKeyspace | undefined {
    const cached = this.cached();
    if (cached !== undefined) return cached;
    return keyspaceLookup(this.initializedGateway(), this.name).isKnown() ? this.find() : undefined;
  }

  findWithShards(call: CallSettings): Promise<LocalKeyspace> {
    return this.afterShardLookup(limitOf(call), () => this.find());
  }

  afterLookup<T>(call: CallSettings, proceed: (rest: CallSettings) => Promise<T>): Promise<T> {
    const gateway = this.initializedGateway();
    return continueAfter(gateway.core, keyspaceLookup(gateway, this.name), call, proceed);
  }

  /** Runs `proceed` once this process knows the keyspace's shards, or that there are none. */
  afterShardLookup<T>(limit: LookupLimit, proceed: () => T | Promise<T>): Promise<T> {
    const gateway = this.initializedGateway();
    return gateway.core.lookups.after(routesLookup(gateway, this.name), limit, proceed);
  }

  initializedGateway(): Gateway {
    const gateway = this.endpoint.gateway();
    checkKeyspaceName(this.name);
    if (gateway.keyspaces.isInitialized) return gateway;
    throw new RaftKVError("NOT_ACTIVE", "call RaftKV.init() first", { outcome: "not applied" });
  }

  private cached(): LocalKeyspace | undefined {
    const local = this.#local;
    const { keyspaces } = this.endpoint.gateway();
    return local !== undefined && this.#owner === keyspaces && local.number >= 0
      ? local
      : undefined;
  }
}
