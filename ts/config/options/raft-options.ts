/** Options of keyspaces and consensus groups. */

import { isInMemory } from "../../base/durability.ts";
import { RaftKVError } from "../../base/errors.ts";
import {
  checkOverrides,
  type GroupOverrides,
  OVERRIDE_NAMES,
  pickOverrides,
} from "../../base/group-overrides.ts";
import {
  checkIndexes,
  checkNoBrackets,
  type IndexDeclarations,
  type IndexDefinition,
} from "../../base/indexes/definition.ts";
import {
  checkNames,
  checkNotTimestamp,
  checkOptions,
  invalidOption,
  isRecord,
  optionError,
  validateInput,
} from "../../base/validation.ts";
import type { DataHook, DataModule } from "../../replica/machine/data-module.ts";
import type { Expiry } from "../../shard/module/expiry.ts";
import { checkReplicas } from "./checks.ts";

/** The replicas of a shard, unless its keyspace sets `replicas`, and of the directory. */
export const REPLICAS_DEFAULT = 3;

/** Replication, TTL and read options of a keyspace. */
export interface RaftOptions extends GroupOverrides {
  /** Replicas per shard, capped by the number of nodes. Default 3. */
  readonly replicas?: number;
  /**
   * The TTL of values whose commands do not set `context.endsAt`, such as `{ after: 60_000 }`. Like
   * the module, it is not stored with the keyspace, so pass the same on every node. By default,
   * values do not expire.
   */
  readonly expiry?: Expiry;
  /**
   * Lets followers answer linearizable queries from their own replica, under a read lease. Writes
   * then wait for every lease holder, and a holder that fails delays them once, by about 300 ms.
   * Like the module, it is not stored with the keyspace, so pass the same on every member. Default:
   * true for the store, caches and sessions, and false for other modules except models. A model
   * reads locally while its queries, and the helpers and data that they use, equal the leader's.
   * With `true`, only its `version` is compared.
   */
  readonly localReads?: boolean | undefined;
  /**
   * Keeps an index of the keys in key order, for `Keyspace.list`. For an existing keyspace, opening
   * builds the index and emits `indexProgress` events meanwhile. The setting is stored with the
   * keyspace and cannot be turned off. Default false.
   */
  readonly ordered?: boolean | undefined;
  /**
   * Indexes on fields of the values, in addition to the module's. Opening builds those that the
   * keyspace lacks, and emits `indexProgress` events meanwhile. They are stored with the keyspace,
   * and stay until `dropIndex` removes them.
   */
  readonly indexes?: IndexDeclarations | undefined;
}

/** The configuration of a consensus group. */
export interface GroupConfig<State, Arg, Ret, QArg, QRet> extends GroupOverrides {
  /** The group's `init`, `command` and `query` functions. */
  readonly module: DataModule<State, Arg, Ret, QArg, QRet>;
  /** Callbacks that run on the group's leader. */
  readonly hook?: DataHook<State, Arg, Ret, QArg, QRet>;
}

/** Settings of a keyspace or consensus group that can be changed online. */
export interface GroupOptions extends GroupOverrides {
  /** Replicas per group, capped by the number of nodes. */
  readonly replicas?: number;
}

/**
 * Validates and returns the changes. Pass `group` for a consensus group. @throws `INVALID_OPTION`
 */
export function checkGroupOptions(
  options: GroupOptions,
  group?: GroupOverrides & { readonly name: string },
): GroupOptions {
  const names = ["replicas", ...OVERRIDE_NAMES];
  checkOptions(options, names, "option of running groups");
  const { replicas } = options;
  if (replicas !== undefined) checkReplicas(replicas, "INVALID_OPTION");
  checkOverrides(options);
  const changed = { ...(replicas !== undefined && { replicas }), ...pickOverrides(options) };
  if (Object.keys(changed).length === 0) {
    throw invalidOption(
      "The option of running groups",
      options,
      `one or more of ${names.join(", ")}`,
    );
  }
  if (group !== undefined && isInMemory({ ...group, ...changed }) !== isInMemory(group)) {
    const message = `group ${group.name} cannot move between memory and disk: add a new group instead`;
    throw new RaftKVError("INVALID_OPTION", message, { group: group.name });
  }
  return changed;
}

/** The names in `RaftOptions`. */
export const RAFT_OPTION_NAMES: readonly string[] = [
  "replicas",
  ...OVERRIDE_NAMES,
  "expiry",
  "localReads",
  "ordered",
  "indexes",
];

/** Validates a keyspace's `RaftOptions`. @throws `INVALID_OPTION` */
export function checkRaftOptions(options: unknown): void {
  if (options === undefined) return;
  validateInput("INVALID_OPTION", "The options of a keyspace's groups", () => {
    if (!isRecord(options)) throw invalidOption("raftOptions", options, "an object");
    checkNames("option of a keyspace's groups", options, RAFT_OPTION_NAMES);
    for (const name of ["localReads", "ordered"]) {
      const flag = options[name];
      if (flag !== undefined && typeof flag !== "boolean") {
        throw invalidOption(name, flag, "true or false");
      }
    }
    if (options.replicas !== undefined) checkReplicas(options.replicas, "INVALID_OPTION");
    checkOverrides(options);
    checkIndexes(options.indexes);
    if (options.expiry !== undefined) checkExpiry(options.expiry);
  });
}

/** The indexes that a module and the options declare. @throws `INVALID_OPTION` */
export function declaredIndexes(module: unknown, options?: RaftOptions): IndexDefinition[] {
  const own = validateInput("INVALID_MODULE", "The module", () => Object(module).indexes);
  const [ofModule, ofOptions] = [checkIndexes(own), checkIndexes(options?.indexes)];
  for (const index of [...ofModule, ...ofOptions]) checkNoBrackets(index);
  const repeated = ofOptions.find(({ name }) => ofModule.some((it) => it.name === name));
  if (repeated === undefined) return [...ofModule, ...ofOptions];
  throw optionError(
    `The module and the options both declare the index ${repeated.name}. Remove one.`,
  );
}

const SINCE: readonly unknown[] = ["creation", "command", "use"];
/** A hundred years. */
const AFTER_MS_MAX = 3_155_760_000_000;

function checkExpiry(expiry: unknown): void {
  if (!isRecord(expiry)) {
    throw invalidOption("expiry", expiry, "an object such as { after: 60_000 }");
  }
  checkNames("option of expiry", expiry, ["after", "since"]);
  const { after, since } = expiry;
  checkNotTimestamp("option expiry.after", after);
  if (!Number.isInteger(after) || (after as number) < 1 || (after as number) > AFTER_MS_MAX) {
    const allowed = "a whole number of milliseconds, 1 or more and a hundred years at most";
    throw invalidOption("expiry.after", after, allowed);
  }
  if (since !== undefined && !SINCE.includes(since)) {
    throw invalidOption("expiry.since", since, '"creation", "command" or "use"');
  }
}
