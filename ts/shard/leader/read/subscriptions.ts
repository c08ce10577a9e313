/** The leader's side of `waitFor`: notifies nodes when keys change. */
import { atTickEnd } from "../../../base/flow/scheduler.ts";
import { ANY_HASH, BACKGROUND_INTERVAL_MS, WAIT_INTERVAL_MS_MAX } from "../../../base/limits.ts";

/** Keys per shard for which waiting nodes receive change notifications. */
export const WAITED_KEYS_MAX = 100_000;

/** Tells a node that keys of these hashes may have changed. */
type Notify = (node: number, hashes: readonly number[]) => void;

/** A key's subscribers, and how many more cleanups each of them survives. */
type Subscription = Map<number, number>;

/**
 * One-shot subscriptions to a shard's keys. A node subscribes with a query and is notified of the
 * next change only. Nodes never unsubscribe, so old subscriptions expire.
 */
export class Subscriptions {
  private readonly notify: Notify;
  private readonly byHash = new Map<number, Subscription>();
  /** The hashes to send to each node at the end of this tick. */
  private readonly updates = new Map<number, number[]>();
  private timer: NodeJS.Timeout | undefined;

  constructor(notify: Notify) {
    this.notify = notify;
  }

  /** Subscribes a node to the next change of a key, or with `ANY_HASH` of any key. */
  note(hash: number, node: number, isLasting = false): void {
    const known = this.byHash.get(hash);
    const cleanups = isLasting ? BACKGROUND_INTERVAL_MS / WAIT_INTERVAL_MS_MAX : 1;
    if (known !== undefined) {
      known.set(node, Math.max(cleanups, known.get(node) ?? 0));
    } else if (this.byHash.size < WAITED_KEYS_MAX) {
      this.byHash.set(hash, new Map([[node, cleanups]]));
      this.timer ??= setInterval(() => this.forgetOld(), WAIT_INTERVAL_MS_MAX).unref();
    }
  }

  /** Notifies all subscribers, because this leader may miss changes. */
  notifyAll(): void {
    for (const hash of this.byHash.keys()) this.changed(hash);
    this.forgetOld();
  }

  /** Reports a committed change. */
  changed(hash: number): void {
    if (this.byHash.size === 0) return;
    this.fire(hash);
    this.fire(ANY_HASH);
  }

  /** Notifies the subscribers of one hash. */
  fire(hash: number): void {
    const { byHash, updates } = this;
    const subscription = byHash.get(hash);
    if (subscription === undefined) return;
    byHash.delete(hash);
    if (updates.size === 0) atTickEnd(() => this.send());
    for (const node of subscription.keys()) {
      updates.getOrInsert(node, []).push(hash);
    }
  }

  private send(): void {
    for (const [node, hashes] of this.updates) this.notify(node, hashes);
    this.updates.clear();
  }

  private forgetOld(): void {
    for (const [hash, subscription] of this.byHash) {
      // Each node expires separately, or a popular key would retain every departed client.
      for (const [node, cleanups] of subscription) {
        if (cleanups > 0) subscription.set(node, cleanups - 1);
        else subscription.delete(node);
      }
      if (subscription.size === 0) this.byHash.delete(hash);
    }
    if (this.byHash.size > 0) return;
    clearInterval(this.timer);
    this.timer = undefined;
  }
}
