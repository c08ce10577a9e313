/** The lookups of keyspaces and groups. They only read, so a misspelled name writes no log entry. */
import { encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { isClientNode } from "../../base/limits.ts";
import { type CallSettings, OWN_CALL, remainderOf, totalTimeoutMs } from "../../calls/call.ts";
import type { DirectoryQuery } from "../../cluster/directory/commands.ts";
import { DIRECTORY_NAME } from "../../cluster/directory/state.ts";
import type { FleetGroup } from "../../cluster/placement/group.ts";
import { isBoundAnywhere } from "../../cluster/placement/state.ts";
import { resultValue } from "../../replica/host/replica.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import type { Core } from "../core/core.ts";
import type { Lookup, LookupLimit } from "../core/lookups.ts";
import { type Gateway, keyspaceModule } from "./local-keyspaces.ts";

/** For calls that the local metadata can answer well enough while the cluster has no quorum. */
export const BRIEF_LOOKUP: LookupLimit = { timeout: 1_000 };

/** A lookup may take as long as its call. */
export function limitOf(call: CallSettings): LookupLimit {
  return { timeout: totalTimeoutMs(call), signal: call.signal };
}

/** Runs `proceed` after a lookup, with the settings for the time that the call has left. */
export function continueAfter<T>(
  { lookups, reads: { clock } }: Core,
  lookup: Lookup,
  call: CallSettings,
  proceed: (rest: CallSettings) => T | PromiseLike<T>,
): Promise<T> {
  const since = lookup.isKnown() ? undefined : clock.now();
  return lookups.after(lookup, limitOf(call), () =>
    proceed(since === undefined ? call : remainderOf(call, clock.now() - since)),
  );
}

/** Finds a keyspace. A client must also know that some member runs its module. */
export function keyspaceLookup({ core, keyspaces }: Gateway, name: string): Lookup {
  const isClient = isClientNode(core.nodeId);
  const query = { type: "keyspace", name } as const;
  const isServed = () =>
    keyspaces.get(name).module !== undefined || isBoundAnywhere(core.fleet, keyspaceModule(name));
  return {
    id: `keyspace ${name}`,
    isKnown: () => keyspaces.isRegistered(name) && (!isClient || isServed()),
    isBehind: async () => {
      if (!isClient) return refreshIf(core, (await queryDirectory(core, query)) !== null);
      // A client may not read the directory, so a member does the lookup.
      await core.feed?.source.syncDirectory(OWN_CALL, name);
      return false;
    },
  };
}

/** Finds out whether a keyspace that this process knows has been removed. */
export function removalLookup({ core, keyspaces }: Gateway, name: string): Lookup {
  const isBehind = async () => {
    if (!isClientNode(core.nodeId))
      return refreshIf(core, (await queryDirectory(core, { type: "keyspace", name })) === null);
    await core.feed?.source.syncDirectory(OWN_CALL);
    return false;
  };
  return { id: `removal ${name}`, isKnown: () => !keyspaces.isRegistered(name), isBehind };
}

/** Finds a keyspace and its first shard, for calls that cannot wait for routes later. */
export function routesLookup(gateway: Gateway, name: string): Lookup {
  const { core, keyspaces } = gateway;
  const keyspace = keyspaceLookup(gateway, name);
  const hasShard = () => {
    const first = keyspaces.directory?.keyspaces.get(name)?.shards[0];
    return first !== undefined && first.group < core.fleet.nextGroup;
  };
  return { ...keyspace, id: `routes ${name}`, isKnown: () => keyspace.isKnown() && hasShard() };
}

/** Finds the names of all keyspaces. */
export function allKeyspacesLookup({ core, keyspaces }: Gateway): Lookup {
  const isBehind = async () => {
    const names = (await queryDirectory(core, { type: "keyspaces" })) as string[];
    return refreshIf(core, !names.every((name) => keyspaces.isRegistered(name)));
  };
  return { id: "keyspaces", isKnown: () => false, isBehind };
}

/** Finds a consensus group or a shard's group. */
export function groupLookup(core: Core, name: string): Lookup {
  const isBehind = async () => {
    const group = (await core.queryFleet({ type: "group", name })) as FleetGroup | null;
    return refreshIf(core, group?.state === "active");
  };
  return { id: `group ${name}`, isKnown: () => core.group(name) !== undefined, isBehind };
}

/** Finds all groups. */
export function allGroupsLookup(core: Core): Lookup {
  const isBehind = async () => {
    const groups = (await core.queryFleet({ type: "groups" })) as FleetGroup[];
    const isNew = ({ id }: FleetGroup) => id >= core.fleet.nextGroup;
    return refreshIf(core, groups.some(isNew));
  };
  return { id: "groups", isKnown: () => false, isBehind };
}

/** Local replicas catch up by themselves. A process without them must fetch the metadata. */
function refreshIf(core: Core, isBehind: boolean): boolean {
  if (isBehind) core.feed?.outdated();
  return isBehind;
}

async function queryDirectory(core: Core, query: DirectoryQuery): Promise<unknown> {
  const { id } = core.group(DIRECTORY_NAME) as FleetGroup;
  const result = await core.reads.read(id, encodeValue(query), OWN_CALL, {});
  if (result instanceof Refusal) throw new RaftKVError("INTERNAL", result.message);
  return resultValue(result);
}
