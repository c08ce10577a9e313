/** The member's side of client routing. */

import { createHash } from "node:crypto";
import { encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { checkRight } from "../../base/roles.ts";
import { callError } from "../../calls/call.ts";
import { isEstablished } from "../../calls/read/reads.ts";
import type { Caller, RpcMessage } from "../../calls/rpc/node-rpc.ts";
import { DIRECTORY_NAME, type DirectoryState } from "../../cluster/directory/state.ts";
import {
  FLEET_GROUP,
  type FleetImage,
  type FleetState,
  imageOfGroups,
} from "../../cluster/placement/state.ts";
import { checkKeyspaceName } from "../../config/options/checks.ts";
import type { StateVersion } from "../../replica/host/known-state.ts";
import type { Core } from "../core/core.ts";
import type { KeyspaceAccess } from "../keyspaces/keyspace-access.ts";
import type { LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import { allKeyspacesLookup, BRIEF_LOOKUP, routesLookup } from "../keyspaces/name-lookups.ts";

/** Succeeds once a member can serve clients. */
export const PROBE_CALL = "probeForClient";
/** Takes the versions that the client has, and returns a `RoutesReply`. */
export const ROUTES_CALL = "routes";
/** Sent to clients when the set of members or keyspaces changes. */
export const ROUTES_CHANGED_CALL = "routesChanged";
/** Returns the `ShardInformation` of a keyspace. */
export const DESCRIBE_SHARDS_CALL = "describeShards";

const NOTIFY_TIMEOUT_MS = 1_000;

/** The version of a client's copy of the fleet or the directory. */
export interface RoutesVersion extends StateVersion {
  /** A hash of the contents. Most log entries, such as statistics, leave it unchanged. */
  readonly digest: string;
}

/** The optional part of a request. */
export interface RoutesLookup {
  /** A keyspace that the reply must include if it exists, or `null` for all keyspaces. */
  readonly find?: string | null;
}

/** An update of a client's copy. */
export interface RoutesUpdate {
  readonly version: RoutesVersion;
  /** `null` if the contents are unchanged. */
  readonly image: Uint8Array | null;
}

/** A field is `null` if the client's copy is newer than the member's state. */
export interface RoutesReply {
  readonly fleet: RoutesUpdate | null;
  readonly directory: RoutesUpdate | null;
  /** The name of the client's role, if it has one. */
  readonly role?: string;
}

interface Encoded {
  readonly image: Uint8Array;
  readonly digest: string;
}

/**
 * Gives clients the parts of the fleet and the directory that routing needs. It answers from local
 * state, so clients cause no log entries and can connect while the system groups have no quorum.
 */
export class RouteServer {
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  /** States are immutable, so each is encoded once for all clients. */
  private readonly encoded = new WeakMap<FleetState | DirectoryState, Encoded>();
  /** The clients that have fetched routes here since the last notification. */
  private readonly subscribers = new Set<number>();
  private outline: string;

  constructor(core: Core, keyspaces: LocalKeyspaces, access: KeyspaceAccess) {
    this.core = core;
    this.keyspaces = keyspaces;
    this.outline = this.currentOutline();
    const { calls } = core;
    const open = { fromClients: true, fromRoles: true };
    const describeShards = ({ keyspace }: RpcMessage, { role }: Caller) => {
      checkKeyspaceName(keyspace);
      checkRight(role, "read", keyspace);
      return access.shards(keyspace);
    };
    calls.handle(PROBE_CALL, () => this.checkServing(), open);
    calls.handle(ROUTES_CALL, (known, caller) => this.routes(known, caller), open);
    calls.handle(DESCRIBE_SHARDS_CALL, describeShards, open);
    calls.onClientGone((client) => this.subscribers.delete(client));
    core.onMetadataChange = () => this.notifyIfChanged();
  }

  /** A member without storage no longer follows the cluster. */
  private checkServing(): void {
    if (this.core.storageFailure === undefined) return;
    throw new RaftKVError("NOT_ACTIVE", "this member's storage has failed");
  }

  private async routes(known: RpcMessage, { node: client, role }: Caller): Promise<RoutesReply> {
    const { core, keyspaces } = this;
    this.checkServing();
    core.clients.heard(client, known.process);
    if (known.find !== undefined) await this.lookUp(known.find);
    if (this.subscribers.size === 0) this.outline = this.currentOutline();
    this.subscribers.add(client);
    const placement = this.encode(core.fleet, fleetForClients);
    const ranges = this.encode(keyspaces.directory as DirectoryState, directoryForClients);
    const directoryGroup = core.group(DIRECTORY_NAME)?.id ?? 0;
    const [fleet, directory] = await Promise.all([
      this.update(FLEET_GROUP, placement, core.fleetVersion, Object(known.fleet)),
      this.update(directoryGroup, ranges, keyspaces.directoryVersion, Object(known.directory)),
    ]);
    return { fleet, directory, ...(role && { role: role.name }) };
  }

  /** Fails if this member cannot catch up, so that the client asks another. */
  private lookUp(keyspace: unknown): Promise<void> {
    const { core, keyspaces } = this;
    if (keyspace !== null) checkKeyspaceName(keyspace);
    const node = { core, keyspaces };
    const lookup = keyspace === null ? allKeyspacesLookup(node) : routesLookup(node, keyspace);
    return core.lookups.after(lookup, BRIEF_LOOKUP, (isCurrent) => {
      if (!isCurrent) throw callError("NO_LEADER", "not applied", {});
    });
  }

  private async update(
    group: number,
    { image, digest }: Encoded,
    { time, index }: StateVersion,
    known: Partial<RoutesVersion>,
  ): Promise<RoutesUpdate | null> {
    const isOlder = time === known.time ? index < (known.index ?? 0) : time < (known.time ?? 0);
    if (isOlder && (digest === known.digest || !(await this.wasRewound(group, index)))) return null;
    return { version: { time, index, digest }, image: digest === known.digest ? null : image };
  }

  /** A confirmed leader's state is older than a client's only after recovery from quorum loss. */
  private async wasRewound(group: number, index: number): Promise<boolean> {
    const replica = this.core.host.replica(group);
    if (replica === undefined) return false;
    const leads = await isEstablished(replica, this.core.settings.electionTimeout);
    return leads && replica.applied === index;
  }

  private encode<State extends FleetState | DirectoryState>(
    state: State,
    reduce: (state: State) => unknown,
  ): Encoded {
    let encoded = this.encoded.get(state);
    if (encoded === undefined) {
      const image = encodeValue(reduce(state));
      encoded = { image, digest: createHash("sha256").update(image).digest("base64") };
      this.encoded.set(state, encoded);
    }
    return encoded;
  }

  /**
   * An idle client must learn of new members before the old ones are gone. Shard moves need no
   * notification, because the client's next call is redirected.
   */
  private notifyIfChanged(): void {
    if (this.subscribers.size === 0) return;
    const outline = this.currentOutline();
    if (outline === this.outline) return;
    this.outline = outline;
    const message = { type: ROUTES_CHANGED_CALL };
    // Clients also poll, which covers a lost notification.
    for (const client of this.subscribers)
      this.core.calls.call(client, message, NOTIFY_TIMEOUT_MS).catch(() => undefined);
    this.subscribers.clear();
  }

  /** Changes whenever a member or keyspace is added or removed, or a member's address or level changes. */
  private currentOutline(): string {
    const { directory } = this.keyspaces;
    const members = Array.from(this.core.fleet.nodes.values(), (it) => [
      it.id,
      it.address,
      it.featureLevel,
    ]);
    return [directory?.nextKeyspace, directory?.keyspaces.size, members].join();
  }
}

/** The members and the shards' groups. */
function fleetForClients(fleet: FleetState): FleetImage {
  const { clusterId, nodes, groups, nextGroup, transactionsEnabled, featureLevel } = fleet;
  const shards = groups.values().filter(({ settings }) => settings.keyspace !== undefined);
  return {
    clusterId,
    nodes,
    groups: imageOfGroups(shards),
    nextGroup,
    spentTokens: [],
    departed: new Map(),
    lost: new Map(),
    ...(transactionsEnabled && { transactionsEnabled }),
    ...(featureLevel !== undefined && { featureLevel }),
  };
}

/**
 * The keyspaces without statistics and workflows, which change constantly, and without the key
 * prefixes of restores, which a role may not be allowed to see.
 */
function directoryForClients(directory: DirectoryState): DirectoryState {
  const keyspaces = Array.from(directory.keyspaces, ([name, entry]) => {
    const shards = entry.shards.map((shard) => ({ ...shard, statistics: null, lock: null }));
    const { hold } = entry.settings;
    const settings = {
      ...entry.settings,
      ...(hold && { hold: { by: hold.by, since: hold.since } }),
    };
    return [name, { ...entry, settings, shards }] as const;
  });
  return { ...directory, keyspaces: new Map(keyspaces), workflows: new Map() };
}
