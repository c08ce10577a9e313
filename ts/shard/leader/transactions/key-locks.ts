/** The keys that transactions hold on a shard's leader, and the reads that wait for them. */
import type { CachedKey } from "../../cache/cached-key.ts";
import type { Call } from "../../commands/calls.ts";
import type { TermReservation } from "../unique/term-reservations.ts";
import { KeyClaim } from "../write/key-claim.ts";
import type { KeyQueues } from "../write/key-queues.ts";

/** A read that has waited this long goes back to its sender at the next check. */
const READ_WAIT_MS = 100;

/** How a read's wait ended. After `lost`, this node may no longer lead. */
export type WaitOutcome = "unlocked" | "locked" | "lost";

interface WaitingRead {
  /** When it goes back to its sender, by `performance.now()`. */
  readonly until: number;
  /** The number of keys that it still waits for. */
  left: number;
  readonly resume: (outcome: WaitOutcome) => void;
}

/** A request's claims on its keys. All are queued at once, so requests cannot deadlock in a shard. */
export class KeyHold {
  readonly keys: readonly CachedKey[];
  readonly claims: readonly KeyClaim[];
  /** The keys whose turn has come. */
  readonly granted = new Set<CachedKey>();
  /** Whether it gave up, because its values would take too much memory. */
  isTooHeavy = false;
  /** The unique terms that its staged changes insert. */
  reservation: TermReservation | null = null;

  /** `onSettled` reports that the hold is complete or too heavy. `fits` weighs each loaded value. */
  constructor(
    keys: readonly CachedKey[],
    onSettled: () => void,
    fits: (key: CachedKey) => boolean = () => true,
  ) {
    this.keys = keys;
    const onGranted = (key: CachedKey) => {
      this.granted.add(key);
      this.isTooHeavy = !fits(key);
      if (this.isTooHeavy) for (const claim of this.claims) claim.isCancelled = true;
      if (this.isTooHeavy || this.isComplete) onSettled();
    };
    this.claims = keys.map((key) => new KeyClaim(key, onGranted));
  }

  get isComplete(): boolean {
    return this.granted.size === this.keys.length;
  }
}

/**
 * Commands wait for a *held* key. Once its transaction may commit a change, the key is *locked*, and
 * reads wait too. Waiting reads run at the moment of release, so transactions cannot starve them.
 */
export class KeyLocks {
  private readonly queues: KeyQueues;
  private readonly locked = new Set<CachedKey>();
  private readonly reads = new Map<CachedKey, WaitingRead[]>();

  constructor(queues: KeyQueues) {
    this.queues = queues;
  }

  /** Whether another request holds or has claimed one of the keys. */
  areContended(keys: readonly CachedKey[]): boolean {
    const isClaim = (call: Call) => call instanceof KeyClaim;
    return keys.some((key) => this.queues.held.has(key) || key.waiting.some(isClaim));
  }

  /** Queues a hold's claims, except on the keys that it takes over from a reservation. */
  claim({ claims, granted }: KeyHold, reserved: readonly CachedKey[]): void {
    for (const key of reserved) granted.add(key);
    for (const claim of claims) {
      if (!granted.has(claim.key as CachedKey)) this.queues.take(claim.key as CachedKey, claim);
    }
  }

  /** Holds keys of an emptied cache at once, for an intent that the engine already has. */
  seize(keys: readonly CachedKey[]): KeyHold {
    const hold = new KeyHold(keys, () => undefined);
    for (const claim of hold.claims) this.queues.grant(claim.key as CachedKey, claim);
    return hold;
  }

  /** Makes reads wait for a held key. Queries test the state only of keys that are not fresh. */
  lock(key: CachedKey): void {
    key.unload();
    key.state = "locked";
    this.locked.add(key);
  }

  /** Withdraws a hold's claims and frees its keys. `onUnlocked` runs before any waiting read. */
  release({ claims, granted, reservation }: KeyHold, onUnlocked?: (key: CachedKey) => void): void {
    reservation?.release();
    for (const claim of claims) {
      claim.isCancelled = true;
      const key = claim.key as CachedKey;
      if (!granted.has(key) && key.waiting.includes(claim))
        key.waiting = key.waiting.filter((call) => call !== claim);
    }
    const keys = [...granted];
    granted.clear();
    const unlocked = keys.filter((key) => this.locked.delete(key));
    for (const key of unlocked) {
      key.state = "held";
      onUnlocked?.(key);
    }
    if (this.reads.size > 0) for (const key of unlocked) this.resumeReads(key);
    this.queues.release(keys);
  }

  /** The locked keys that satisfy `isRelevant`. */
  lockedKeys(isRelevant: (key: CachedKey) => boolean): CachedKey[] {
    return this.locked.size === 0 ? [] : [...this.locked].filter(isRelevant);
  }

  /**
   * Calls back once each of the locked keys has been released, or when the wait ends otherwise.
   * `waitMs` can extend the wait.
   */
  afterRelease(keys: readonly CachedKey[], resume: (outcome: WaitOutcome) => void, waitMs = 0) {
    const until = performance.now() + Math.max(waitMs, READ_WAIT_MS);
    const read = { until, left: keys.length, resume };
    for (const key of keys) {
      const reads = this.reads.get(key);
      if (reads === undefined) this.reads.set(key, [read]);
      else reads.push(read);
    }
  }

  /** Ends long waits, so that a reply never takes as long as that of an unresponsive node. */
  expireReads(now: number): void {
    for (const [key, reads] of this.reads) {
      for (const read of reads) if (now > read.until) end(read, "locked");
      const waiting = reads.filter(({ left }) => left > 0);
      this.reads.set(key, waiting);
    }
  }

  /** Forgets all locks. The key cache resets the keys. */
  clear(): void {
    for (const reads of this.reads.values()) for (const read of reads) end(read, "lost");
    this.reads.clear();
    this.locked.clear();
  }

  private resumeReads(key: CachedKey): void {
    const reads = this.reads.get(key) ?? [];
    this.reads.delete(key);
    for (const read of reads) {
      if (read.left === 1) end(read, "unlocked");
      else if (read.left > 1) read.left--;
    }
  }
}

function end(read: WaitingRead, outcome: WaitOutcome): void {
  if (read.left === 0) return;
  read.left = 0;
  read.resume(outcome);
}
