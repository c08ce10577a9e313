/**
 * The directory's state: keyspaces, shards and workflows. Field names are stored and hashed.
 *
 * It describes the intended layout; each shard is the authority on the range it owns. Once a
 * keyspace has a shard, its ranges partition the hash space.
 */
import { isInMemory } from "../../base/durability.ts";
import type { GroupOverrides } from "../../base/group-overrides.ts";
import type { IndexSet } from "../../base/indexes/definition.ts";
import type { SplitMergePolicyFields } from "../../base/policy.ts";
import type { RestoreHold } from "../../base/restore-hold.ts";
import type { Workflow } from "./workflow.ts";

/** Name of the directory's group. */
export const DIRECTORY_NAME = "RaftKV.Keyspaces";
/** Number of hash values: the end of the last shard's range. */
export const HASH_SPACE = 2 ** 27;

/** Statistics reported by a shard's leader. */
export interface ShardStatistics {
  readonly keys: number;
  /** Sum of the sizes that the user's commands returned. */
  readonly size: number;
  /** Load per statistics interval, queries to missing keys included. */
  readonly load: number;
  /** When it was counted, milliseconds since 1970. */
  readonly at: number;
}

/** A shard as the directory knows it. */
export interface DirectoryShard {
  /** `<keyspace>_<start>`. Each migration adds or removes the suffix `b`. */
  readonly name: string;
  /** First hash value of its range. */
  readonly start: number;
  /** The exclusive end of its range. */
  readonly end: number;
  readonly group: number;
  /** The token that its group was added with. */
  readonly token: string;
  /** Time of the last split or merge, or of the attempt; 0 when there was none. */
  readonly changedAt: number;
  /** The kind of the last change; "attempt" is an aborted transfer. */
  readonly changedBy: "split" | "merge" | "attempt" | null;
  /** Id of the workflow that is changing this shard. */
  readonly lock: number | null;
  /** `null` until a report about exactly this range has come. */
  readonly statistics: ShardStatistics | null;
  /** Marks a legacy shard that awaits migration. */
  readonly isToConvert?: true;
  /** The shard is not stored on disk. It migrates if this differs from the keyspace's setting. */
  readonly inMemory?: true;
}

/** Identifies a module that ships with raft-kv. */
export interface BuiltInId {
  readonly kind: string;
  readonly version: number;
}

/** Holds while the indexes have this version, no conversion has begun, and every member has one of these markers. */
export interface VerifiedConversion {
  readonly version: number;
  readonly markers: readonly string[];
  /** The keyspace's `conversion` before the search began. */
  readonly conversion: string | null;
}

/** What rollouts have done to indexes, by index number. */
export interface IndexRollouts {
  /** The last `upgrade` that changed its terms, of a module that does not declare it. */
  readonly [index: `retired:${number}`]: string | undefined;
  /** A member has started with this unique index before it could be searched for duplicates. */
  readonly [index: `deferred:${number}`]: true | undefined;
  /** A release with this `upgrade` has declared these unique indexes in its place. */
  readonly [index: `replaced:${number}`]:
    | { readonly upgrade: string; readonly by: readonly string[] }
    | undefined;
}

/** A change that the automatic policy has made. */
export interface Decision {
  /** Unix milliseconds. */
  readonly at: number;
  readonly kind: "split" | "merge" | "move";
  /** What changed, and the measurements that caused it. */
  readonly text: string;
}

/** How a keyspace is set up. Every release stores unknown fields unchanged. */
export interface KeyspaceSettings extends GroupOverrides, IndexRollouts {
  readonly replicas: number;
  /** Whether new shards are native. */
  readonly isKept?: boolean;
  /** Marks keyspaces whose contents the admin tools discover automatically. */
  readonly holds?: "schedules";
  /** The keyspace's module, if it is built in. Keyspaces from before 0.3.0 may lack it. */
  readonly builtIn?: BuiltInId;
  /** It was registered with one of the application's modules. Keyspaces from before 0.5.0 lack it. */
  readonly isCustom?: true;
  /** A client has opened this built-in keyspace, so every member binds its module. */
  readonly isHosted?: true;
  /** The shards keep an ordered index, or are building it. Never unset. */
  readonly ordered?: true;
  /** The declared indexes, which the shards keep or are building. */
  readonly indexes?: IndexSet;
  /** Set once the indexes were found to cover the values as the model's `upgrade` shows them. */
  readonly verified?: VerifiedConversion | null;
  /** A random token, which a leader replaces when it has values to convert. */
  readonly conversion?: string;
  /** The unique indexes that were ready, and in which a conversion has since revealed duplicates. */
  readonly duplicated?: readonly number[];
  readonly hold?: RestoreHold | null;
  /** An import has written to it, so it may hold the writes of a removed keyspace. Never unset. */
  readonly wasImported?: true;
  /** The application chose a policy that equals the default before 0.4.0. */
  readonly keepsPolicy?: true;
  /** The latest decisions, oldest first. */
  readonly decisions?: readonly Decision[];
  readonly [option: string]: unknown;
}

/** The settings that describe a keyspace's module. */
export type KeyspaceLabels = Pick<KeyspaceSettings, "holds" | "builtIn" | "isCustom" | "isHosted">;

/** A keyspace. */
export interface KeyspaceEntry {
  readonly name: string;
  /** Identifies the keyspace in routes; never reused. */
  readonly number: number;
  readonly policy: SplitMergePolicyFields;
  readonly settings: KeyspaceSettings;
  /** Identifies the request that registered it, so that it may be repeated. */
  readonly token: string;
  /** In ascending order of range; empty until the first group exists. */
  readonly shards: readonly DirectoryShard[];
}

/** The whole state of the directory. Never changed in place. */
export interface DirectoryState {
  readonly keyspaces: ReadonlyMap<string, KeyspaceEntry>;
  /** Running workflows by id. */
  readonly workflows: ReadonlyMap<number, Workflow>;
  readonly nextKeyspace: number;
  readonly nextWorkflow: number;
  readonly nextTransfer: number;
}

/** The directory before any command. */
export function emptyDirectory(): DirectoryState {
  return {
    keyspaces: new Map(),
    workflows: new Map(),
    nextKeyspace: 1,
    nextWorkflow: 1,
    nextTransfer: 1,
  };
}

/** The name of the shard of a keyspace that starts at this hash value. */
export function shardName(keyspace: string, start: number): string {
  return `${keyspace}_${start}`;
}

/** The name of the shard that replaces this one in a migration. */
export function successorName(shard: string): string {
  return shard.endsWith("b") ? shard.slice(0, -1) : `${shard}b`;
}

/** Whether 0.1.0 created a shard. Its log holds commands, and it converts before it serves. */
export function isLegacyShard({ settings }: KeyspaceEntry, shard: DirectoryShard): boolean {
  return settings.isKept !== true || shard.isToConvert === true;
}

/** Whether a shard must migrate to another format or storage mode. */
export function needsMigration({ settings }: KeyspaceEntry, shard: DirectoryShard): boolean {
  if (shard.isToConvert === true) return true;
  return settings.isKept === true && (shard.inMemory === true) !== isInMemory(settings);
}

/** The keyspace whose shard has, or may come to have, this name; `undefined` for other names. */
export function keyspaceOfShardName(name: string): string | undefined {
  return parseShardName(name)?.keyspace;
}

/** Parses a shard name into its keyspace and first hash. */
export function parseShardName(name: string): { keyspace: string; start: number } | undefined {
  const [, keyspace, digits] = SHARD_NAME.exec(name) ?? [];
  return keyspace === undefined ? undefined : { keyspace, start: Number(digits) };
}

const SHARD_NAME = /^(.+)_(0|[1-9]\d*)(b?)$/;

/**
 * Whether a shard of a registered keyspace could have had this name. Splits halve ranges, so each
 * adds at most one significant bit to a start hash. A start that needs more splits than there have
 * been transfers never existed.
 */
export function wasShardName(state: DirectoryState, name: string): boolean {
  const [, keyspace = "", digits, successor] = SHARD_NAME.exec(name) ?? [];
  if (!state.keyspaces.has(keyspace)) return false;
  const start = Number(digits);
  if (start >= HASH_SPACE) return false;
  const splitsLeast = start === 0 ? 0 : Math.log2(HASH_SPACE / (start & -start));
  const transfersLeast = splitsLeast + (successor === "" ? 0 : 1);
  return transfersLeast < state.nextTransfer;
}

/** Returns the state with a keyspace added or replaced. */
export function withKeyspace(state: DirectoryState, keyspace: KeyspaceEntry): DirectoryState {
  return { ...state, keyspaces: new Map(state.keyspaces).set(keyspace.name, keyspace) };
}

/** Returns the state with a workflow added or replaced. */
export function withWorkflow(state: DirectoryState, workflow: Workflow): DirectoryState {
  return { ...state, workflows: new Map(state.workflows).set(workflow.id, workflow) };
}

/** The state without this workflow. */
export function withoutWorkflow(state: DirectoryState, id: number): DirectoryState {
  const workflows = new Map(state.workflows);
  workflows.delete(id);
  return { ...state, workflows };
}

/** Returns the state with `change` applied to a keyspace's shard list. */
export function withShards(
  state: DirectoryState,
  keyspace: string,
  change: (shards: readonly DirectoryShard[]) => readonly DirectoryShard[],
): DirectoryState {
  const entry = state.keyspaces.get(keyspace);
  if (!entry) return state;
  return withKeyspace(state, { ...entry, shards: change(entry.shards) });
}
