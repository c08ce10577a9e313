/** The interface through which a shard reports to a leader hook. */
import type { ChangeStamp } from "./module.ts";

/** A committed change, as delivered to a leader hook. */
export interface HookCall {
  readonly key: unknown;
  readonly argument: unknown;
  /** `undefined` for a command on all keys. */
  readonly ret: unknown;
  readonly before: unknown;
  readonly sizeBefore: number;
  readonly left: unknown;
  readonly sizeAfter: number;
  /** The previous value expired; no command ran. */
  readonly hasEnded: boolean;
  /** The alarm that caused the change, if any. */
  readonly alarm: string | null;
  readonly stamp?: ChangeStamp | undefined;
}

/** Receives a shard's events while this node leads it. It must not modify the shard. */
export interface ShardObserver {
  /** If `false`, calls to `committed` may be skipped. */
  readonly observesCommands?: boolean;
  /** A command took effect. Exceptions are passed to `hookFailed`. */
  committed(
    before: unknown,
    sizeBefore: number,
    key: unknown,
    argument: unknown,
    ret: unknown,
    after: unknown,
    sizeAfter: number,
  ): void;
  /** A value expired. Present only if a hook listens; exceptions go to `hookFailed`. */
  readonly expired?: ((value: unknown, size: number, key: unknown) => void) | undefined;
  /** An alarm fired. Present only if a hook listens; exceptions go to `hookFailed`. */
  readonly alarmFired?:
    | ((
        before: unknown,
        sizeBefore: number,
        key: unknown,
        name: string,
        after: unknown,
        sizeAfter: number,
      ) => void)
    | undefined;
  /**
   * Delivers an event to an `untilDone` hook, and is retried until it resolves. If present, the
   * command, expiry and alarm callbacks are not called; they only select the events to deliver.
   */
  readonly effect?: ((call: HookCall) => unknown) | undefined;
  /** If present, it replaces `effect`, and gets consecutive events of one key. */
  readonly effects?: ((calls: readonly HookCall[]) => unknown) | undefined;
  /** If present, events are logged with a stamp that has this source. */
  readonly stampSource?: string | undefined;
  /** Whether `effect` must not be called yet. The events stay pending for the next observer. */
  readonly isHeld?: boolean;
  /** This node's in-flight `effect` calls by key. Preserves order when a key changes shards. */
  readonly hookCallsInFlight?: Map<unknown, Promise<unknown>>;
  /** A query ran on an existing key. Must not throw. */
  answered?(value: unknown, size: number, key: unknown, argument: unknown, ret: unknown): void;
  /** `committed` threw. */
  hookFailed(error: unknown): void;
}
