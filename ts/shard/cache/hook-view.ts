/** The values that a hook receives for a chunked value. */
import type { ValueChunk } from "../format/entry.ts";
import type { ChunkedValue } from "./chunked-value.ts";
import { MapHistory } from "./map-history.ts";
import { WatchedMap } from "./watched-map.ts";

/** Up to this many Map entries, a hook's Maps are copied at once. */
export const HOOK_COPY_ENTRIES_MAX = 4_096;
/** Counted per copied entry towards a batch's size, which bounds the time that its copies take. */
const COPY_BYTES_PER_ENTRY = 16;
/** The approximate memory of an undo record's entry, besides its content. */
const UNDO_BYTES = 64;

/**
 * Follows a chunked value command by command, for its hook. The values that it hands out never
 * change.
 *
 * Copying a larger value for each call would take milliseconds, however small the change. Its Maps
 * are therefore versions of a `MapHistory`, which are copied only if the hook needs all entries.
 */
export class HookView {
  private current: ChunkedValue;
  private readonly histories = new Map<WatchedMap, MapHistory>();
  /** The size of the patches in `histories`. */
  private historyBytes = 0;
  /** The read-only copies that were last handed out, until the next patch. */
  private readonly copies = new Map<WatchedMap, WatchedMap>();

  /** Takes ownership of `value`. */
  constructor(value: ChunkedValue) {
    this.current = value;
  }

  /** The value after the last patch. Only its read-only parts are shared between calls. */
  get value(): unknown {
    const { isCopied, copies } = this;
    return this.current.withMaps((map) =>
      isCopied
        ? copies.getOrInsertComputed(map, WatchedMap.readOnlyCopy)
        : this.historyOf(map).version(),
    );
  }

  /** The cost of the next patch's copy, in the unit of a batch's size. */
  get copyBytes(): number {
    return this.isCopied ? this.current.entries * COPY_BYTES_PER_ENTRY : 0;
  }

  /** Applies a command's patch, and returns the values before and after it. */
  follow(chunks: readonly ValueChunk[]): [before: unknown, after: unknown] {
    const before = this.value;
    if (this.historyBytes > this.current.entries * UNDO_BYTES) this.startNewHistories();
    this.current.follow(chunks, (map, number, entry) => this.historyOf(map).follow(number, entry));
    for (const [, content] of chunks) this.historyBytes += UNDO_BYTES + (content?.length ?? 0);
    this.copies.clear();
    return [before, this.value];
  }

  /** A version that a hook keeps would otherwise retain every later change. */
  private startNewHistories(): void {
    this.current = this.current.follower();
    this.histories.clear();
    this.historyBytes = 0;
  }

  private historyOf(map: WatchedMap): MapHistory {
    return this.histories.getOrInsertComputed(map, () => new MapHistory(map));
  }

  private get isCopied(): boolean {
    return this.current.entries <= HOOK_COPY_ENTRIES_MAX;
  }
}
