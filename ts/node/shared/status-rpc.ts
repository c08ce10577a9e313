/** The RPC with which the processes of a shared node poll their member. */

import { encodeValue } from "../../base/codec/value.ts";
import { type BuiltInId, DIRECTORY_NAME } from "../../cluster/directory/state.ts";
import { announceModules } from "../../cluster/membership/announce-modules.ts";
import { FLEET_GROUP, fleetImage } from "../../cluster/placement/state.ts";
import { builtInIdOf } from "../keyspaces/built-in-modules.ts";
import { syncDirectoryReplica } from "../keyspaces/directory-commands.ts";
import type { Gateway } from "../keyspaces/local-keyspaces.ts";
import { keyspaceModule } from "../keyspaces/local-keyspaces.ts";
import { type Readiness, readinessOf } from "../readiness.ts";

/** The RPC type. */
export const STATUS_CALL = "sharedStatus";

/** A group that holds cluster metadata. */
export type SystemGroup = "fleet" | "directory";

/** Module names, each with its id if any process can run it without the application's help. */
export type BoundModules = ReadonlyMap<string, BuiltInId | undefined>;

/** The wire format of a request. */
export interface StatusRequest {
  /** The log indexes of the caller's metadata. Only newer state is sent. */
  readonly known: Readonly<Record<SystemGroup, number>>;
  /** A group whose committed commands the reply must reflect. */
  readonly sync: SystemGroup | undefined;
  /** The modules that the caller has bound. */
  readonly modules: BoundModules;
}

interface Image {
  readonly index: number;
  readonly bytes: Uint8Array;
}

/** The member's view of its cluster. */
export interface ClusterStatus {
  readonly fleet: Image | undefined;
  readonly directory: Image | undefined;
  readonly readiness: Readiness;
  readonly unreachable: Map<number, Date>;
}

/** The wire format of a reply. */
export interface MemberStatus extends ClusterStatus {
  /** The modules that the member's process has bound. */
  readonly bound: readonly string[];
  /** Those of them that the member already serves. */
  readonly served: readonly string[];
  readonly adminAddress: string | null;
}

/** The keyspace that a module name refers to, if any. */
export function keyspaceOf(module: string): string | undefined {
  const prefix = keyspaceModule("");
  return module.startsWith(prefix) ? module.slice(prefix.length) : undefined;
}

/** The modules that the application has bound to its client. */
export function boundModules({ core, keyspaces }: Gateway): BoundModules {
  const idOf = (module: string) => {
    const name = keyspaceOf(module);
    const code = name === undefined ? undefined : keyspaces.get(name).code;
    return code?.hook === null && code.expiry === null ? builtInIdOf(code.module) : undefined;
  };
  return new Map([...core.modules].map((module) => [module, idOf(module)]));
}

/** Describes the cluster from the member's own replicas. */
export async function clusterStatus(
  { core, keyspaces }: Gateway,
  { known, sync }: StatusRequest,
): Promise<ClusterStatus> {
  // A no-op command completes once the local replica has applied everything before it.
  if (sync === "fleet") await announceModules(core, [], () => false);
  if (sync === "directory") await syncDirectoryReplica(core);
  const image = (group: number, after: number, state: () => unknown): Image | undefined => {
    const index = core.host.replica(group)?.applied ?? 0;
    return index > after ? { index, bytes: encodeValue(state()) } : undefined;
  };
  const directory = core.group(DIRECTORY_NAME);
  return {
    fleet: image(FLEET_GROUP, known.fleet, () => fleetImage.pack(core.fleet)),
    directory: directory && image(directory.id, known.directory, () => keyspaces.directory),
    readiness: readinessOf(core, keyspaces.isStarting()),
    unreachable: core.controller.unreachableNodes(),
  };
}
