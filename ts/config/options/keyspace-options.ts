/** The options for opening a keyspace: one object, or RaftKV's positional arguments. */
import { copyOptions } from "../../base/copy-options.ts";
import type { IndexDeclarations } from "../../base/indexes/definition.ts";
import { SplitMergePolicy, type SplitMergePolicyInput } from "../../base/policy.ts";
import { checkNames, isRecord, optionError, validateInput } from "../../base/validation.ts";
import type { LeaderHook } from "../../shard/module/module.ts";
import { KEYSPACE_HOOKS } from "./checks.ts";
import type { OnlyIndexOptions } from "./index-types.ts";
import { RAFT_OPTION_NAMES, type RaftOptions } from "./raft-options.ts";

/** The options of `openKeyspace` and `registerKeyspace`. */
export interface KeyspaceOptions<Hook = LeaderHook> extends RaftOptions {
  /** Callbacks that run on a shard's leader. */
  readonly hook?: Hook | null | undefined;
  /** When shards split and merge. Default: `SplitMergePolicy.automatic`. */
  readonly policy?: SplitMergePolicy | SplitMergePolicyInput | undefined;
}

/** The argument after the module: all options, or the hook of RaftKV's positional form. */
export type HookOrOptions<Hook, Indexes = IndexDeclarations> =
  Declaring<KeyspaceOptions<Hook>, Indexes> | Hook | null;

/** Options from whose `indexes` the compiler infers the declarations. */
export type Declaring<Options, Indexes> = Options & {
  readonly indexes?: Indexes | IndexDeclarations | undefined;
} & { readonly indexes?: OnlyIndexOptions<Indexes> | undefined };

/** Copies of the options, which have yet to be validated. */
export interface Opening {
  readonly hook: unknown;
  readonly policy: unknown;
  readonly raftOptions: RaftOptions | undefined;
}

const OPTION_NAMES = ["hook", "policy", ...RAFT_OPTION_NAMES];

/** Reads the arguments that follow the module, in either form. @throws `INVALID_OPTION` */
export function readOpening(first?: unknown, policy?: unknown, raftOptions?: RaftOptions): Opening {
  const isAlone = policy === undefined && raftOptions === undefined;
  if (!isAlone || !validateInput("INVALID_MODULE", "The hook", () => isOptions(first)))
    return opening(first, policy, raftOptions);
  return validateInput("INVALID_OPTION", "The options of a keyspace", () => {
    checkNames("keyspace option", first as object, OPTION_NAMES);
    const { hook, policy, ...rest } = first as KeyspaceOptions;
    return opening(hook, policy, rest);
  });
}

function opening(
  hook: unknown = null,
  policy: unknown = SplitMergePolicy.automatic,
  raftOptions?: RaftOptions,
): Opening {
  return { hook, policy: copyOptions(policy), raftOptions: copyOptions(raftOptions) };
}

/** Options are an object literal. A hook has callbacks, and may have other members for its own use. */
function isOptions(given: unknown): boolean {
  if (!isRecord(given)) return false;
  const prototype: unknown = Object.getPrototypeOf(given);
  // `Object.prototype` differs between realms.
  if (prototype !== null && Object.getPrototypeOf(prototype) !== null) return false;
  const option = OPTION_NAMES.find((name) => given[name] !== undefined);
  const callback = KEYSPACE_HOOKS.find((name) => given[name] !== undefined);
  if (callback === undefined)
    return option !== undefined || !Object.values(given).some((it) => typeof it === "function");
  if (option === undefined) return false;
  throw optionError(
    `${callback} belongs to the hook, and ${option} to the options. Pass { hook: { ${callback} }, ${option} }.`,
  );
}
