/** Evaluates a transaction's request on its held keys. */
import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";
import { comparableText, decodeValue, encodeValue } from "../../../base/codec/value.ts";
import { TRANSACTION_BYTES_MAX } from "../../../base/limits.ts";
import type { ReplicaContext } from "../../../replica/machine/context.ts";
import { estimateResultBytes, Refusal, type Result } from "../../../replica/machine/machine.ts";
import {
  answerValue,
  isRefusal,
  isSameAnswer,
  type PackedAnswer,
  packAnswer,
} from "../../../replica/machine/result.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { CommandRunner } from "../../module/command.ts";
import { describeThrown } from "../../module/describe.ts";
import { type LoadCounter, queryContext } from "../../module/query.ts";
import type { HostedShard } from "../../protocol/hosted-shard.ts";
import {
  type Culprit,
  type DraftReply,
  type KeyedRequest,
  type KeyPlan,
  type Operation,
  type OperationRange,
  retryFor,
  type TransactionReply,
} from "../../protocol/transaction-messages.ts";
import {
  type RecordTemplate,
  TRANSACTION_IDS_KEYSPACE,
} from "../../protocol/transaction-record.ts";
import type { TermChange } from "../../protocol/unique-terms.ts";
import type { QueryExpiry } from "../expiry/expiry.ts";
import type { UniqueTerms } from "../unique/unique-terms.ts";
import type { KeyQueues } from "../write/key-queues.ts";
import {
  type CommandEnvironment,
  type Draft,
  draftTag,
  type Savepoint,
  StagedKey,
} from "./staged-key.ts";
import { termChangeOf } from "./term-changes.ts";

/** The length of the signature on a client's draft. */
const SIGNATURE_BYTES = 32;
/** The longest that a shared request blocks the event loop. Smaller batches then follow. */
const SHARED_MS_MAX = 250;
const TOO_SLOW = retryFor("overloaded");
/** Takes the place of the result of an operation that did not run. */
const NO_RESULT = packAnswer(undefined);

/** The dependencies of `Evaluator`. */
export interface EvaluatorContext {
  readonly shard: HostedShard & LoadCounter;
  readonly queues: KeyQueues;
  readonly unique: UniqueTerms;
  readonly queryExpiry: QueryExpiry;
  readonly runner: CommandRunner;
  readonly time: ReplicaContext;
}

/** The keys that a request holds on one shard. */
export interface HeldKeys {
  readonly evaluator: Evaluator;
  readonly keys: readonly CachedKey[];
}

/** The staged keys of one shard. */
export type StagedKeys = Pick<Evaluation, "keys" | "termChanges" | "bytes">;

/** What runs the operations on a key: its shard's evaluator, with its shard's time and module. */
interface Scope {
  readonly evaluator: Evaluator;
  readonly environment: CommandEnvironment;
}

/** The staged keys and the results of a request's operations. */
export class Evaluation {
  readonly keys: StagedKey[] = [];
  /** One for each key. */
  readonly scopes: Scope[] = [];
  readonly results: PackedAnswer[] = [];
  /** The approximate size of the changes and results. */
  bytes = 0;
  /** Set if the request cannot take effect. */
  failure: TransactionReply | null = null;
  sharedUntil = 0;
  /** The reply to a dry run. */
  readonly drafts: DraftReply[] = [];
  /** In a request with `members`, the index of each key's first result. */
  readonly firstResults: number[] = [];
  /** In a request with `duplicates`, what its members do to the unique terms of each key. */
  readonly termChanges = new Map<StagedKey, TermChange[]>();
  readonly isClient: boolean;
  /** Whether the request has `parts`. Its idempotency keys then lack their results. */
  readonly isJoint: boolean;
  /** In a merged request, where the results of the running member's own request are. */
  resultPlaces: readonly number[] | undefined;
  private refusals: Map<string, PackedAnswer> | undefined;
  private lastRefusal: PackedAnswer | undefined;

  constructor(isClient: boolean, isJoint: boolean) {
    this.isClient = isClient;
    this.isJoint = isJoint;
  }

  /** The keys from index `from` to before `end`. */
  slice(from: number, end: number): StagedKeys {
    const keys = this.keys.slice(from, end);
    const bytes = keys.reduce((sum, key) => sum + key.bytes, 0);
    if (this.termChanges.size === 0) return { keys, termChanges: this.termChanges, bytes };
    const own = new Set(keys);
    return {
      keys,
      termChanges: new Map([...this.termChanges].filter(([it]) => own.has(it))),
      bytes,
    };
  }

  /** Completes an id's `RecordTemplate`. A record that has its result is returned as it is. */
  completed(template: Partial<RecordTemplate>): unknown {
    const { checksum, resultPlaces: own, written, read } = template;
    if (own === undefined) return template;
    const { results, resultPlaces } = this;
    const result = own.map((at) => answerValue(results[resultPlaces?.[at] ?? at] ?? NO_RESULT));
    return written === undefined ? { checksum, result, read } : { checksum, result, written };
  }

  /** The results with only the refusals filled in. */
  onlyRefusals(): PackedAnswer[] {
    return this.results.map((answer) => (isRefusal(answer) ? answer : NO_RESULT));
  }

  /** Packs and counts a result. Equal refusals share one object, which is encoded once. */
  pack(result: Result): PackedAnswer {
    this.bytes += estimateResultBytes(result);
    if (!(result instanceof Refusal)) return packAnswer(result);
    const answer = packAnswer(result);
    if (this.lastRefusal === undefined || !isSameAnswer(answer, this.lastRefusal))
      this.lastRefusal = this.share(answer);
    return this.lastRefusal;
  }

  private share(answer: PackedAnswer): PackedAnswer {
    const text = comparableText(answer);
    this.refusals ??= new Map();
    const known = this.refusals.get(text);
    if (known !== undefined) return known;
    this.refusals.set(text, answer);
    this.bytes += text.length;
    return answer;
  }
}

/**
 * Runs a request's commands and queries. `shards` have its held keys, in its order. A merged request
 * comes with its `resultPlaces`.
 */
export function evaluate(
  request: KeyedRequest,
  shards: readonly HeldKeys[],
  isClient: boolean,
  resultPlaces?: readonly (readonly number[])[],
): Evaluation {
  const evaluation = new Evaluation(isClient, shards.length > 1);
  const { scopes, keys } = evaluation;
  const isFinal = request.type !== "dryRun" || request.members !== undefined;
  const held = shards.flatMap(({ evaluator, keys: own }) => {
    const scope = { evaluator, environment: evaluator.environment(isFinal) };
    for (const _ of own) scopes.push(scope);
    return own;
  });
  const evaluatorAt = (at: number) => (scopes[at] as Scope).evaluator;
  const stage = (cached: CachedKey, at: number) => keys.push(evaluatorAt(at).stage(cached));
  const unload = (key: StagedKey, at: number) => evaluatorAt(at).unload(key);
  for (const { evaluator } of shards) evaluator.queues.isRunning = true;
  try {
    if (request.members !== undefined && request.isShared === true) {
      evaluation.sharedUntil = performance.now() + SHARED_MS_MAX;
      held.forEach(stage);
      evaluation.failure = orUnreadable(() => evaluateMembers(request, evaluation, resultPlaces));
      keys.forEach(unload);
      return evaluation;
    }
    for (const [at, cached] of held.entries()) {
      stage(cached, at);
      const plan = request.keys[at] as KeyPlan;
      evaluation.failure = orUnreadable(() => evaluatorAt(at).evaluateKey(at, plan, evaluation));
      unload(keys[at] as StagedKey, at);
      if (evaluation.failure !== null) break;
    }
    return evaluation;
  } finally {
    for (const { evaluator } of shards) evaluator.queues.isRunning = false;
  }
}

/** Runs the transactions of a batch one after the other, and undoes those that are refused. */
function evaluateMembers(
  request: KeyedRequest,
  evaluation: Evaluation,
  resultPlaces: readonly (readonly number[])[] | undefined,
): TransactionReply | null {
  const used = new Set<number>();
  const culprits = resumeDrafts(request.keys, evaluation, used);
  if (culprits.length > 0) return { type: "retry", reason: "outdated", culprits };
  let isAsExpected = true;
  const duplicates = request.duplicates && new Set(request.duplicates);
  for (const [mustPass, ranges, place] of request.members ?? []) {
    const savepoints = new Map<number, Savepoint>();
    evaluation.resultPlaces = resultPlaces?.[place];
    const outcome = runMember(request.keys, ranges, savepoints, evaluation);
    if (outcome !== null && "type" in outcome) return outcome;
    isAsExpected &&= mustPass !== (outcome !== null);
    const isKept = outcome === null && duplicates?.has(place) !== true;
    savepoints.forEach((savepoint, at) => {
      const [key, { evaluator }] = [
        evaluation.keys[at] as StagedKey,
        evaluation.scopes[at] as Scope,
      ];
      if (outcome === null && duplicates) evaluator.recordTerms(evaluation, key, savepoint, place);
      if (isKept) used.add(at);
      else evaluator.rollBack(key, savepoint);
    });
  }
  if (request.type === "dryRun") return null;
  if (isAsExpected) return finishMembers(evaluation, used);
  return { type: "retry", reason: "outdated", results: evaluation.onlyRefusals() };
}

/** Lays out the results, adds the keys with drafts to `used`, and returns the outdated ones. */
function resumeDrafts(
  plans: readonly KeyPlan[],
  evaluation: Evaluation,
  used: Set<number>,
): Culprit[] {
  const { keys, scopes, results, firstResults, isClient } = evaluation;
  const culprits: Culprit[] = [];
  plans.forEach((plan, at) => {
    if (!scopes[at]?.evaluator.resume(keys[at] as StagedKey, plan, isClient)) culprits.push([at]);
    if (plan[2] !== undefined) used.add(at);
    firstResults.push(results.length);
    for (const _ of plan[1]) results.push(NO_RESULT);
  });
  return culprits;
}

/** Checks the batch as a whole, and renews the sliding TTLs of the keys that it has `used`. */
function finishMembers(evaluation: Evaluation, used: ReadonlySet<number>): TransactionReply | null {
  const { keys, scopes } = evaluation;
  evaluation.bytes += keys.reduce((sum, { bytes }) => sum + bytes, 0);
  if (evaluation.bytes > TRANSACTION_BYTES_MAX) return tooLarge(evaluation.bytes);
  for (const at of used) scopes[at]?.evaluator.renewTtl(keys[at] as StagedKey);
  const failureAt = (at: number) => scopes[at]?.evaluator.hookBacklogFailure(at) ?? null;
  const blocked = keys.findIndex(({ isWrite }, at) => isWrite && failureAt(at) !== null);
  return failureAt(blocked);
}

/** Returns the operation that was refused, or the failure of the whole request, or `null`. */
function runMember(
  plans: readonly KeyPlan[],
  ranges: readonly OperationRange[],
  savepoints: Map<number, Savepoint>,
  evaluation: Evaluation,
): Culprit | TransactionReply | null {
  const { keys, scopes, results, firstResults } = evaluation;
  // Large Maps go late, since undoing a deletion sorts the whole Map. An id needs all other results.
  const rank = ([at]: OperationRange) =>
    scopes[at]?.evaluator.hasIds ? 2 : Number(keys[at]?.isChunked);
  for (const [at, from, end] of ranges.toSorted((a, b) => rank(a) - rank(b))) {
    const [key, [, operations]] = [keys[at] as StagedKey, plans[at] as KeyPlan];
    if (!savepoints.has(at)) savepoints.set(at, key.savepoint());
    for (let index = from; index < end; index++) {
      if (performance.now() > evaluation.sharedUntil) return TOO_SLOW;
      const result = (scopes[at] as Scope).evaluator.run(
        at,
        operations[index] as Operation,
        evaluation,
      );
      results[(firstResults[at] as number) + index] = evaluation.pack(result);
      if (evaluation.bytes > TRANSACTION_BYTES_MAX) return tooLarge(evaluation.bytes);
      if (result instanceof Refusal) return [at, index];
    }
  }
  return null;
}

/** Runs operations on one shard's keys, and converts staged keys to and from drafts. */
export class Evaluator {
  private readonly context: EvaluatorContext;
  private readonly queryContext = queryContext(() => this.context.time.now);
  /** Signs the drafts of clients, which could otherwise store any bytes, bypassing the module. */
  private secret: Buffer | undefined;

  constructor(context: EvaluatorContext) {
    this.context = context;
  }

  /** Whether a hook listens for commands. */
  get isObserved(): boolean {
    const { observer } = this.context.shard;
    return observer !== null && observer.observesCommands !== false;
  }

  get queues(): KeyQueues {
    return this.context.queues;
  }

  /** Whether the shard stores the idempotency keys of transactions. */
  get hasIds(): boolean {
    return this.context.shard.keyspace === TRANSACTION_IDS_KEYSPACE;
  }

  environment(isFinal: boolean): CommandEnvironment {
    const { shard, runner, time } = this.context;
    return { runner, time, expiry: shard.expiry, isObserved: this.isObserved, isFinal };
  }

  stage(cached: CachedKey): StagedKey {
    return new StagedKey(this.reload(cached), this.context.unique);
  }

  unload(key: StagedKey): void {
    key.finish();
    this.queues.unloadIfHeavy(key.cached);
  }

  /** Runs the operations of the key at index `at`, for a request without `members`. */
  evaluateKey(at: number, plan: KeyPlan, evaluation: Evaluation): TransactionReply | null {
    const { isClient } = evaluation;
    const { environment } = evaluation.scopes[at] as Scope;
    const [, operations, encodedDraft] = plan;
    const key = evaluation.keys[at] as StagedKey;
    if (!this.resume(key, plan, isClient)) return retryFor("outdated");
    for (const [index, operation] of operations.entries()) {
      const result = this.run(at, operation, evaluation);
      if (result instanceof Refusal) {
        // A caller that handles the failure has still read the key.
        const isFirstRead = !environment.isFinal && encodedDraft === undefined;
        const drafts = isFirstRead ? [this.readOf(key, isClient)] : [];
        return { type: "failed", answer: packAnswer(result), drafts, culprit: [at, index] };
      }
      evaluation.results.push(packAnswer(result));
      evaluation.bytes += estimateResultBytes(result);
      if (evaluation.bytes > TRANSACTION_BYTES_MAX) return tooLarge(evaluation.bytes);
    }
    evaluation.bytes += key.bytes;
    if (evaluation.bytes > TRANSACTION_BYTES_MAX) return tooLarge(evaluation.bytes);
    if (!environment.isFinal && operations.length > 0)
      evaluation.drafts.push(this.draftOf(key, isClient));
    else this.renewTtl(key);
    return environment.isFinal && key.isWrite ? this.hookBacklogFailure(at) : null;
  }

  recordTerms({ termChanges }: Evaluation, key: StagedKey, since: Savepoint, place: number): void {
    const change = termChangeOf(this.context.unique, key, since, place);
    if (change === null) return;
    termChanges.getOrInsert(key, []).push(change);
  }

  /** Continues from the plan's draft, if any. Returns `false` if that is outdated. */
  resume(key: StagedKey, [, , encodedDraft]: KeyPlan, isClient: boolean): boolean {
    if (encodedDraft === undefined) return true;
    const draft = this.readDraft(key, encodedDraft, isClient);
    if (draft !== null) key.resume(draft);
    return draft !== null;
  }

  run(at: number, [isCommand, argument, isRestore]: Operation, evaluation: Evaluation): Result {
    const key = evaluation.keys[at] as StagedKey;
    if (isRestore) return key.restore(argument);
    const { environment } = evaluation.scopes[at] as Scope;
    if (!isCommand)
      return key.query(argument, this.context.shard, environment.runner.module, this.queryContext);
    // A known id needs no room, so that a repeated transaction is recognized while the budget is full.
    if (!this.hasIds || key.version !== 0 || key.isWrite)
      return key.command(argument, environment, this.reload);

    const given = decodeValue(argument) as RecordTemplate;
    const record = evaluation.isJoint ? evaluation.completed(given) : given;
    const result = key.command(argument, environment, this.reload, record);
    return result instanceof Refusal
      ? result
      : (this.queues.ids.admitTransaction(key.bytes) ?? result);
  }

  rollBack(key: StagedKey, savepoint: Savepoint): void {
    key.rollBack(savepoint, this.reload);
  }

  private readonly reload = (key: CachedKey): CachedKey => this.context.queues.values.refresh(key);

  /** Not in a dry run, because a renewal changes the version that its draft relies on. */
  renewTtl({ cached, changes }: StagedKey): void {
    const { shard, queryExpiry, time } = this.context;
    if (shard.expiry?.since === "use" && changes === 0)
      queryExpiry.extendTtl(cached, shard.expiry, time.now);
  }

  hookBacklogFailure(at: number): TransactionReply | null {
    const { shard, queues } = this.context;
    const refusal = shard.observer?.effect === undefined ? null : queues.hookQueue.refusal;
    return refusal && { type: "failed", answer: packAnswer(refusal), culprit: [at] };
  }

  private get tag(): string {
    return draftTag(this.context.shard.binding, this.context.unique.version, this.isObserved);
  }

  private draftOf(key: StagedKey, isClient: boolean): DraftReply {
    const read = this.readOf(key, isClient);
    if (!key.isWrite) return read;
    const draft = this.encodeDraft(key, key.toDraft(this.tag), isClient);
    return { draft, base: read.draft, exists: read.exists, isWrite: true };
  }

  /** The key as it was read, without any change. */
  private readOf(key: StagedKey, isClient: boolean): DraftReply {
    const draft = this.encodeDraft(key, [key.version, 0, this.tag, []], isClient);
    const isSliding = this.context.shard.expiry?.since === "use" && key.cached.ends !== 0;
    return { draft, exists: key.version !== 0, isWrite: false, ...(isSliding && { isSliding }) };
  }

  private encodeDraft(key: StagedKey, draft: Draft, isClient: boolean): Uint8Array {
    const content = encodeValue(draft);
    return isClient ? Buffer.concat([content, this.sign(key, content)]) : content;
  }

  /** Returns `null` if the key or the tag has changed, or another leader signed the draft. */
  private readDraft(key: StagedKey, encoded: Uint8Array, isClient: boolean): Draft | null {
    const content = isClient ? encoded.subarray(0, -SIGNATURE_BYTES) : encoded;
    if (isClient && !timingSafeEqual(this.sign(key, content), encoded.subarray(-SIGNATURE_BYTES)))
      return null;
    const draft = decodeValue(content) as Draft;
    const [version, , tag] = draft;
    return version === key.version && tag === this.tag ? draft : null;
  }

  /** Encoded keys are self-delimiting, so a signature fits only one key. */
  private sign({ cached }: StagedKey, content: Uint8Array): Buffer {
    this.secret ??= randomBytes(SIGNATURE_BYTES);
    return createHmac("sha256", this.secret).update(cached.encoded).update(content).digest();
  }
}

function orUnreadable(run: () => TransactionReply | null): TransactionReply | null {
  try {
    return run();
  } catch (thrown) {
    const message = `the transaction cannot be read: ${describeThrown(thrown)}`;
    return { type: "rejected", code: "INVALID_ARGUMENT", message };
  }
}

function tooLarge(bytes: number): TransactionReply {
  const message =
    `the transaction's new values and results take at least ${bytes} bytes, and the limit is ` +
    `${TRANSACTION_BYTES_MAX}. Split it into smaller transactions`;
  return { type: "rejected", code: "TRANSACTION_TOO_LARGE", message };
}
