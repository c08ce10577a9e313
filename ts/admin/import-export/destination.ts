/** Selects the keyspace of an import. */

import { hintFor } from "../../backup/common.ts";
import {
  type ClusterDescription,
  describeKeyspace,
  type KeyspaceDescription,
} from "../../backup/ports.ts";
import { RaftKVError } from "../../base/errors.ts";
import { AUTOMATIC_POLICY, withoutKind } from "../../base/policy.ts";
import { REPLICAS_DEFAULT } from "../../config/options/raft-options.ts";

/** The keyspace of `openStore()` without a name. */
export const STORE_NAME = "store";

/** The settings that `openStore()` gives a new store. */
const NEW_STORE = {
  policy: { ...withoutKind(AUTOMATIC_POLICY) } as Record<string, number>,
  replicas: REPLICAS_DEFAULT,
  builtIn: { kind: "store", version: 1 },
  isHosted: true,
} as const;

/** The keyspace that an import writes to. It may not exist yet. */
export interface Destination {
  readonly keyspace: KeyspaceDescription;
  /** Whether the store's limits on keys and values apply. */
  readonly isStore: boolean;
}

/** What an import requires of its keyspace. */
export interface DestinationOptions {
  /** Allows creating a store with another name than the default. */
  readonly create: boolean;
  readonly mustBeStore: boolean;
}

/** @throws `NO_SUCH_KEYSPACE`, `INVALID_MODULE` */
export function findDestination(
  { keyspaces }: ClusterDescription,
  name: string,
  { create, mustBeStore }: DestinationOptions,
): Destination {
  const existing = keyspaces.find((keyspace) => keyspace.name === name);
  if (existing === undefined) {
    if (create || name === STORE_NAME) return { keyspace: { name, ...NEW_STORE }, isStore: true };
    const message =
      `there is no keyspace ${name}: start the application that opens it, or pass --create to ` +
      `create it as a store.${hintFor(name, keyspaces)}`;
    throw new RaftKVError("NO_SUCH_KEYSPACE", message, { keyspace: name });
  }
  const isStore = existing.builtIn?.kind === NEW_STORE.builtIn.kind;
  if (mustBeStore && !mayBeStore(existing)) {
    const message = `keyspace ${name} is not a store: choose another --keyspace`;
    throw new RaftKVError("INVALID_MODULE", message, { keyspace: name });
  }
  return { keyspace: describeKeyspace(existing), isStore };
}

/** Whether a keyspace is a store. One from before 0.3.0 may have no kind, so the name may decide. */
export function mayBeStore({
  name,
  builtIn,
}: Pick<KeyspaceDescription, "name" | "builtIn">): boolean {
  return builtIn === undefined ? name === STORE_NAME : builtIn.kind === NEW_STORE.builtIn.kind;
}
