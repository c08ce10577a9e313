/** Evaluates a transaction's request on its held keys. */
import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";
import { comparableText, decodeValue, encodeValue } from "../../../base/codec/value.ts";
import { TRANSACTION_BYTES_MAX } from "../../../base/limits.ts";
import type { ReplicaContext } from "../../../replica/machine/context.ts";
import { estimateResultBytes, Refusal, type Result } from "../../../replica/machine/machine.ts";
import {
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
import { TRANSACTION_IDS_KEYSPACE } from "../../protocol/transaction-record.ts";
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

/** The staged keys and the results of a request's operations. */
export class Evaluation {
  readonly keys: StagedKey[] = [];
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
  readonly environment: CommandEnvironment;
  readonly isClient: boolean;
  private refusals: Map<string, PackedAnswer> | undefined;
  private lastRefusal: PackedAnswer | undefined;

  constructor(environment: CommandEnvironment, isClient: boolean) {
    this.environment = environment;
    this.isClient = isClient;
  }

  /** Gives up changes that were never proposed, so that no large Map has to be decoded again. */
  discard(): void {
    for (const key of this.keys) key.discard();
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

/** Runs a request's commands and queries, and converts staged keys to and from drafts. */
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

  /** `keys` are the held keys of the request, in its order. */
  evaluate(request: KeyedRequest, keys: readonly CachedKey[], isClient: boolean): Evaluation {
    const { shard, queues, runner, time } = this.context;
    const { isObserved } = this;
    const isDryRun = request.type === "dryRun";
    const isFinal = !isDryRun || request.members !== undefined;
    const environment = { runner, time, expiry: shard.expiry, isObserved, isFinal };
    const evaluation = new Evaluation(environment, isClient);
    const stage = (cached: CachedKey) => {
      evaluation.keys.push(new StagedKey(queues.values.refresh(cached), this.context.unique));
      return evaluation.keys.length - 1;
    };
    const unload = (key: StagedKey) => {
      key.finish();
      queues.unloadIfHeavy(key.cached);
    };
    if (request.members !== undefined && request.isShared === true) {
      evaluation.sharedUntil = performance.now() + SHARED_MS_MAX;
      keys.forEach(stage);
      evaluation.failure = orUnreadable(() => this.evaluateMembers(request, evaluation));
      evaluation.keys.forEach(unload);
    } else {
      for (const cached of keys) {
        const at = stage(cached);
        const plan = request.keys[at] as KeyPlan;
        evaluation.failure = orUnreadable(() => this.evaluateKey(at, plan, evaluation));
        unload(evaluation.keys[at] as StagedKey);
        if (evaluation.failure !== null) break;
      }
    }
    return evaluation;
  }

  private evaluateKey(at: number, plan: KeyPlan, evaluation: Evaluation): TransactionReply | null {
    const { environment, isClient } = evaluation;
    const [, operations, encodedDraft] = plan;
    const key = evaluation.keys[at] as StagedKey;
    if (!this.resume(key, plan, isClient)) return retryFor("outdated");
    for (const [index, operation] of operations.entries()) {
      const result = this.run(key, operation, environment);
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
    return environment.isFinal && key.isWrite ? this.hookBacklogFailure() : null;
  }

  /** Runs the transactions of a batch one after the other, and undoes those that are refused. */
  private evaluateMembers(request: KeyedRequest, evaluation: Evaluation): TransactionReply | null {
    const { keys, results, isClient } = evaluation;
    const culprits: Culprit[] = [];
    const used = new Set<StagedKey>();
    for (const [at, plan] of request.keys.entries()) {
      const key = keys[at] as StagedKey;
      if (!this.resume(key, plan, isClient)) culprits.push([at]);
      if (plan[2] !== undefined) used.add(key);
      evaluation.firstResults.push(results.length);
      for (const _ of plan[1]) results.push(NO_RESULT);
    }
    if (culprits.length > 0) return { type: "retry", reason: "outdated", culprits };
    let isAsExpected = true;
    const duplicates = request.duplicates && new Set(request.duplicates);
    for (const [mustPass, ranges, place] of request.members ?? []) {
      const savepoints = new Map<StagedKey, Savepoint>();
      const outcome = this.runMember(request.keys, ranges, savepoints, evaluation);
      if (outcome !== null && "type" in outcome) return outcome;
      isAsExpected &&= mustPass !== (outcome !== null);
      const isKept = outcome === null && duplicates?.has(place) !== true;
      for (const [key, savepoint] of savepoints) {
        if (outcome === null && duplicates) this.recordTerms(evaluation, key, savepoint, place);
        if (isKept) used.add(key);
        else this.rollBack(key, savepoint);
      }
    }
    if (request.type === "dryRun") return null;
    if (!isAsExpected)
      return { type: "retry", reason: "outdated", results: evaluation.onlyRefusals() };
    for (const key of keys) evaluation.bytes += key.bytes;
    if (evaluation.bytes > TRANSACTION_BYTES_MAX) return tooLarge(evaluation.bytes);
    for (const key of used) this.renewTtl(key);
    return keys.some(({ isWrite }) => isWrite) ? this.hookBacklogFailure() : null;
  }

  private recordTerms(
    { termChanges }: Evaluation,
    key: StagedKey,
    since: Savepoint,
    place: number,
  ): void {
    const change = termChangeOf(this.context.unique, key, since, place);
    if (change === null) return;
    termChanges.getOrInsert(key, []).push(change);
  }

  /** Returns the operation that was refused, or the failure of the whole request, or `null`. */
  private runMember(
    plans: readonly KeyPlan[],
    ranges: readonly OperationRange[],
    savepoints: Map<StagedKey, Savepoint>,
    evaluation: Evaluation,
  ): Culprit | TransactionReply | null {
    const { keys, results, firstResults, environment } = evaluation;
    // Large Maps go last, since undoing a deletion sorts the whole Map.
    const rank = ([at]: OperationRange) => Number(keys[at]?.isChunked);
    for (const [at, from, end] of ranges.toSorted((a, b) => rank(a) - rank(b))) {
      const [key, [, operations]] = [keys[at] as StagedKey, plans[at] as KeyPlan];
      if (!savepoints.has(key)) savepoints.set(key, key.savepoint());
      for (let index = from; index < end; index++) {
        if (performance.now() > evaluation.sharedUntil) return TOO_SLOW;
        const result = this.run(key, operations[index] as Operation, environment);
        results[(firstResults[at] as number) + index] = evaluation.pack(result);
        if (evaluation.bytes > TRANSACTION_BYTES_MAX) return tooLarge(evaluation.bytes);
        if (result instanceof Refusal) return [at, index];
      }
    }
    return null;
  }

  /** Continues from the plan's draft, if any. Returns `false` if that is outdated. */
  private resume(key: StagedKey, [, , encodedDraft]: KeyPlan, isClient: boolean): boolean {
    if (encodedDraft === undefined) return true;
    const draft = this.readDraft(key, encodedDraft, isClient);
    if (draft !== null) key.resume(draft);
    return draft !== null;
  }

  private run(key: StagedKey, operation: Operation, given: CommandEnvironment): Result {
    const [isCommand, argument, isRestore] = operation;
    if (isRestore) return key.restore(argument);
    if (!isCommand)
      return key.query(argument, this.context.shard, given.runner.module, this.queryContext);
    return this.idRefusal(key, argument) ?? key.command(argument, given, this.reload);
  }

  /** A known id passes, so that a repeated transaction is recognized while the budget is full. */
  private idRefusal(key: StagedKey, record: Uint8Array): Refusal | null {
    const { shard, queues } = this.context;
    if (shard.keyspace !== TRANSACTION_IDS_KEYSPACE || key.version !== 0 || key.isWrite)
      return null;
    return queues.ids.admitTransaction(key.bytes + record.length);
  }

  private rollBack(key: StagedKey, savepoint: Savepoint): void {
    key.rollBack(savepoint, this.reload);
  }

  private readonly reload = (key: CachedKey): CachedKey => this.context.queues.values.refresh(key);

  /** Not in a dry run, because a renewal changes the version that its draft relies on. */
  private renewTtl({ cached, changes }: StagedKey): void {
    const { shard, queryExpiry, time } = this.context;
    if (shard.expiry?.since === "use" && changes === 0)
      queryExpiry.extendTtl(cached, shard.expiry, time.now);
  }

  private hookBacklogFailure(): TransactionReply | null {
    const { shard, queues } = this.context;
    const refusal = shard.observer?.effect === undefined ? null : queues.hookQueue.refusal;
    return refusal && { type: "failed", answer: packAnswer(refusal) };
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

function orUnreadable(evaluate: () => TransactionReply | null): TransactionReply | null {
  try {
    return evaluate();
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
