/**
 * What stays of a node that has left its cluster: a client, by which the commands and queries of
 * this program reach the nodes that hold the groups.
 *
 * It is a node of its own, in memory and with a number of its own, that has no place in the fleet:
 * so the data directory is free, and whoever opens it is no second process of the same node. It
 * holds the process alive only while a call is under way.
 */
import { encodeValue } from "../codec/value.ts";
import { Core } from "../core/core.ts";
import { tlsOfNode } from "../core/peer-port.ts";
import { fleetImage } from "../fleet/state.ts";
import type { EngineOpener } from "../native/engine.ts";
import { ClusterView } from "./cluster-view.ts";
import { LocalKeyspaces } from "./keyspaces.ts";

/** The engine dials only where it listens; nobody has a reason to come in here. */
const LISTEN = "127.0.0.1:0";

/** What takes the commands and queries of a program. */
export interface Gateway {
  readonly core: Core;
  readonly keyspaces: LocalKeyspaces;
}

/** Has a node go on learning where groups are: one that leaves loses its replica of the directory long before it is done. */
export function keepInformed({ core, keyspaces }: Gateway): void {
  core.view ??= new ClusterView(core, keyspaces);
}

/**
 * Opens a client that knows of the cluster what a node knows that has left it. That node keeps on
 * learning where groups are, for as long as it has calls under way.
 */
export async function openClient(node: Gateway, open: EngineOpener): Promise<Gateway> {
  const { zone, events, settings, engine, fleet } = node.core;
  const { directory, isJoined } = node.keyspaces;
  keepInformed(node);
  const core = await Core.openAlone(zone, { ...settings, dataDir: ":memory:" }, events, [], open);
  try {
    await core.engine.setCluster(engine.identity().cluster);
    await core.engine.listen({ listen: LISTEN, ...(await tlsOfNode(settings)) });
    core.engine.unref();
    core.client.clock.holdsProcess = true;
    const keyspaces = new LocalKeyspaces(core);
    core.readFleet(encodeValue(fleetImage.pack(fleet)));
    if (isJoined) keyspaces.readDirectory(encodeValue(directory));
    keepInformed({ core, keyspaces });
    return { core, keyspaces };
  } catch (error) {
    await core.close();
    throw error;
  }
}
