/** Opens a keyspace: validates and binds its module, registers it and declares its indexes. */

import { isTransient } from "../../base/errors.ts";
import { inTurn } from "../../calls/call.ts";
import type { BuiltInId } from "../../cluster/directory/state.ts";
import {
  checkKeyspaceName,
  checkModule,
  checkModuleVersion,
  checkPolicy,
} from "../../config/options/checks.ts";
import type { Opening } from "../../config/options/keyspace-options.ts";
import {
  checkRaftOptions,
  declaredIndexes,
  type RaftOptions,
} from "../../config/options/raft-options.ts";
import type { LeaderHook, ValuePerKey } from "../../shard/module/module.ts";
import { ClientKeyspaces, checkClientBinding } from "../client/client-keyspaces.ts";
import type { BoundCode } from "../keyspaces/local-keyspace.ts";
import { type OpenRequest, openRequest } from "../keyspaces/open-request.ts";
import type { NodeOrClient } from "./keyspace-resolver.ts";

/** Binds and registers a keyspace. If this creates it, all members bind `hosted`. */
export async function openKeyspace(
  endpoint: NodeOrClient,
  mode: OpenRequest["mode"],
  name: string,
  module: unknown,
  { hook, policy, raftOptions }: Opening,
  hosted?: BuiltInId,
): Promise<void> {
  checkKeyspaceName(name);
  const access = await endpoint.access();
  checkModule(module, hook);
  const fields = checkPolicy(policy);
  checkRaftOptions(raftOptions);
  const indexes = declaredIndexes(module, raftOptions);
  if (mode === "open" && indexes.length > 0) await access.indexes.checkDeclarable(name, indexes);
  if (access instanceof ClientKeyspaces) {
    checkClientBinding(name, hook, raftOptions);
    const request = openRequest(mode, name, module as ValuePerKey, fields, raftOptions);
    await access.open(request, module as ValuePerKey);
    return access.indexes.declare(name, indexes);
  }
  if (hasOtherKind(endpoint, name, module)) await access.syncIfRemoved(name);
  if (mode === "open") {
    await access.indexes.enforceSuccessors(name, indexes, module as ValuePerKey);
    await bindModule(endpoint, name, module, hook, raftOptions);
    await access.registerIfMissing(name, fields, raftOptions, hosted);
  } else {
    // Registering an existing keyspace fails, and must not replace its running module.
    await bindModule(endpoint, name, module, hook, raftOptions, "stays");
    await access.register(name, fields, raftOptions);
    await bindModule(endpoint, name, module, hook, raftOptions);
  }
  await access.adoption.opened(name, fields);
  await access.indexes.declare(name, indexes);
}

/** Binds a keyspace without registering it. */
export async function bindKeyspace(
  endpoint: NodeOrClient,
  name: string,
  module: unknown,
  { hook, policy, raftOptions: own }: Opening,
): Promise<void> {
  checkModule(module, hook);
  checkPolicy(policy);
  checkRaftOptions(own);
  const indexes = declaredIndexes(module, own);
  const canDeclare = () =>
    indexes.length > 0 &&
    endpoint.isRegistered(name) &&
    (endpoint.isClient || endpoint.keyspaces().isInitialized);
  if (canDeclare()) {
    const declared = (await endpoint.access()).indexes;
    await declared.checkDeclarable(name, indexes);
    if (!endpoint.isClient) await declared.enforceSuccessors(name, indexes, module as ValuePerKey);
  }
  await inTurn(async () => {
    if (endpoint.isClient) {
      const remote = endpoint.remote();
      checkClientBinding(name, hook, own);
      return remote.bind(name, module as ValuePerKey);
    }
    // Before `init` there is no directory to ask.
    const keyspaces = endpoint.keyspaces();
    const mayMoveTerms =
      (module as ValuePerKey).modelUpgrade !== undefined && indexes.some(({ unique }) => unique);
    if (mayMoveTerms && !keyspaces.isInitialized)
      return keyspaces.defer(name, { code: codeOf(module, hook, own), indexes });
    if (hasOtherKind(endpoint, name, module) && keyspaces.isInitialized)
      await (await endpoint.service()).syncIfRemoved(name);
    await bindModule(endpoint, name, module, hook, own);
  });
  if (canDeclare()) await (await endpoint.access()).indexes.declare(name, indexes);
}

/**
 * Binds the models that had to wait for the directory, because their unique indexes may replace
 * others. A refused one is dropped, so that it fails only one call of `init`.
 */
export async function bindDeferred(endpoint: NodeOrClient): Promise<void> {
  const keyspaces = endpoint.member().keyspaces();
  for (const [name, binding] of keyspaces.deferred) {
    const { code, indexes } = binding;
    const isLatest = () => keyspaces.deferred.get(name) === binding;
    try {
      const declared = (await endpoint.access()).indexes;
      if (keyspaces.isRegistered(name)) await declared.checkDeclarable(name, indexes);
      await declared.enforceSuccessors(name, indexes, code.module);
      if (isLatest()) await keyspaces.bind(name, code, "replaced");
    } catch (error) {
      if (isLatest() && !isTransient(error)) keyspaces.deferred.delete(name);
      throw error;
    }
  }
}

/** A module of a different kind is rejected, unless the keyspace has been removed. */
function hasOtherKind(endpoint: NodeOrClient, name: string, module: unknown): boolean {
  const bound = endpoint.member().keyspaces().get(name).module;
  return bound !== undefined && bound.kind !== (module as ValuePerKey).kind;
}

async function bindModule(
  endpoint: NodeOrClient,
  name: string,
  module: unknown,
  hook: unknown,
  options: RaftOptions | undefined,
  former: "replaced" | "stays" = "replaced",
): Promise<void> {
  const keyspaces = endpoint.member().keyspaces();
  await keyspaces.bind(name, codeOf(module, hook, options), former);
}

function codeOf(module: unknown, hook: unknown, options: RaftOptions | undefined): BoundCode {
  const { expiry = null, localReads } = options ?? {};
  if (localReads === true) checkModuleVersion(module as ValuePerKey);
  return { module: module as ValuePerKey, hook: hook as LeaderHook | null, expiry, localReads };
}
