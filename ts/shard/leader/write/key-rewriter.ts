/** Stores converted values, without a command. */
import { Reader } from "../../../base/codec/reader.ts";
import { pause } from "../../../base/flow/deadline.ts";
import type { KeyHash } from "../../../replica/addon/engine-types.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { KeyCache } from "../../cache/key-cache.ts";
import { type TermConverter, UNCONVERTIBLE } from "../../module/term-converter.ts";
import type { BulkOperations } from "./bulk-operations.ts";
import { KeyClaim } from "./key-claim.ts";
import type { KeyQueues } from "./key-queues.ts";

/** How often, and at what interval, a page checks whether its busy keys have had their turn. */
const TURN_POLLS_MAX = 100;
const TURN_POLL_MS = 2;

/** How a page of rewrites has ended. After `interrupted`, some values may be as they were. */
export type RewriteOutcome = "stored" | "unstorable" | "interrupted";

/** The dependencies of `KeyRewriter`. */
export interface KeyRewriterContext {
  readonly keys: KeyCache;
  readonly queues: KeyQueues;
  readonly bulk: Pick<BulkOperations, "isBlocking" | "hold">;
  hashOf(encoded: Uint8Array): KeyHash | null;
  owns(hash: number): boolean;
  /** The module may be replaced while a key waits for its turn. */
  converter(): TermConverter | null;
  /** Runs work outside an engine event, and proposes its batches. */
  run(work: () => void): void;
  /** Proposes an empty entry. Resolves to `false` if it, or an earlier one, may have been lost. */
  barrier(): Promise<boolean>;
}

/** A key that a scan has found to need converting. */
export interface OutdatedKey {
  readonly encoded: Uint8Array;
  /** What `converter` has made of this version of its value. */
  readonly converted: unknown;
  readonly version: number;
  readonly converter: TermConverter;
}

interface Rewrite {
  readonly claim: KeyClaim;
  /** The key once its turn has come, and the version that must go, unless it needs no change. */
  granted?: { readonly key: CachedKey; readonly replaced: number | null };
}

/**
 * A rewrite takes its turn in the key's queue, like a transaction, and converts the value that the
 * key has by then. It keeps the size, TTL and alarms, has no hook event, and is not checked against
 * unique indexes, because the application already sees the key with these terms.
 */
export class KeyRewriter {
  private readonly context: KeyRewriterContext;

  constructor(context: KeyRewriterContext) {
    this.context = context;
  }

  /** Converts the values of some keys, and waits until that is applied. */
  async rewrite(outdated: readonly OutdatedKey[]): Promise<RewriteOutcome> {
    const { context } = this;
    const { keys, bulk } = context;
    const { epoch } = keys;
    const rewrites: Rewrite[] = [];
    let added: CachedKey[] = [];
    const begin = () => {
      if (bulk.isBlocking) return bulk.hold(begin);
      context.run(() => {
        [, added] = keys.addedBy(() => this.claim(outdated, rewrites));
      });
    };
    begin();
    // The barrier waits for a bulk operation too, and follows the rewrites in the log.
    const haveRun = () => rewrites.every(({ granted }) => granted !== undefined);
    let isApplied = rewrites.length > 0 && haveRun();
    let isAlive = await context.barrier();
    for (let polls = 0; isAlive && !isApplied && polls < TURN_POLLS_MAX; polls++) {
      isApplied = haveRun();
      if (isApplied) isAlive = await context.barrier();
      else await pause(TURN_POLL_MS);
      isAlive &&= keys.epoch === epoch;
    }
    const outcome =
      isAlive && isApplied && rewrites.length === outdated.length
        ? outcomeOf(rewrites)
        : "interrupted";
    for (const { claim } of rewrites) claim.isCancelled = true;
    // Keep these keys from displacing the application's working set.
    for (const key of added) if (key.isIdle && !key.isInUse) keys.drop(key);
    return outcome;
  }

  private claim(outdated: readonly OutdatedKey[], into: Rewrite[]): void {
    const { keys, queues, hashOf, owns } = this.context;
    for (const found of outdated) {
      const hashed = hashOf(found.encoded);
      if (hashed === null || !owns(hashed.hash)) return;
      const claimed = keys.read(new Reader(found.encoded), hashed.hash, hashed.fingerprint | 0);
      const rewrite: Rewrite = {
        claim: new KeyClaim(claimed, (key) => {
          const value = this.convertedValue(key, found);
          rewrite.granted = { key, replaced: value === undefined ? null : key.version };
          queues.rewrite(key, rewrite.claim, value);
        }),
      };
      into.push(rewrite);
      queues.take(claimed, rewrite.claim);
    }
  }

  /** The value to store, or `undefined` if the key is to stay as it is. */
  private convertedValue({ value, version }: CachedKey, found: OutdatedKey): unknown {
    const converter = this.context.converter();
    if (converter === found.converter && version === found.version) return found.converted;
    const difference = converter?.compare(value) ?? null;
    return difference === null || difference === UNCONVERTIBLE ? undefined : difference.value;
  }
}

/** Any later version is converted, even if the rewrite was refused: this leader has written it. */
function outcomeOf(rewrites: readonly Rewrite[]): RewriteOutcome {
  let outcome: RewriteOutcome = "stored";
  for (const { claim, granted } of rewrites) {
    if (claim.result instanceof Refusal) outcome = "unstorable";
    else if (granted?.key.version === granted?.replaced) return "interrupted";
  }
  return outcome;
}
