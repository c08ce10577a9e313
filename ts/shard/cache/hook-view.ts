/** The values that a hook receives for a chunked value. */
import type { ValueChunk } from "../format/entry.ts";
import type { ChunkedValue } from "./chunked-value.ts";

/** Up to this many Map entries, each hook call gets Maps that nothing changes afterwards. */
export const HOOK_COPY_ENTRIES_MAX = 4_096;
/** Counted per copied entry towards a batch's size, which bounds the time that its copies take. */
const COPY_BYTES_PER_ENTRY = 16;

/**
 * Follows a chunked value command by command, for its hook.
 *
 * Copying a larger value for each call would take milliseconds, however small the change. Its
 * `before` and `after` are therefore two lasting copies, one patch apart, which the next call reuses.
 */
export class HookView {
  private readonly current: ChunkedValue;
  /** The copy of a small value that was last handed out. */
  private copy: unknown;
  /** For a large value, the last `before` and the patch that it lacks. */
  private previous: { value: ChunkedValue; lacks: readonly ValueChunk[] } | undefined;

  /** Takes ownership of `value`. */
  constructor(value: ChunkedValue) {
    this.current = value;
  }

  /** The value after the last patch. */
  get value(): unknown {
    if (!this.isCopied) return this.current.root;
    this.copy ??= this.current.plainCopy();
    return this.copy;
  }

  /** The cost of the next patch's copy, in the unit of a batch's size. */
  get copyBytes(): number {
    return this.isCopied ? this.current.entries * COPY_BYTES_PER_ENTRY : 0;
  }

  /** Applies a command's patch, and returns the values before and after it. */
  follow(chunks: readonly ValueChunk[]): [before: unknown, after: unknown] {
    const { current, previous } = this;
    if (this.isCopied) {
      this.previous = undefined;
    } else {
      previous?.value.follow(previous.lacks);
      this.previous = { value: previous?.value ?? current.follower(), lacks: chunks };
    }
    const before = this.previous === undefined ? this.value : this.previous.value.root;
    current.follow(chunks);
    this.copy = undefined;
    return [before, this.value];
  }

  private get isCopied(): boolean {
    return this.current.entries <= HOOK_COPY_ENTRIES_MAX;
  }
}
