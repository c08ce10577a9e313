/**
 * Serves the application's calls after `deactivate`. An in-memory node with its own id, outside the
 * fleet, replaces the departed one, which frees the data directory without duplicating an identity.
 * It keeps a member's rights, and keeps the process alive only while a call is in flight.
 */

import { encodeValue } from "../base/codec/value.ts";
import { type CallSettings, OWN_CALL } from "../calls/call.ts";
import { readAt } from "../calls/read/read-rpc.ts";
import { DIRECTORY_NAME } from "../cluster/directory/state.ts";
import { peerTlsConfig } from "../cluster/membership/peer-security.ts";
import type { FleetGroup } from "../cluster/placement/group.ts";
import { FLEET_GROUP, FLEET_NAME, fleetImage } from "../cluster/placement/state.ts";
import type { EngineOpener } from "../replica/addon/engine.ts";
import { EncodedResult } from "../replica/machine/machine.ts";
import { Core } from "./core/core.ts";
import { MetadataFeed, type MetadataSource } from "./core/metadata-feed.ts";
import { type Gateway, LocalKeyspaces } from "./keyspaces/local-keyspaces.ts";

/** The engine must listen in order to dial. No inbound connections are expected. */
const LISTEN = "127.0.0.1:0";
/** Queries a group's whole state, in snapshot form. */
const STATE = encodeValue({ type: "state" });

/** Starts fetching the metadata. A leaving node loses its directory replica early on. */
export function followCluster({ core, keyspaces }: Gateway): void {
  core.feed ??= new MetadataFeed(core, new SystemGroupReader(core, keyspaces));
}

/**
 * Opens the replacement, seeded with the departed node's view of the cluster. That node keeps refreshing
 * its own view while it has calls in flight.
 */
export async function openReplacement(node: Gateway, open: EngineOpener): Promise<Gateway> {
  const { zone, events, settings, engine, fleet } = node.core;
  const { directory, isInitialized } = node.keyspaces;
  followCluster(node);
  const core = await Core.openAlone(zone, { ...settings, dataDir: ":memory:" }, events, [], open);
  try {
    await core.engine.setCluster(engine.identity().cluster);
    await core.engine.listen({ listen: LISTEN, ...(await peerTlsConfig(settings)) });
    core.engine.unref();
    core.client.clock.holdsProcess = true;
    const keyspaces = new LocalKeyspaces(core);
    core.readFleet(encodeValue(fleetImage.pack(fleet)));
    if (isInitialized) keyspaces.readDirectory(encodeValue(directory));
    followCluster({ core, keyspaces });
    return { core, keyspaces };
  } catch (error) {
    await core.close();
    throw error;
  }
}

/** Reads the system groups' whole state. A departing node needs more than a client's routes. */
class SystemGroupReader implements MetadataSource {
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  /** Sequence numbers of the last directory request and the last accepted reply. */
  private lastRequest = 0;
  private lastAccepted = 0;

  constructor(core: Core, keyspaces: LocalKeyspaces) {
    this.core = core;
    this.keyspaces = keyspaces;
  }

  async syncDirectory(call: CallSettings): Promise<void> {
    const { id: directory } = this.core.group(DIRECTORY_NAME) as FleetGroup;
    const request = ++this.lastRequest;
    const state = await this.core.reads.read(directory, STATE, call, { group: DIRECTORY_NAME });
    this.core.checkOpen();
    if (state instanceof EncodedResult) this.acceptDirectory(directory, request, state.bytes);
  }

  async refresh(): Promise<void> {
    const { core, keyspaces } = this;
    const request = ++this.lastRequest;
    // Read the fleet last, so that it includes the group of every shard in the directory.
    const directory = keyspaces.isInitialized ? core.group(DIRECTORY_NAME) : undefined;
    const lacks = (group: number) => core.host.replica(group) === undefined;
    const shards =
      directory && lacks(directory.id) && (await this.read(directory.id, DIRECTORY_NAME));
    const groups =
      lacks(FLEET_GROUP) &&
      ((await this.read(FLEET_GROUP, FLEET_NAME)) ?? (await this.readAtSeeds()));
    core.checkOpen();
    // A replica that was being rebuilt may be back by now.
    if (groups && lacks(FLEET_GROUP)) core.readFleet(groups);
    if (shards) this.acceptDirectory(directory.id, request, shards);
    if (groups || shards) core.client.leaderAppeared();
  }

  private acceptDirectory(directory: number, request: number, state: Uint8Array): void {
    if (request < this.lastAccepted || this.core.host.replica(directory) !== undefined) return;
    this.lastAccepted = request;
    this.keyspaces.readDirectory(state);
  }

  /** A group's state, or `undefined` if it is unavailable. */
  private async read(id: number, group: string): Promise<Uint8Array | undefined> {
    const { reads } = this.core;
    // Fall back to a stale read, since the leader may be a node that is not yet known here.
    for (const consistency of ["linearizable", "stale"] as const) {
      const call = { ...OWN_CALL, consistency };
      const until = reads.clock.now() + call.timeout;
      const reading = reads.attempt(id, STATE, call, until, { group });
      const attempt = await reading.catch(() => undefined);
      const state = typeof attempt === "object" ? attempt.result : undefined;
      if (state instanceof EncodedResult) return state.bytes;
    }
    return undefined;
  }

  /** Reads the fleet's state from the seeds, in case all known nodes are gone. */
  private async readAtSeeds(): Promise<Uint8Array | undefined> {
    const { calls, settings } = this.core;
    for (const seed of settings.seeds) {
      const reading = readAt(calls, seed, FLEET_GROUP, STATE, OWN_CALL.timeout);
      const answer = await reading.catch(() => undefined);
      const state = typeof answer === "object" && "result" in answer ? answer.result : undefined;
      if (state instanceof EncodedResult) return state.bytes;
    }
    return undefined;
  }
}
