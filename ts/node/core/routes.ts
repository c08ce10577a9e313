/** Resolves a request's route to a keyspace or group, for error reporting. */

import type { RaftKVError } from "../../base/errors.ts";
import type { CallTarget } from "../../calls/call.ts";
import {
  type AvailabilityContext,
  groupUnavailableError,
} from "../../cluster/groups/availability.ts";
import type { ClusterMember } from "../../cluster/membership/cluster-member.ts";
import { FLEET_GROUP } from "../../cluster/placement/state.ts";
import { ROUTE_GROUP } from "../../replica/addon/frames.ts";
import type { Host } from "../../replica/host/host.ts";
import type { KeyspacesPort } from "./ports.ts";

interface Routes extends AvailabilityContext {
  readonly host: Host;
  readonly cluster: ClusterMember;
  readonly keyspaces: KeyspacesPort | undefined;
}

/** The keyspace or group that a route refers to. */
export function targetOf(node: Routes, route: number): CallTarget {
  if ((route & ROUTE_GROUP) === 0) {
    const keyspace = node.keyspaces?.keyspaceOf(route);
    return keyspace === undefined ? {} : { keyspace };
  }
  const name = node.host.replica((route & ~ROUTE_GROUP) >>> 0)?.name;
  return name === undefined ? {} : { group: name };
}

/** The reason that a route is unavailable, if known. */
export function routeUnavailableError(node: Routes, route: number): RaftKVError | undefined {
  if ((route & ROUTE_GROUP) === 0) return node.keyspaces?.absence(route);
  const id = (route & ~ROUTE_GROUP) >>> 0;
  return id === FLEET_GROUP
    ? node.cluster.fleetUnavailableError()
    : groupUnavailableError(node, id);
}
