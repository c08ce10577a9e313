/**
 * Opens clients: in-memory nodes with their own id, outside the fleet, that route calls as members do.
 *
 * `connect` opens one from seeds. Another replaces a node that has left its cluster, which frees the
 * data directory without duplicating a node identity. That one keeps a member's rights, and keeps
 * the process alive only while a call is in flight.
 */

import { encodeValue } from "../base/codec/value.ts";
import { peerTlsConfig } from "../cluster/membership/peer-security.ts";
import { fleetImage } from "../cluster/placement/state.ts";
import type { RaftKVEventEmitter } from "../config/logging/events.ts";
import type { ClientSettings } from "../config/options/client-options.ts";
import type { EngineOpener } from "../replica/addon/engine.ts";
import { ClusterView } from "./cluster-view.ts";
import { Core } from "./core/core.ts";
import { LocalKeyspaces } from "./keyspaces/local-keyspaces.ts";
import { ClientKeyspaces } from "./remote/client/client-keyspaces.ts";
import { RouteClient } from "./remote/client/route-client.ts";

/** The engine must listen in order to dial. No inbound connections are expected. */
const LISTEN = "127.0.0.1:0";

/** The node or client that serves the application's commands and queries. */
export interface Gateway {
  readonly core: Core;
  readonly keyspaces: LocalKeyspaces;
}

/** A client opened by `connect`. */
export interface Connected extends Gateway {
  readonly remote: ClientKeyspaces;
}

/** Opens a dial-only client and fetches its first routes from the seeds. */
export async function connectClient(
  settings: ClientSettings,
  events: RaftKVEventEmitter,
  open: EngineOpener,
): Promise<Connected> {
  // Deriving certificates is slow and runs on another thread, so start it first.
  const credentials = peerTlsConfig(settings);
  credentials.catch(() => undefined);
  const core = await Core.openAlone("client", settings, events, [], open);
  try {
    await core.engine.startDialing(await credentials);
    core.client.clock.holdsProcess = true;
    const keyspaces = new LocalKeyspaces(core);
    const routes = new RouteClient(core, keyspaces);
    await routes.connect(settings.connectTimeout);
    core.view = new ClusterView(core, keyspaces, routes);
    return { core, keyspaces, remote: new ClientKeyspaces(core, keyspaces, routes) };
  } catch (error) {
    await core.close();
    throw error;
  }
}

/** Starts polling group placement. A leaving node loses its directory replica early on. */
export function startClusterView({ core, keyspaces }: Gateway): void {
  core.view ??= new ClusterView(core, keyspaces);
}

/**
 * Opens a client seeded with the departed node's view of the cluster. That node keeps refreshing
 * its own view while it has calls in flight.
 */
export async function openClient(node: Gateway, open: EngineOpener): Promise<Gateway> {
  const { zone, events, settings, engine, fleet } = node.core;
  const { directory, isJoined } = node.keyspaces;
  startClusterView(node);
  const core = await Core.openAlone(zone, { ...settings, dataDir: ":memory:" }, events, [], open);
  try {
    await core.engine.setCluster(engine.identity().cluster);
    await core.engine.listen({ listen: LISTEN, ...(await peerTlsConfig(settings)) });
    core.engine.unref();
    core.client.clock.holdsProcess = true;
    const keyspaces = new LocalKeyspaces(core);
    core.readFleet(encodeValue(fleetImage.pack(fleet)));
    if (isJoined) keyspaces.readDirectory(encodeValue(directory));
    startClusterView({ core, keyspaces });
    return { core, keyspaces };
  } catch (error) {
    await core.close();
    throw error;
  }
}
