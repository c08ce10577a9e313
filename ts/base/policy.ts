/** The sharding policy. Fields, defaults and semantics match RaftKV's `SplitMergePolicy`. */

import { kindOf } from "./codec/kind.ts";
import { nearestName } from "./suggestions.ts";

/** A complete policy as plain data, as stored in the directory. */
export interface SplitMergePolicyFields {
  /** Set if shards split and merge by measured bytes and CPU time, instead of thresholds. */
  readonly kind?: "automatic" | undefined;
  /** Splitting stops at this many shards. Lowering it forces no merges. */
  readonly maxShards: number;
  /** Merging stops at this many shards. */
  readonly minShards: number;
  /** A shard with more keys is split. If unset, the key count is ignored. */
  readonly maxKeysPerShard?: number | undefined;
  /** A larger shard is split. Sizes are in the units that the module reports. */
  readonly maxSizePerShard?: number | undefined;
  /**
   * A shard with more load per statistics interval, in the module's units, is split. Local reads
   * count, about a second late. Stale queries that a follower answers do not.
   */
  readonly maxLoadPerShard?: number | undefined;
  /** The load charged for a query of a missing key. */
  readonly loadPerQueryToMissingKey: number;
  /** Neighbours merge if their combined counts are below this share (0 to 1) of every threshold. */
  readonly mergeThresholdRatio: number;
}

/** A policy as input. Omitted fields take their defaults, and a `null` threshold is unset. */
export interface SplitMergePolicyInput {
  /** Selects the automatic policy, unless a threshold is set. */
  readonly kind?: "automatic" | undefined;
  readonly maxShards: number;
  /** Default 1. */
  readonly minShards?: number | undefined;
  readonly maxKeysPerShard?: number | null | undefined;
  readonly maxSizePerShard?: number | null | undefined;
  readonly maxLoadPerShard?: number | null | undefined;
  /** Default 0. */
  readonly loadPerQueryToMissingKey?: number | undefined;
  /** Default 0.5. */
  readonly mergeThresholdRatio?: number | undefined;
}

/** A shard's statistics. Load includes queries of missing keys. */
export interface ShardCounts {
  readonly keys: number;
  readonly size: number;
  readonly load: number;
}

const FIELD_NAMES = [
  "kind",
  "maxShards",
  "minShards",
  "maxKeysPerShard",
  "maxSizePerShard",
  "maxLoadPerShard",
  "loadPerQueryToMissingKey",
  "mergeThresholdRatio",
] as const satisfies readonly (keyof SplitMergePolicyFields)[];

/** The default policy. */
export const AUTOMATIC_POLICY: SplitMergePolicyFields = Object.freeze({
  kind: "automatic",
  maxShards: 1_024,
  minShards: 1,
  loadPerQueryToMissingKey: 0,
  // Unused, but a copy that sets a threshold inherits it.
  mergeThresholdRatio: 0.5,
});

/** The form without `kind`, which 0.4.0 introduced, marks the automatic policy with this as its only threshold. */
const AUTOMATIC_KEYS_IN_0_4 = 4_194_301;

/** A policy in numbers only, as backups and views have it. `SplitMergePolicy` decodes this form. */
export function withoutKind(policy: SplitMergePolicyFields): Omit<SplitMergePolicyFields, "kind"> {
  if (policy.kind === undefined) return policy;
  const { maxShards, minShards, loadPerQueryToMissingKey } = policy;
  // The order of the fields is part of the directory's checksum.
  const maxKeysPerShard = AUTOMATIC_KEYS_IN_0_4;
  return {
    maxShards,
    minShards,
    maxKeysPerShard,
    loadPerQueryToMissingKey,
    mergeThresholdRatio: 0,
  };
}

const FORMER_DEFAULT: SplitMergePolicyFields = {
  maxShards: 64,
  minShards: 1,
  maxKeysPerShard: 100_000,
  loadPerQueryToMissingKey: 0,
  mergeThresholdRatio: 0.5,
};

/** Whether these fields, as stored or sent by any release, are those of the automatic policy. */
export function isAutomatic(policy: Partial<SplitMergePolicyInput>): boolean {
  const { kind, maxKeysPerShard: keys, mergeThresholdRatio } = policy;
  if ((policy.maxSizePerShard ?? policy.maxLoadPerShard) != null) return false;
  if (keys == null) return kind === "automatic";
  return keys === AUTOMATIC_KEYS_IN_0_4 && Object.is(mergeThresholdRatio, 0);
}

/** Whether releases up to 0.3.0 gave this policy to parts or queues that were opened without one. */
export function isFormerDefault(policy: SplitMergePolicyFields): boolean {
  const ofQueues = { ...FORMER_DEFAULT, maxSizePerShard: 200_000 };
  return hasFields(policy, FORMER_DEFAULT) || hasFields(policy, ofQueues);
}

function hasFields(policy: Partial<SplitMergePolicyFields>, of: SplitMergePolicyFields): boolean {
  return FIELD_NAMES.every((name) => policy[name] === of[name]);
}

/**
 * Decides when a keyspace's shards split and merge. Unset thresholds are ignored; if all three are
 * unset, no threshold triggers a split or merge.
 *
 * The constructor accepts any input. Check it with `isValid()`; functions that take a policy reject
 * an invalid one with `INVALID_POLICY`.
 *
 * @example
 * ```ts
 * const policy = new SplitMergePolicy({ maxShards: 16, maxKeysPerShard: 1_000_000 });
 * ```
 */
export class SplitMergePolicy implements SplitMergePolicyFields {
  /**
   * The default policy. It splits and merges by measured bytes and CPU time, and keeps leaders on
   * one member until that member is busy. A copy with another `maxShards` or `minShards` stays
   * automatic; one that sets a threshold does not.
   */
  static readonly automatic: SplitMergePolicy = new SplitMergePolicy(AUTOMATIC_POLICY);

  readonly kind: "automatic" | undefined;
  readonly maxShards: number;
  readonly minShards: number;
  readonly maxKeysPerShard: number | undefined;
  readonly maxSizePerShard: number | undefined;
  readonly maxLoadPerShard: number | undefined;
  readonly loadPerQueryToMissingKey: number;
  readonly mergeThresholdRatio: number;
  readonly #problem: string | null;

  constructor(fields: SplitMergePolicyInput) {
    let given: Record<string, unknown> = {};
    let problem = problemOfShape(fields);
    try {
      if (problem === null) given = { ...(fields as object) };
    } catch {
      problem = "the policy's fields cannot be read";
    }
    this.kind = isAutomatic(given) ? "automatic" : undefined;
    // In the form of 0.4.0, these two are only the marker.
    if (this.kind !== undefined && given.maxKeysPerShard != null)
      given.maxKeysPerShard = given.mergeThresholdRatio = undefined;
    // Invalid values are kept so that they can be reported.
    this.maxShards = given.maxShards as number;
    this.minShards = valueOr(given.minShards, 1);
    this.maxKeysPerShard = (given.maxKeysPerShard ?? undefined) as number | undefined;
    this.maxSizePerShard = (given.maxSizePerShard ?? undefined) as number | undefined;
    this.maxLoadPerShard = (given.maxLoadPerShard ?? undefined) as number | undefined;
    this.loadPerQueryToMissingKey = valueOr(given.loadPerQueryToMissingKey, 0);
    this.mergeThresholdRatio = valueOr(given.mergeThresholdRatio, 0.5);
    this.#problem =
      problem ?? problemOfNames(given) ?? problemOfKind(given.kind) ?? problemOfFields(this);
    Object.freeze(this);
  }

  /**
   * Converts plain data to a policy.
   *
   * @param policy - A policy or its fields.
   * @returns A new policy, or the argument if it already is one.
   */
  static from(policy: SplitMergePolicyInput | SplitMergePolicy): SplitMergePolicy {
    return policy instanceof SplitMergePolicy ? policy : new SplitMergePolicy(policy);
  }

  /**
   * Explains why a policy is invalid.
   *
   * @param policy - The policy to check.
   * @returns The first validation error, or `null`.
   */
  static problem(policy: SplitMergePolicy): string | null {
    return policy.#problem;
  }

  /**
   * Validates the policy.
   *
   * @returns Whether all fields have valid types and ranges, and `minShards <= maxShards`.
   */
  isValid(): boolean {
    return this.#problem === null;
  }

  /**
   * Recognizes the automatic policy.
   *
   * @returns Whether this is {@link SplitMergePolicy.automatic}, or a copy without a threshold.
   */
  isAutomatic(): boolean {
    return this.kind === "automatic";
  }

  /**
   * Converts the policy to plain data.
   *
   * @returns Its fields, without unset thresholds.
   */
  fields(): SplitMergePolicyFields {
    const { maxKeysPerShard, maxSizePerShard, maxLoadPerShard } = this;
    return {
      ...(this.kind && { kind: this.kind }),
      maxShards: this.maxShards,
      minShards: this.minShards,
      ...(maxKeysPerShard === undefined ? {} : { maxKeysPerShard }),
      ...(maxSizePerShard === undefined ? {} : { maxSizePerShard }),
      ...(maxLoadPerShard === undefined ? {} : { maxLoadPerShard }),
      loadPerQueryToMissingKey: this.loadPerQueryToMissingKey,
      mergeThresholdRatio: this.mergeThresholdRatio,
    };
  }
}

/** The first validation error in a policy argument, or `null`. */
export function policyProblem(policy: unknown): string | null {
  return SplitMergePolicy.problem(SplitMergePolicy.from(policy as SplitMergePolicyInput));
}

/** Whether a value is a valid policy. */
export function isValidPolicy(policy: unknown): boolean {
  return policyProblem(policy) === null;
}

/**
 * How full a shard is, or would be together with its neighbour: the greatest ratio of a count to its
 * threshold, 0 when none is set.
 */
export function loadRatio(
  policy: SplitMergePolicyFields,
  counts: ShardCounts,
  neighbour?: ShardCounts,
): number {
  return Math.max(
    ratio(counts.keys + (neighbour?.keys ?? 0), policy.maxKeysPerShard),
    ratio(counts.size + (neighbour?.size ?? 0), policy.maxSizePerShard),
    ratio(counts.load + (neighbour?.load ?? 0), policy.maxLoadPerShard),
  );
}

function ratio(count: number, threshold: number | undefined): number {
  return threshold === undefined ? 0 : count / threshold;
}

function valueOr(value: unknown, fallback: number): number {
  return value === undefined ? fallback : (value as number);
}

function problemOfShape(fields: unknown): string | null {
  if (typeof fields === "object" && fields !== null && !Array.isArray(fields)) return null;
  return `a policy is an object with maxShards and thresholds, not ${kindOf(fields)}`;
}

function problemOfNames(given: object): string | null {
  for (const name of Object.keys(given)) {
    if ((FIELD_NAMES as readonly string[]).includes(name)) continue;
    const near = nearestName(name, FIELD_NAMES);
    const hint =
      near === null ? `The fields are ${FIELD_NAMES.join(", ")}` : `Perhaps ${near} is meant`;
    return `there is no field ${JSON.stringify(name.slice(0, 60))}. ${hint}`;
  }
  return null;
}

function problemOfKind(kind: unknown): string | null {
  return kind === undefined || kind === "automatic" ? null : 'kind has to be "automatic", or unset';
}

function problemOfFields(policy: SplitMergePolicyFields): string | null {
  return (
    wholeNumber("maxShards", policy.maxShards) ??
    wholeNumber("minShards", policy.minShards) ??
    (policy.minShards <= policy.maxShards
      ? null
      : `minShards (${policy.minShards}) is above maxShards (${policy.maxShards})`) ??
    (policy.maxKeysPerShard === undefined
      ? null
      : wholeNumber("maxKeysPerShard", policy.maxKeysPerShard)) ??
    threshold("maxSizePerShard", policy.maxSizePerShard) ??
    threshold("maxLoadPerShard", policy.maxLoadPerShard) ??
    (isNumberWithin(policy.loadPerQueryToMissingKey, 0, Number.MAX_VALUE)
      ? null
      : invalidField("loadPerQueryToMissingKey", "a number of at least 0", policy)) ??
    (isNumberWithin(policy.mergeThresholdRatio, 0, 1)
      ? null
      : invalidField("mergeThresholdRatio", "a number from 0 to 1", policy))
  );
}

function isNumberWithin(value: unknown, low: number, high: number): boolean {
  return typeof value === "number" && value >= low && value <= high;
}

function wholeNumber(name: keyof SplitMergePolicyFields, value: unknown): string | null {
  if (Number.isSafeInteger(value) && (value as number) > 0) return null;
  return invalidField(name, "a positive whole number", { [name]: value });
}

function threshold(name: keyof SplitMergePolicyFields, value: unknown): string | null {
  if (value === undefined || (isNumberWithin(value, 0, Number.MAX_VALUE) && value !== 0))
    return null;
  return invalidField(name, "a positive number, or unset", { [name]: value });
}

function invalidField(
  name: keyof SplitMergePolicyFields,
  allowed: string,
  given: Partial<Record<keyof SplitMergePolicyFields, unknown>>,
): string {
  const value = given[name];
  const shown = typeof value === "number" ? String(value) : kindOf(value);
  return `${name} has to be ${allowed}, not ${shown}`;
}
