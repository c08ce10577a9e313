/** Keeps a watch on selected keys current while its consumer is busy. */
import { hasByteArray, type Key, keyIdentity, withOwnBytes } from "../../base/codec/key.ts";
import type { ChangedKey } from "./items.ts";

/** Consumers that return sooner than this do not pay for buffering. */
const READ_AHEAD_DELAY_MS = 5;
/** Reading pauses at this many buffered bytes, not counting the first change. */
const BUFFER_BYTES_MAX = 1024 * 1024;
/** Estimated memory of a buffered change besides its key, values and token. */
const ENTRY_OVERHEAD_BYTES = 512;

/** The watch that is read ahead. */
export interface ReadAheadSource {
  /** The resume token after the last change that the watch produced. */
  token(): string;
  /** @throws if the consumer's signal was aborted */
  throwIfAborted(): void;
}

interface Entry<T> {
  /** Resumes before this change. */
  readonly token: string;
  result?: Promise<IteratorResult<T, void>>;
  /** 0 until the watch has produced the change. */
  bytes: number;
}

/**
 * A bounded buffer between a watch and its consumer.
 *
 * A shard retains a limited history for all its keys together. A watch that stopped whenever its
 * consumer did would fall out of that history through traffic on other keys. With read-ahead it
 * stops only when its own changes fill the buffer.
 */
export class ReadAhead<T> {
  private readonly source: ReadAheadSource;
  private readonly buffer: Entry<T>[] = [];
  private bytes = 0;
  private inFlight: Entry<T> | undefined;
  private isConsumerBusy = false;
  private isStarted = false;
  private timer: ReturnType<typeof setTimeout> | undefined;

  constructor(source: ReadAheadSource) {
    this.source = source;
  }

  /** The resume token for the consumer. It never covers a change that is still buffered. */
  get token(): string {
    const [first] = this.buffer;
    return first !== undefined && first.bytes > 0 ? first.token : this.source.token();
  }

  /**
   * Accounts for a change. The watch must call this in the tick in which its token passes the
   * change, and yield the result: a buffered change is copied so that it retains no whole batch.
   */
  record(change: ChangedKey): ChangedKey {
    const entry = this.inFlight;
    if (entry === undefined) return change;
    const valueBytes = (change.before?.length ?? 0) + (change.after?.length ?? 0);
    const keyBytes = String(keyIdentity(change.key as Key)).length;
    entry.bytes = ENTRY_OVERHEAD_BYTES + entry.token.length + keyBytes + valueBytes;
    this.bytes += entry.bytes;
    return detached(change);
  }

  /** Yields the same changes in the same order, followed by their error if there is one. */
  async *read(changes: AsyncGenerator<T, void>): AsyncGenerator<T, void> {
    // The watch rejects a second consumer, which must not take the first one's buffer.
    if (this.isStarted) return yield* changes;
    this.isStarted = true;
    try {
      for (;;) {
        const { done, value } = await (this.buffer[0]?.result ?? changes.next());
        if (done) return;
        this.bytes -= this.buffer.shift()?.bytes ?? 0;
        this.isConsumerBusy = true;
        this.timer ??= setTimeout(() => void this.fill(changes), READ_AHEAD_DELAY_MS);
        yield value;
        this.isConsumerBusy = false;
        this.source.throwIfAborted();
      }
    } finally {
      this.isConsumerBusy = false;
      clearTimeout(this.timer);
      // The first entry determines the token.
      this.buffer.splice(1);
      await changes.return();
    }
  }

  private async fill(changes: AsyncGenerator<T, void>): Promise<void> {
    while (this.isConsumerBusy && this.bytes - (this.buffer[0]?.bytes ?? 0) < BUFFER_BYTES_MAX) {
      const entry: Entry<T> = { token: this.source.token(), bytes: 0 };
      this.buffer.push(entry);
      this.inFlight = entry;
      entry.result = changes.next();
      try {
        if ((await entry.result).done) return;
      } catch {
        // The consumer gets the error when it reaches this entry.
        return;
      } finally {
        this.inFlight = undefined;
      }
    }
    this.timer = undefined;
  }
}

/** Watches of the same key share one copy. */
const copies = new WeakMap<ChangedKey, ChangedKey>();

function detached(change: ChangedKey): ChangedKey {
  const { key, before, after } = change;
  return copies.getOrInsertComputed(change, () => ({
    ...change,
    key: hasByteArray(key) ? withOwnBytes(key) : key,
    before: before && new Uint8Array(before),
    after: after && new Uint8Array(after),
  }));
}
