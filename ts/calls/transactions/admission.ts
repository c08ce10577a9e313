/** Limits the bytes of the transactions that a node is committing, so that a burst waits here. */
import { overloadError } from "../call.ts";
import { WAITING_BYTES_MAX } from "../write/retries.ts";
import { bytesOf, type PlannedKey } from "./plan.ts";
import type { TimeLimit } from "./time-limit.ts";

/** The bytes in flight in one window. A larger transaction goes alone. */
const WINDOW_BYTES_MAX: number = 4 * 1024 * 1024;
/** Added for each key, which bounds the number of requests as well. */
const KEY_BYTES = 512;
/** Larger transactions have a window of their own, so that small ones never wait behind them. */
const SMALL_BYTES_MAX: number = 16 * 1024;
/**
 * An attempt stops counting once others have waited for it this many ticks, since it may be stuck on
 * a shard that they do not need. A stall of this process is a single tick.
 */
const COUNTED_TICKS_MAX = 10;
const TICK_MS = 100;

/** One attempt's share of a window. */
export interface Permit {
  /** Set if the attempt has to wait. @throws `OVERLOADED`, `ABORTED` */
  readonly granted: Promise<void> | undefined;
  /** Must be called in any case. */
  release(): void;
}

interface Share {
  readonly bytes: number;
  /** The tick at which it was granted. */
  since: number;
  onGranted: (() => void) | undefined;
}

/** Grants shares in arrival order. */
class Window {
  waitingBytes = 0;
  private bytes = 0;
  private ticks = 0;
  /** Both oldest first. */
  private readonly granted = new Set<Share>();
  private readonly waiting = new Set<Share>();
  private timer: NodeJS.Timeout | undefined;

  /** Returns a promise unless the share is granted at once. */
  enter(share: Share): Promise<void> | undefined {
    if (this.waiting.size === 0 && this.grant(share)) return undefined;
    this.waiting.add(share);
    this.waitingBytes += share.bytes;
    this.timer ??= setInterval(() => this.expire(), TICK_MS).unref();
    return new Promise((resolve) => {
      share.onGranted = resolve;
    });
  }

  leave(share: Share): void {
    if (this.granted.delete(share)) this.bytes -= share.bytes;
    else if (this.waiting.delete(share)) this.waitingBytes -= share.bytes;
    for (const next of this.waiting) {
      if (!this.grant(next)) return;
      this.waiting.delete(next);
      this.waitingBytes -= next.bytes;
      next.onGranted?.();
    }
    clearInterval(this.timer);
    this.timer = undefined;
  }

  private grant(share: Share): boolean {
    if (this.bytes > 0 && this.bytes + share.bytes > WINDOW_BYTES_MAX) return false;
    share.since = this.ticks;
    this.granted.add(share);
    this.bytes += share.bytes;
    return true;
  }

  private expire(): void {
    const before = ++this.ticks - COUNTED_TICKS_MAX;
    for (const share of this.granted) {
      if (share.since > before) return;
      this.leave(share);
    }
  }
}

/**
 * Admits attempts before they reserve or lock anything, so waiting here cannot deadlock. Those that
 * have met an unavailable shard keep to a window of their own.
 */
export class Admission {
  private readonly small = new Window();
  private readonly large = new Window();
  private readonly stalled = new Window();

  /** @throws `OVERLOADED` if too many bytes are waiting */
  enter(keys: readonly PlannedKey[], limit: TimeLimit): Permit {
    const bytes = bytesOf(keys) + KEY_BYTES * keys.length;
    const bySize = bytes > SMALL_BYTES_MAX ? this.large : this.small;
    const window = limit.isStalled ? this.stalled : bySize;
    if (window.waitingBytes > WAITING_BYTES_MAX) throw overloadError("transaction_bytes", {});
    const share = { bytes, since: 0, onGranted: undefined };
    const granted = window.enter(share);
    return { granted: granted && waitFor(granted, limit), release: () => window.leave(share) };
  }
}

/** An attempt that starts just before its timeout would end with an unknown outcome. */
async function waitFor(granted: Promise<void>, limit: TimeLimit): Promise<void> {
  if (!limit.isStalled) limit.note("overloaded");
  await limit.wait(granted);
  if (limit.isEnding && !limit.isStalled) throw overloadError("transaction_bytes", {});
}
