/** The coordinator's side of a reservation of contended keys. */
import type { TransactionRouter } from "./router.ts";

/** Several renewals fit into a leader's lease, and into the delay before it recovers an intent. */
const RENEWAL_INTERVAL_MS = 250;
/** How long renewals continue after a sign of progress. */
const PROGRESS_MS = 1_000;

/**
 * Keys that their leaders hold for this coordinator. It renews them, and the intents that they
 * become, only while it makes progress, so an unavailable shard cannot block the others' keys.
 */
export class Reservation {
  /** Identifies it in requests. No attempt of the node has the same number. */
  private readonly number: number;
  private readonly router: Pick<TransactionRouter, "send">;
  /** For each group, the number of what it holds: this reservation, or an attempt's intent. */
  private readonly held = new Map<number, number>();
  private timer: NodeJS.Timeout | undefined;
  private renewsUntil = 0;

  constructor(router: Pick<TransactionRouter, "send">, number: number) {
    this.router = router;
    this.number = number;
    this.timer = setInterval(() => this.renew(), RENEWAL_INTERVAL_MS).unref();
    this.extend();
  }

  /** False once it is released. */
  get isHeld(): boolean {
    return this.timer !== undefined;
  }

  /**
   * Returns the field that names it in a request to a group. A prepare or decision passes its `request`,
   * since it takes the keys over.
   */
  fieldFor(group: number, request: number = this.number): { readonly turn?: number } {
    if (!this.isHeld) return {};
    this.held.set(group, request);
    return { turn: this.number };
  }

  /** Keeps renewing for at least this long. */
  extend(milliseconds: number = PROGRESS_MS): void {
    this.renewsUntil = Math.max(this.renewsUntil, performance.now() + milliseconds);
  }

  /** Frees the keys that no attempt has taken over. Their leases cover a lost message. */
  release(): void {
    clearInterval(this.timer);
    this.timer = undefined;
    for (const [group, request] of this.held) {
      if (request === this.number) void this.router.send(group, { type: "release", request }, 0);
    }
    this.held.clear();
  }

  private renew(): void {
    if (performance.now() > this.renewsUntil) return;
    for (const [group, request] of this.held)
      void this.router.send(group, { type: "renew", request }, 0);
  }
}
