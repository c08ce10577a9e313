/**
 * Has commands on further keys of a shard wait while values and results take twice the room that they have in the heap: those that
 * commands have run on cannot be forgotten until they are committed.
 *
 * A shard waits only for its own entries, and behind each it has a little room of its own. So it always goes on, whatever
 * holds others up.
 */
import { ADMITTED_BYTES_MIN, LIGHT_VALUE_BYTES_MAX } from "../limits.ts";
import type { LiveHeap } from "./live-heap.ts";
import type { LiveKey } from "./live-key.ts";

/** Whose keys wait. */
export interface AdmissionContext {
  readonly heap: Pick<LiveHeap, "isOverfull" | "trim">;
  /** A key's value counts for so many bytes. */
  weighed(key: LiveKey, bytes: number): void;
  /** What waits on a key is to run. */
  goOn(key: LiveKey): void;
}

/** See the head of this file. */
export class Admission {
  private readonly context: AdmissionContext;
  /** What was run on, or written, since an entry of the shard was last committed: so another one is to come. */
  private bytes = 0;
  /** The keys that wait for their turn. */
  waiting: LiveKey[] = [];
  /** Has one of them kept a heavy value? */
  private hasHeavy = false;

  constructor(context: AdmissionContext) {
    this.context = context;
  }

  /** Does no key wait? */
  get isIdle(): boolean {
    return this.waiting.length === 0;
  }

  /** Has the shard used its room up? */
  get isTight(): boolean {
    return this.bytes > ADMITTED_BYTES_MIN && this.context.heap.isOverfull;
  }

  /** May a line begin on a key? If not, the key goes on in its turn. */
  admits(key: LiveKey): boolean {
    if (this.waiting.length === 0 && !this.isTight) return true;
    this.waiting.push(key);
    if (key.bytes <= LIGHT_VALUE_BYTES_MAX) return false;
    // The first is likely to be the next that runs: it is not read again.
    if (this.hasHeavy) key.unload();
    this.hasHeavy = true;
    return false;
  }

  /** A command has run on a key. */
  ran(key: LiveKey): void {
    const { value, checkpoint, brought } = key;
    const kept = typeof value === "string" ? value.length : (checkpoint?.encoded.length ?? 0);
    const left = kept + brought;
    if (left > LIGHT_VALUE_BYTES_MAX && left > key.bytes) this.context.weighed(key, left);
    this.bytes += key.bytes;
  }

  /** An entry of so many bytes is on its way. */
  wrote(bytes: number): void {
    this.bytes += bytes;
  }

  /** One was committed. */
  committed(): void {
    const { waiting, context } = this;
    this.clear();
    if (waiting.length === 0) return;
    context.heap.trim();
    // Those for which there is no room yet stand in line again.
    for (const key of waiting) context.goOn(key);
  }

  /** Forgets all. */
  clear(): void {
    this.bytes = 0;
    this.hasHeavy = false;
    if (this.waiting.length > 0) this.waiting = [];
  }
}
