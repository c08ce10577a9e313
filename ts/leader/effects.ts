/**
 * Calls a leader hook that wants to be called until it succeeds: in the order of the log for each key, ever later
 * after a failure. The log keeps what is left to be done; only a part of it is read here. What a leader that
 * dies had not noted as done the next one does again.
 */

import type { Key, KeyIdentity } from "../codec/key.ts";
import { keyIdentity } from "../codec/key.ts";
import {
  EFFECTS_READ_BYTES_MAX,
  EFFECTS_READ_MAX,
  EFFECTS_TOGETHER_MAX,
  EFFECTS_WAITING_BYTES_MAX,
  EFFECTS_WAITING_MAX,
  HOOK_RETRY_MS_MAX,
  HOOK_RETRY_MS_MIN,
} from "../limits.ts";
import { Refusal } from "../machine/machine.ts";
import type { NativeEngine } from "../native/engine-types.ts";
import type { ShardObserver } from "../shard/observer.ts";
import { type HookTold, readUntold, type Untold } from "./untold.ts";

const READ_BYTES: number = 256 * 1024;

/** What they are done through. */
export interface EffectsContext {
  readonly engine: Pick<NativeEngine, "untold">;
  readonly group: number;
  readonly told: HookTold;
  observer(): ShardObserver | null;
}

interface Effect {
  readonly index: number;
  /** `null`: it has succeeded. */
  call: Untold | null;
  /** Its share of the bytes that it was read with. */
  readonly bytes: number;
  failures: number;
}

/** See the head of this file. */
export class Effects {
  private readonly context: EffectsContext;
  /** Those behind the last entry that is noted as done, as far as they were read: as in the log. */
  private all: Effect[] = [];
  /** How many of the first of them have succeeded. */
  private done = 0;
  /** Those of each key that have not succeeded; the first is under way, waits to be, or comes again. */
  private readonly byKey = new Map<KeyIdentity, Effect[]>();
  private ready: Effect[] = [];
  /** How many were read that have not succeeded, and how many of these are under way. */
  private open = 0;
  private running = 0;
  /** Lines that are committed and were not read. */
  private unread = 0;
  /** About how many bytes those take that were read and have not succeeded, and those that were not read. */
  private openBytes = 0;
  private unreadBytes = 0;
  private mayBeMore = false;
  /** Is `advance` about to be called? */
  private isAwake = false;
  /** Calls under way, also of what was forgotten since: on the same keys others wait for them. */
  private readonly calls = new Map<KeyIdentity, Promise<unknown>>();
  /** Counts how often all was forgotten. */
  private epoch = 0;

  constructor(context: EffectsContext) {
    this.context = context;
  }

  /** How many there are to do, as far as is known here. */
  get waiting(): number {
    return this.open + this.unread;
  }

  /** What commands are told if there are too many. */
  get refusal(): Refusal | null {
    const bytes = this.openBytes + this.unreadBytes;
    if (this.waiting < EFFECTS_WAITING_MAX && bytes < EFFECTS_WAITING_BYTES_MAX) return null;
    const message =
      `${this.waiting} calls of the keyspace's hook wait until earlier ones succeed: see the events "warning", ` +
      "and call again once they do";
    return new Refusal("COMMAND_FAILED", message);
  }

  /** Further lines are committed, which have brought so many bytes. */
  come(lines: number, bytes = 0): void {
    this.unread += lines;
    this.unreadBytes += bytes;
    this.mayBeMore = true;
    if (this.isAwake) return;
    this.isAwake = true;
    // Those of one entry are read together.
    queueMicrotask(() => {
      this.isAwake = false;
      this.advance();
    });
  }

  /** Begins anew: the log may have others, or another hook is to be called. */
  begin(): void {
    this.stop();
    this.come(0);
  }

  /** Calls nothing any more. */
  stop(): void {
    this.epoch++;
    this.all = [];
    this.done = 0;
    this.byKey.clear();
    this.ready = [];
    this.open = 0;
    this.running = 0;
    this.unread = 0;
    this.openBytes = 0;
    this.unreadBytes = 0;
    this.mayBeMore = false;
  }

  private advance(): void {
    const hasRoom = () => this.open < EFFECTS_READ_MAX && this.openBytes < EFFECTS_READ_BYTES_MAX;
    while (this.mayBeMore && hasRoom()) this.read();
    while (this.ready.length > 0 && this.running < EFFECTS_TOGETHER_MAX) {
      void this.run(this.ready.shift() as Effect);
    }
    this.note();
  }

  private read(): void {
    const { engine, group, told } = this.context;
    const bytes = engine.untold(group, told.hookedUpTo, this.all.length, READ_BYTES);
    const calls = bytes === null ? [] : readUntold(bytes);
    this.mayBeMore = calls.length > 0;
    this.unread = this.mayBeMore ? Math.max(0, this.unread - calls.length) : 0;
    const length = bytes?.length ?? 0;
    this.unreadBytes = this.mayBeMore ? Math.max(0, this.unreadBytes - length) : 0;
    this.open += calls.length;
    for (const call of calls) {
      const effect = {
        index: call.index,
        call,
        bytes: Math.ceil(length / calls.length),
        failures: 0,
      };
      this.openBytes += effect.bytes;
      this.all.push(effect);
      const identity = keyIdentity(call.key as Key);
      const others = this.byKey.get(identity);
      if (others !== undefined) {
        others.push(effect);
        continue;
      }
      this.byKey.set(identity, [effect]);
      this.ready.push(effect);
    }
  }

  private async run(effect: Effect): Promise<void> {
    const { epoch } = this;
    const call = effect.call as Untold;
    const identity = keyIdentity(call.key as Key);
    this.running++;
    await this.calls.get(identity)?.catch(() => undefined);
    if (epoch !== this.epoch) return;
    const observer = this.context.observer();
    const calling = (async () => observer?.effect?.(call))();
    this.calls.set(identity, calling);
    try {
      await calling;
    } catch (error) {
      observer?.hookFailed(error);
      if (epoch === this.epoch) this.repeat(effect);
      return;
    } finally {
      if (this.calls.get(identity) === calling) this.calls.delete(identity);
    }
    if (epoch !== this.epoch) return;
    this.running--;
    this.open--;
    this.openBytes -= effect.bytes;
    effect.call = null;
    const others = this.byKey.get(identity) as Effect[];
    others.shift();
    if (others[0] === undefined) this.byKey.delete(identity);
    else this.ready.push(others[0]);
    this.advance();
  }

  /** What is on other keys goes on meanwhile. */
  private repeat(effect: Effect): void {
    const { epoch } = this;
    this.running--;
    const pause = Math.min(HOOK_RETRY_MS_MIN * 2 ** effect.failures++, HOOK_RETRY_MS_MAX);
    setTimeout(() => {
      if (epoch !== this.epoch) return;
      this.ready.push(effect);
      this.advance();
    }, pause).unref();
    this.advance();
  }

  /** Has the log say up to which entry all have succeeded. */
  private note(): void {
    const { all } = this;
    while (all[this.done]?.call === null) this.done++;
    const next = all[this.done];
    // Of the last entry there may be more.
    if (this.done === 0 || (next === undefined && this.mayBeMore)) return;
    const upTo = next === undefined ? (all.at(-1) as Effect).index : next.index - 1;
    let count = this.done;
    while (count > 0 && (all[count - 1] as Effect).index > upTo) count--;
    if (count === 0) return;
    all.splice(0, count);
    this.done -= count;
    this.context.told.toldHook(upTo);
  }
}
