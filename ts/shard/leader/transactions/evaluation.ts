/** Evaluates a transaction's request on its held keys. */
import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";
import { decodeValue, encodeValue } from "../../../base/codec/value.ts";
import { TRANSACTION_BYTES_MAX } from "../../../base/limits.ts";
import type { ReplicaContext } from "../../../replica/machine/context.ts";
import {
  EncodedResult,
  estimateResultBytes,
  Refusal,
  type Result,
} from "../../../replica/machine/machine.ts";
import { type PackedAnswer, packAnswer } from "../../../replica/machine/result.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { CommandRunner } from "../../module/command.ts";
import { describeThrown } from "../../module/describe.ts";
import { type LoadCounter, queryContext, runQueryWithExpiry } from "../../module/query.ts";
import type { HostedShard } from "../../protocol/hosted-shard.ts";
import {
  type Culprit,
  type DraftReply,
  type KeyedRequest,
  type KeyPlan,
  retryFor,
  type TransactionReply,
} from "../../protocol/transaction-messages.ts";
import type { QueryExpiry } from "../expiry/expiry.ts";
import type { KeyQueues } from "../write/key-queues.ts";
import { type CommandEnvironment, type Draft, StagedKey } from "./staged-key.ts";

/** The length of the signature on a client's draft. */
const SIGNATURE_BYTES = 32;
/** The longest that a shared request blocks the event loop. Smaller batches then follow. */
const SHARED_MS_MAX = 250;
const TOO_SLOW = retryFor("overloaded");

/** The dependencies of `Evaluator`. */
export interface EvaluatorContext {
  readonly shard: HostedShard & LoadCounter;
  readonly queues: KeyQueues;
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
  /** Set for a shared request, whose evaluation continues after a failure to find them all. */
  culprits: Culprit[] | null = null;
  sharedUntil = 0;
  /** The reply to a dry run. */
  readonly drafts: DraftReply[] = [];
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
    const isFinal = request.type !== "dryRun";
    const environment = { runner, time, expiry: shard.expiry, isObserved, isFinal };
    const evaluation = new Evaluation();
    if (isFinal && request.isShared === true) {
      evaluation.culprits = [];
      evaluation.sharedUntil = performance.now() + SHARED_MS_MAX;
    }
    for (const [at, plan] of request.keys.entries()) {
      const key = new StagedKey(queues.values.refresh(keys[at] as CachedKey));
      evaluation.keys.push(key);
      try {
        evaluation.failure = this.evaluateKey(key, plan, environment, evaluation, isClient);
      } catch (thrown) {
        const message = `the transaction cannot be read: ${describeThrown(thrown)}`;
        evaluation.failure = { type: "rejected", code: "INVALID_ARGUMENT", message };
      }
      key.value = undefined;
      queues.unloadIfHeavy(key.cached);
      if (evaluation.failure !== null) break;
    }
    const { culprits, failure } = evaluation;
    if (failure === null && culprits?.length)
      evaluation.failure = { type: "retry", reason: "outdated", culprits };
    return evaluation;
  }

  private evaluateKey(
    key: StagedKey,
    [, operations, encodedDraft]: KeyPlan,
    environment: CommandEnvironment,
    evaluation: Evaluation,
    isClient: boolean,
  ): TransactionReply | null {
    const { culprits, keys } = evaluation;
    if (encodedDraft !== undefined) {
      const draft = this.readDraft(key, encodedDraft, isClient);
      if (draft === null) {
        culprits?.push([keys.length - 1]);
        return culprits === null ? retryFor("outdated") : null;
      }
      key.resume(draft);
    }
    for (const [at, [isCommand, argument]] of operations.entries()) {
      if (culprits !== null && performance.now() > evaluation.sharedUntil) return TOO_SLOW;
      const result = isCommand ? key.command(argument, environment) : this.query(key, argument);
      if (result instanceof Refusal && culprits !== null) {
        culprits.push([keys.length - 1, at]);
        key.rollBack(() => this.context.queues.values.refresh(key.cached).value);
        continue;
      }
      if (result instanceof Refusal) {
        // A caller that handles the failure has still read the key.
        const isFirstRead = !environment.isFinal && encodedDraft === undefined;
        const drafts = isFirstRead ? [this.readOf(key, isClient)] : [];
        return {
          type: "failed",
          answer: packAnswer(result),
          drafts,
          culprit: [keys.length - 1, at],
        };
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

  /** Not in a dry run, because a renewal changes the version that its draft relies on. */
  private renewTtl({ cached, changes }: StagedKey): void {
    const { shard, queryExpiry, time } = this.context;
    if (shard.expiry?.since === "use" && changes === 0)
      queryExpiry.extendTtl(cached, shard.expiry, time.now);
  }

  private query(key: StagedKey, encodedArgument: Uint8Array): Result {
    const { shard, runner } = this.context;
    const context = this.queryContext;
    const argument = decodeValue(encodedArgument);
    key.decode();
    if (key.value === undefined) return shard.answerMissing();
    const { keyspace } = shard;
    // The hook sees only committed values.
    const observer = key.isWrite ? null : shard.observer;
    const { module } = runner;
    const result = runQueryWithExpiry(keyspace, module, shard, key, argument, observer, context);
    // The query may have modified the cached object.
    if (result instanceof Refusal) key.cached.invalidate();
    const isObject = typeof result === "object" && result !== null && !(result instanceof Refusal);
    return isObject ? new EncodedResult(encodeValue(result)) : (result as Result);
  }

  private hookBacklogFailure(): TransactionReply | null {
    const { shard, queues } = this.context;
    const refusal = shard.observer?.effect === undefined ? null : queues.hookQueue.refusal;
    return refusal && { type: "failed", answer: packAnswer(refusal) };
  }

  private draftOf(key: StagedKey, isClient: boolean): DraftReply {
    const read = this.readOf(key, isClient);
    if (!key.isWrite) return read;
    const draft = this.encodeDraft(key, key.toDraft(this.isObserved), isClient);
    return { draft, base: read.draft, exists: read.exists, isWrite: true };
  }

  /** The key as it was read, without any change. */
  private readOf(key: StagedKey, isClient: boolean): DraftReply {
    const draft = this.encodeDraft(key, [key.version, 0, this.isObserved, []], isClient);
    const isSliding = this.context.shard.expiry?.since === "use" && key.cached.ends !== 0;
    return { draft, exists: key.version !== 0, isWrite: false, ...(isSliding && { isSliding }) };
  }

  private encodeDraft(key: StagedKey, draft: Draft, isClient: boolean): Uint8Array {
    const content = encodeValue(draft);
    return isClient ? Buffer.concat([content, this.sign(key, content)]) : content;
  }

  /** Returns `null` if the key or its hook has changed, or another leader signed the draft. */
  private readDraft(key: StagedKey, encoded: Uint8Array, isClient: boolean): Draft | null {
    const content = isClient ? encoded.subarray(0, -SIGNATURE_BYTES) : encoded;
    if (isClient && !timingSafeEqual(this.sign(key, content), encoded.subarray(-SIGNATURE_BYTES)))
      return null;
    const draft = decodeValue(content) as Draft;
    const [version, , isObserved] = draft;
    return version === key.version && isObserved === this.isObserved ? draft : null;
  }

  /** Encoded keys are self-delimiting, so a signature fits only one key. */
  private sign({ cached }: StagedKey, content: Uint8Array): Buffer {
    this.secret ??= randomBytes(SIGNATURE_BYTES);
    return createHmac("sha256", this.secret).update(cached.encoded).update(content).digest();
  }
}

function tooLarge(bytes: number): TransactionReply {
  const message =
    `the transaction's new values and results take at least ${bytes} bytes, and the limit is ` +
    `${TRANSACTION_BYTES_MAX}. Split it into smaller transactions`;
  return { type: "rejected", code: "TRANSACTION_TOO_LARGE", message };
}
