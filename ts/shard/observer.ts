/** Something that took effect, as a hook is told of it. */
export interface HookCall {
  readonly key: unknown;
  readonly argument: unknown;
  /** `undefined` for a command on all keys. */
  readonly ret: unknown;
  readonly before: unknown;
  readonly sizeBefore: number;
  readonly left: unknown;
  readonly sizeAfter: number;
  /** No command did it: the life of the value before has ended. */
  readonly hasEnded: boolean;
  /** The name of the alarm that did it, if one did. */
  readonly alarm: string | null;
}

/** What the host is told of while this node leads a shard; it may not touch the machine. */
export interface ShardObserver {
  /** `false`: it need not be told of commands. */
  readonly hearsCommands?: boolean;
  /** A command took effect. What this throws goes to `hookFailed`. */
  committed(
    before: unknown,
    sizeBefore: number,
    key: unknown,
    argument: unknown,
    ret: unknown,
    after: unknown,
    sizeAfter: number,
  ): void;
  /** The life of a value has ended; only where somebody wants to hear of that. As `committed`. */
  readonly expired?: ((value: unknown, size: number, key: unknown) => void) | undefined;
  /** An alarm has changed a value; only where somebody wants to hear of that. As `committed`. */
  readonly rang?:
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
   * Does what is to follow; called again until it resolves. Where it is there, `committed`, `expired` and `rang`
   * are not called, and only say what is to be told of.
   */
  readonly effect?: ((call: HookCall) => unknown) | undefined;
  /** Such calls that are under way on this node, by their keys: a key that moves to another shard keeps its order. */
  readonly effectsUnderWay?: Map<unknown, Promise<unknown>>;
  /** A query was answered from a key's value. Throws nothing. */
  answered?(value: unknown, size: number, key: unknown, argument: unknown, ret: unknown): void;
  /** `committed` threw. */
  hookFailed(error: unknown): void;
  /** Statistics may have changed: where thresholds are looked at. Called with every command. */
  changed(): void;
}
