/** The leader's view of a shard's intents, and their recovery when no resolve arrives. */

import type { CachedKey } from "../../cache/cached-key.ts";
import {
  type AttemptId,
  attemptName,
  type Home,
  type Participant,
} from "../../protocol/transaction-messages.ts";
import type { TransactionPeers } from "../shard-context.ts";
import type { KeyHold } from "./key-locks.ts";
import type { StagedKey } from "./staged-key.ts";

/** The age at which an intent's coordinator is presumed dead. Recovery is safe at any time. */
export const RECOVERY_DELAY_MS = 1_000;
/** The same for an intent from an earlier leader, which has already waited for an election. */
export const INHERITED_RECOVERY_DELAY_MS = 200;
/** The age beyond which renewals do not protect an intent, since backups and splits wait for it. */
const RENEWED_MS_MAX = 10_000;

/** An intent in the engine, with its held keys. */
export interface Intent {
  readonly attempt: AttemptId;
  readonly position: number;
  readonly home: Home;
  readonly hold: KeyHold;
  /** `null` if an earlier leader staged the changes. */
  readonly staged: readonly StagedKey[] | null;
  readonly bytes: number;
  /** The epoch of `UniqueTerms` in which it was evaluated, or -1 if an earlier leader did that. */
  readonly epoch: number;
  /** When this leader learned of it, and when to recover it, by `performance.now()`. */
  readonly since: number;
  recoverAt: number;
}

/** Tracks intents, oldest first, and asks the home shard about those that stay too long. */
export class Intents {
  bytes = 0;
  private readonly peers: TransactionPeers;
  /** Logs the outcome of a recovered intent. */
  private readonly resolve: (intent: Intent, isCommitted: boolean) => void;
  private readonly byAttempt = new Map<string, Intent>();

  constructor(peers: TransactionPeers, resolve: (intent: Intent, isCommitted: boolean) => void) {
    this.peers = peers;
    this.resolve = resolve;
  }

  get isEmpty(): boolean {
    return this.byAttempt.size === 0;
  }

  get oldest(): number | undefined {
    return this.byAttempt.values().next().value?.since;
  }

  /** Whether any intent was evaluated before this epoch. */
  hasBefore(epoch: number): boolean {
    return (this.byAttempt.values().next().value?.epoch ?? epoch) < epoch;
  }

  all(): Iterable<Intent> {
    return this.byAttempt.values();
  }

  add(intent: Intent): void {
    this.byAttempt.set(attemptName(intent.attempt), intent);
    this.bytes += intent.bytes;
  }

  /** Removes and returns the attempt's intent at `position`, or at any position if that is 0. */
  take(attempt: AttemptId, position: number): Intent | undefined {
    const name = attemptName(attempt);
    const intent = this.byAttempt.get(name);
    if (intent === undefined || (position !== 0 && position !== intent.position)) return undefined;
    this.byAttempt.delete(name);
    this.bytes -= intent.bytes;
    return intent;
  }

  /** Delays the recovery of an attempt whose coordinator is making progress. */
  renew(name: string): void {
    const intent = this.byAttempt.get(name);
    if (intent === undefined) return;
    const due = Math.min(performance.now() + RECOVERY_DELAY_MS, intent.since + RENEWED_MS_MAX);
    intent.recoverAt = Math.max(intent.recoverAt, due);
  }

  /** Starts the recovery of the intents that are due. */
  recover(now: number): void {
    for (const intent of this.byAttempt.values()) {
      if (intent.recoverAt <= now) void this.recoverOne(intent);
    }
  }

  clear(): void {
    this.byAttempt.clear();
    this.bytes = 0;
  }

  private async recoverOne(intent: Intent): Promise<void> {
    const { peers, resolve } = this;
    const { attempt, home } = intent;
    intent.recoverAt = Number.POSITIVE_INFINITY;
    const reply = await peers.sendToOwner(home[0], home[1], { type: "recover", attempt, home });
    if (this.byAttempt.get(attemptName(attempt)) !== intent) return;
    if (reply.type !== "done") {
      intent.recoverAt = 0;
      return;
    }
    peers.metrics.recoveries++;
    resolve(intent, reply.participants?.some((it) => names(it, intent)) === true);
  }
}

/** A record that omits the intent shows that it comes from a duplicate prepare. */
function names([, hash, position]: Participant, intent: Intent): boolean {
  return position === intent.position && hash === (intent.hold.keys[0] as CachedKey).hash;
}
