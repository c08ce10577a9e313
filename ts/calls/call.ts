/** The settings and errors that commands and queries share. */

import { decodeValue } from "../base/codec/value.ts";
import { type BudgetName, type CallOutcome, RaftKVError, withoutStack } from "../base/errors.ts";
import { overloaded, TurnBudget } from "../base/flow/budget.ts";
import { scheduler } from "../base/flow/scheduler.ts";
import { Refusal, type Result } from "../replica/machine/machine.ts";
import { causeOf, lazyCauseOf, thrownText } from "../replica/machine/thrown.ts";
import { nameIn } from "../shard/module/call-name.ts";
import { functionIn } from "../shard/module/failed-function.ts";
import { schemaFailureIn } from "../shard/module/schema-refusal.ts";
import { indexOfInvalidTerm } from "../shard/module/term-checks.ts";
import { isClearDenied, isIdsFull, isWithdrawn } from "../shard/protocol/refusals.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../shard/protocol/transaction-record.ts";
import { uniqueFailureOf } from "../shard/protocol/unique-terms.ts";

/** Errors of unserved calls that capture a stack trace, per second. */
export const STACKS_PER_SECOND_MAX = 1_000;

/** The options of one call, with defaults applied. Times are in milliseconds. */
export interface CallSettings {
  /** The timeout of one attempt. */
  readonly timeout: number;
  /** The number of retries after an attempt finds no leader or gets no answer. */
  readonly retry: number;
  /** How long to wait before such a retry. */
  readonly retryInterval: number;
  /** The number of retries while the key moves between shards. */
  readonly shardLockRetry: number;
  /** How long to wait before such a retry. */
  readonly shardLockRetryInterval: number;
  /** Ends the call early. */
  readonly signal?: AbortSignal | undefined;
  /** The command's idempotency key. */
  readonly id?: string | undefined;
  /** Whether a lagging replica may answer a query. */
  readonly consistency: "linearizable" | "stale";
  /** Counts attempts if the call is traced. */
  readonly trace?: { attempts: number } | undefined;
  /** Internal: makes a keyless command follow a hash from shard to shard. */
  readonly place?: HashRoute;
  /** Marks internal work, such as a split or a scan, which is exempt from load shedding. */
  readonly isOwn?: true;
  /** Marks one of the many commands of a call. */
  readonly burst?: Burst;
  /** Marks a query that waited in `SlowQueries`. Later queues admit it and pause its timeout. */
  readonly hasWaited?: true;
  /** Internal: what is left of the total timeout, if the call has waited before its first attempt. */
  readonly leftMs?: number;
  /** Internal: sends a scan to a snapshot instead of the shards' leaders. */
  readonly snapshot?: SnapshotReads;
}

/** Shared by the many commands of one call, which are all on one keyspace. See `ManyCommands`. */
export interface Burst {
  /** Whether they can give keys new terms, which a unique index has to check. */
  readonly mayInsertTerms: boolean;
  /** Whether only some are in flight at a time. The others then miss the engine's path for puts. */
  isPaced: boolean;
}

/** The shards that are pinned for one run of a snapshot's callback. */
export interface SnapshotReads {
  /** Sends an encoded `ShardRead` to the pinned shard that owns a hash. */
  read(
    keyspace: SiteKeyspace & { readonly number: number },
    hash: number,
    request: Uint8Array,
    call: CallSettings,
  ): Promise<Exclude<Result, Refusal>>;
  /** @throws `SNAPSHOT_EXPIRED` once the run has ended, or the error that was passed to `lose` */
  checkUsable(): void;
  /** Makes the callback run again on a new snapshot. Returns the error. */
  lose(error: RaftKVError): RaftKVError;
}

/** Routes a keyless command to the shard that owns a hash. */
export interface HashRoute {
  /** The number of the keyspace. */
  readonly keyspace: number;
  /** The result that is retained for retries moves with this hash. */
  readonly hash: number;
  /** The route to the group that owns the hash now, if it is known. */
  route(): number | undefined;
}

/** The keyspace or group to name in a call's errors. */
export interface CallTarget {
  readonly keyspace?: string;
  readonly group?: string;
}

/** The target of a call that a shard has refused, with its key and function if they are known. */
export interface CallSite extends CallTarget {
  readonly key?: unknown;
  readonly function?: string | undefined;
}

/** What a `CallSite` needs of a keyspace. */
export interface SiteKeyspace {
  readonly name: string;
  /** Whether its calls name a function. */
  readonly hasNamedCalls?: boolean | undefined;
}

/** Describes a call on a key, which the site then owns. */
export function siteOf(
  { name, hasNamedCalls }: SiteKeyspace,
  key: unknown,
  argument: unknown,
): CallSite {
  return { keyspace: name, key, function: hasNamedCalls ? nameIn(argument) : undefined };
}

/** Describes the call in an encoded `ShardRead`. */
export function siteOfRead(keyspace: SiteKeyspace, request: Uint8Array): CallSite {
  const { key, argument } = decodeValue(request) as { key?: unknown; argument?: unknown };
  return siteOf(keyspace, key, argument);
}

/** Returns a result as its `output` schema parses it. @throws `INVALID_VALUE` with `outcome` */
export type ResultParser = (result: unknown, key: unknown, outcome: CallOutcome) => unknown;

/** The `output` schemas of the caller's model. */
export interface OutputChecks {
  /** The parser of the function that a call names, if it has such a schema. */
  parserOf(keyspace: string, call: unknown): ResultParser | undefined;
}

/** Parses a query's answer. `undefined` may stand for a missing key, so the shard checks that one. */
export function parseAnswer(parse: ResultParser, answer: unknown, key: unknown): unknown {
  return answer === undefined ? answer : parse(answer, key, "not applied");
}

/** The client's dependencies on the rest of the node. */
export interface ClientContext {
  /** Describes a route for error messages. */
  target(route: number): CallTarget;
  /** Whether the calls on a route name a function. */
  hasNamedCalls?(route: number): boolean;
  /** The error that storage failed with, if it did. */
  storageError(): RaftKVError | undefined;
  /** The error for a client whose cluster has been replaced, or no longer accepts its secret. */
  clusterMismatch?(): RaftKVError | undefined;
  /** Reports a rejected command, a sign that this node's routing data may be stale. */
  missed(): void;
  /** The known reason why a route cannot be served, such as `MODULE_NOT_BOUND`. */
  absence(route: number): RaftKVError | undefined;
  /** The error for a command that this client's role may not send. */
  denial?(route: number): RaftKVError;
  /** Is this node's replica of a group the only one, and unreadable? */
  isRuined?(group: number): boolean;
  /** The groups whose preferred leader is this node, but which it does not lead. */
  ledInPlace?(): readonly number[];
  /** Asks a leader to cancel requests. A reply, if any, carries the leader's applied index. */
  withdraw(group: number, requests: readonly number[], heard: (applied: number) => void): void;
}

/** The default settings, as in RaftKV. */
export const DEFAULT_CALL: CallSettings = {
  timeout: 500,
  retry: 3,
  retryInterval: 1000,
  shardLockRetry: 3,
  shardLockRetryInterval: 200,
  consistency: "linearizable",
};

/** The settings of internal calls. */
export const OWN_CALL: CallSettings = { ...DEFAULT_CALL, isOwn: true };

/** The settings of startup calls: about 30 seconds, to allow for elections on slow disks. */
export const STARTING_CALL: CallSettings = { ...OWN_CALL, retry: 20 };

/** A call's total timeout over all attempts, in milliseconds. */
export function totalTimeoutMs({ timeout, retry, retryInterval, leftMs }: CallSettings): number {
  return leftMs ?? timeout + retry * (retryInterval + timeout);
}

/** The settings for the rest of a call that has already taken `spentMs`. */
export function remainderOf(call: CallSettings, spentMs: number): CallSettings {
  const leftMs = Math.max(1, Math.ceil(totalTimeoutMs(call) - spentMs));
  return { ...call, timeout: Math.min(call.timeout, leftMs), leftMs };
}

/** The total timeout with the default settings. */
export const DEFAULT_CALL_MS: number = totalTimeoutMs(DEFAULT_CALL);

/** Whether a failed command may have taken effect. */
export type Outcome = "unknown" | "not applied";

const ADVICE = {
  NO_LEADER:
    "no leader answered; a majority of the group's nodes, or all nodes that have its module, may be down. Try again later",
  TIMEOUT: "the call timed out. The node may be overloaded or its disk slow",
  SHARD_TRANSITION_TIMEOUT:
    "the key's shard is being split or merged, or a transaction has locked the key. Try again",
  RESTORE_IN_PROGRESS:
    "a restore is overwriting these keys. Try again once it has finished. If it was interrupted, run it again, or keep the data that is there with `npx raft-kv abandon-restore`",
  SESSION_EXPIRED:
    "the shard can no longer tell whether an earlier attempt took effect, so it refused the retry. Check the key before repeating the command, or give commands an id",
  STORAGE_FAILED: "the node's storage failed; close the node and open it again",
  STORAGE_FULL: "the node's disk is full; free some space and the node resumes automatically",
  DATA_CORRUPTED: "the node's data is damaged; see its log or `npx raft-kv status` for details",
  CLOSED: "the node is closed",
  ABORTED: "the call was aborted by its signal",
  NO_SUCH_SHARD: "the shard no longer exists on this node",
  MODULE_NOT_BOUND: "the module is not bound on this node; call openKeyspace first",
} as const;

/** The number of failed calls in the current second. */
const failed = { second: 0, calls: 0 };

/** Counts a failure. Returns whether capturing stacks at this rate would starve other calls. */
export function shouldSkipStack(): boolean {
  const second = Math.floor(performance.now() / 1000);
  if (second !== failed.second) Object.assign(failed, { second, calls: 0 });
  return ++failed.calls > STACKS_PER_SECOND_MAX;
}

/** The error of a call that ended for the reason `code`. */
export function callError(
  code: keyof typeof ADVICE,
  outcome: Outcome,
  target: CallTarget,
  cause?: unknown,
): RaftKVError {
  const make = () =>
    new RaftKVError(code, ADVICE[code] + suffixOf(target, outcome), { outcome, cause, ...target });
  return shouldSkipStack() ? withoutStack(make) : make();
}

/**
 * The route of the keys in a legacy shard. No group has this id, so calls wait as they do for a
 * leader, until the conversion publishes the native shard's route.
 */
export const CONVERTING_GROUP = 0x7fff_ffff;

/** The error of a call that timed out while it waited for a legacy shard's conversion. */
export function conversionError(target: CallTarget, outcome: Outcome = "not applied"): RaftKVError {
  const message =
    `a shard that raft-kv 0.1.0 created has yet to convert to the current format${suffixOf(target, outcome)}. ` +
    "The conversion starts once the keyspace is open on a majority of the shard's nodes, and `npx raft-kv status` shows it. Try again afterwards";
  return new RaftKVError("SHARD_TRANSITION_TIMEOUT", message, { outcome, ...target });
}

/** The error of a query whose key stayed locked. */
export function lockTimeout(target: CallTarget): RaftKVError {
  const message = `a transaction has locked the key, and another of its shards is unavailable. Check \`npx raft-kv status\` and try again${suffixOf(target, "not applied")}`;
  return new RaftKVError("TIMEOUT", message, { outcome: "not applied", ...target });
}

/** The error of a call that was rejected because `budget` is exhausted. */
export function overloadError(
  budget: BudgetName,
  target: CallTarget,
  outcome: Outcome = "not applied",
  cause?: unknown,
): RaftKVError {
  const advice = `make fewer calls at once, or retry later${suffixOf(target, outcome)}`;
  const make = () => overloaded(budget, advice, { outcome, cause, ...target });
  return shouldSkipStack() ? withoutStack(make) : make();
}

function suffixOf({ keyspace, group }: CallTarget, outcome: Outcome): string {
  const where = keyspace ?? group;
  const place = where === undefined ? "" : ` (${where})`;
  return outcome === "unknown" ? `${place}; the command may have been applied` : place;
}

/** The error for a final refusal of a command. `id` is its idempotency key, if any. */
export function commandError(refusal: Refusal, target: CallSite, id?: string): RaftKVError {
  const details = { outcome: "not applied", ...target } as const;
  if (isWithdrawn(refusal)) return overloadError("command_queue_delay", target);
  if ((id !== undefined || target.keyspace === TRANSACTION_IDS_KEYSPACE) && isIdsFull(refusal))
    return overloaded(
      "idempotency_keys",
      refusal.message + suffixOf(target, "not applied"),
      target,
    );
  if (isClearDenied(refusal)) return new RaftKVError("ACCESS_DENIED", refusal.message, details);
  if (id !== undefined && refusal.code === "REJECTED") {
    const advice =
      "Retry a command with its original argument, and use a new id for a different command";
    return new RaftKVError("INVALID_ID", `${refusal.message}. ${advice}`, details);
  }
  const index = indexOfInvalidTerm(refusal);
  if (index !== undefined)
    return new RaftKVError("INVALID_TERM", refusal.message, { ...details, index });
  const unique = uniqueFailureOf(refusal);
  if (unique !== null)
    return new RaftKVError(unique.code, refusal.message, { ...details, index: unique.index });
  if (refusal.code === "COMMAND_FAILED") return thrownError("COMMAND_FAILED", refusal, target);
  return new RaftKVError("INTERNAL", refusal.message, { ...details, cause: refusal });
}

/** The refusal that caused an internal command's error, if any. */
export function refusalOf(error: unknown): Refusal | undefined {
  if (!(error instanceof RaftKVError)) return undefined;
  return error.cause instanceof Refusal ? error.cause : undefined;
}

/** The error of a query that failed. */
export function queryError(refusal: Refusal, target: CallSite): RaftKVError {
  return thrownError("QUERY_FAILED", refusal, target);
}

/** The error's cause is a copy of the thrown value, whether the code ran locally or remotely. */
function thrownError(
  code: "COMMAND_FAILED" | "QUERY_FAILED",
  { message, thrown }: Refusal,
  target: CallSite,
): RaftKVError {
  const schema = schemaFailureIn(message);
  const site = { ...target, function: target.function ?? functionIn(message) };
  const details = { outcome: "not applied", ...site, ...schema?.details } as const;
  const make = (cause: unknown) =>
    new RaftKVError(schema?.code ?? code, schema?.message ?? message, { cause, ...details });
  if (!shouldSkipStack()) return make(causeOf(thrownText(thrown)));
  return withoutStack(() => make(lazyCauseOf(thrown)));
}

/** An iteration that fails at its first step. */
export async function* failingIteration(error: unknown): AsyncGenerator<never, void, undefined> {
  yield Promise.reject(error);
}

/** A rejected promise with which to resolve a caller's promise. */
export function rejected(error: RaftKVError): Promise<never> {
  const promise = Promise.reject(error);
  // Avoid an unhandled rejection: the caller's promise adopts this one in a later microtask.
  promise.catch(() => {});
  return promise;
}

/** Copies an error with the given outcome. */
export function withOutcome(error: RaftKVError, outcome: CallOutcome): RaftKVError {
  const { code, message, keyspace, key, function: name, issues, group, node, index } = error;
  const site = { keyspace, key, function: name, issues, group, node, index };
  return new RaftKVError(code, message, { cause: error, outcome, ...site });
}

/** Rethrows an error that occurred after the call's command had taken effect. */
export function afterEffect(error: unknown): never {
  throw withOutcome(asError(error), "unknown");
}

/** The error of a command that has taken effect, and whose result this node cannot decode. */
export function unreadableResult(cause: unknown): RaftKVError {
  const message =
    "The command was applied, but its result cannot be read on this node: it is damaged. Do not repeat the command.";
  return new RaftKVError("DATA_CORRUPTED", message, { outcome: "unknown", cause });
}

/** The error of a request whose node's storage failed. */
export function storageFailure(
  context: ClientContext,
  route: number,
  outcome: "unknown" | "not applied",
): RaftKVError {
  const cause = context.storageError();
  if (cause !== undefined) return withOutcome(cause, outcome);
  return callError("STORAGE_FAILED", outcome, context.target(route));
}

/** Converts any thrown value to a `RaftKVError`. */
export function asError(error: unknown): RaftKVError {
  if (error instanceof RaftKVError) return error;
  return new RaftKVError("INTERNAL", String(error), { cause: error });
}

/** Settles like `answer`, but not before `turn` resolves. */
export async function afterTurn<T>(answer: Promise<T>, turn: Promise<void>): Promise<T> {
  try {
    return await answer;
  } finally {
    await turn;
  }
}

/** Runs a call, then yields if due, so that a polling caller cannot block the event loop. */
export async function inTurn<T>(call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } finally {
    await scheduler.yieldIfDue();
  }
}

const throws = new TurnBudget(1_000);

/** Limits synchronous throws per turn: a tight retry loop would never see a state change. */
export function mayThrow(): boolean {
  if (throws.isExhausted) return false;
  throws.spend();
  return true;
}

/** Rejects a call after yielding if due, so that a tight retry loop lets events through. */
export async function refuse(error: unknown): Promise<never> {
  await scheduler.yieldIfDue();
  throw error;
}
