/** The RPC with which a client opens a keyspace. Field names are wire format. */
import { randomUUID } from "node:crypto";
import { pickOverrides } from "../../base/group-overrides.ts";
import type { IndexDeclarations, UniqueStage } from "../../base/indexes/definition.ts";
import { GROUP_WAIT_MS_MAX } from "../../base/limits.ts";
import type { SplitMergePolicyFields } from "../../base/policy.ts";
import type { GroupOptions, RaftOptions } from "../../config/options/raft-options.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";

/** Longer than a member waits for shards, so that the client receives the member's error. */
export const OPEN_TIMEOUT_MS = GROUP_WAIT_MS_MAX + 5_000;

/** Identifies a module without its code. */
export interface ModuleIdentity extends Pick<ValuePerKey, "kind"> {
  readonly builtInVersion?: number | undefined;
}

/** The options that are stored with a keyspace. */
export type StoredOptions = GroupOptions & Pick<RaftOptions, "ordered">;

/** Asks a member to make a keyspace available. It can be retried on any member. */
export type OpenRequest = {
  readonly type: "openKeyspace";
  /** `"register"` fails if another request has created the keyspace. */
  readonly mode: "open" | "register";
  readonly name: string;
  readonly module: ModuleIdentity;
  readonly policy: SplitMergePolicyFields;
  readonly options: StoredOptions;
  /** Lets a retry recognize the keyspace that an earlier attempt created. */
  readonly token: string;
};

/** Asks a member to add the indexes that a client declares. */
export type AddIndexesRequest = {
  readonly type: "addIndexes";
  readonly name: string;
  readonly indexes: IndexDeclarations;
};

/** Asks a member to advance a unique index that a client has waited for. */
export type EndIndexStageRequest = {
  readonly type: "endIndexStage";
  readonly name: string;
  readonly number: number;
  readonly stage: UniqueStage;
};

/** Sent once the keyspace's shards serve. */
export interface OpenReply {
  /** The keyspace's number in routes. */
  readonly number: number;
}

/** Builds a request from validated arguments of `openKeyspace` or `registerKeyspace`. */
export function openRequest(
  mode: OpenRequest["mode"],
  name: string,
  { kind, builtInVersion }: ModuleIdentity,
  policy: SplitMergePolicyFields,
  options: StoredOptions = {},
): OpenRequest {
  const { replicas, ordered } = options;
  return {
    type: "openKeyspace",
    mode,
    name,
    module: {
      ...(kind !== undefined && { kind }),
      ...(builtInVersion !== undefined && { builtInVersion }),
    },
    policy,
    options: {
      ...(replicas !== undefined && { replicas }),
      ...pickOverrides(options),
      ...(ordered && { ordered }),
    },
    token: randomUUID(),
  };
}
