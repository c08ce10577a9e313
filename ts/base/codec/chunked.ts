/** Encodes chunked values, whose large Maps are stored entry by entry. */
import { Encoding, encode } from "./encoder.ts";
import { Reader } from "./reader.ts";
import { readValue, toCloneError } from "./value.ts";
import type { Writer } from "./writer.ts";

/** A Map whose entries were left out. */
export interface MapLocation {
  readonly map: Map<unknown, unknown>;
  /** Where its entries would begin, counted from the beginning of the value. */
  readonly at: number;
  readonly depth: number;
}

/**
 * Encodes selected Maps' entries separately from the rest of a value. Spliced together in order,
 * the outputs equal that of `writeValue`.
 */
export class ChunkedEncoding {
  private readonly encoding = new Encoding();

  /** Whether an object occurs twice. Only an unchunked encoding preserves that. */
  get hasReferences(): boolean {
    return this.encoding.seen.shared;
  }

  /**
   * Writes a value without the entries of the Maps that `isChunked` selects; returns their offsets.
   */
  writeRest(
    w: Writer,
    value: unknown,
    isChunked: (map: Map<unknown, unknown>) => boolean,
  ): MapLocation[] {
    const { encoding } = this;
    const start = w.length;
    const places: MapLocation[] = [];
    encoding.omitEntries = (map, at, depth) => {
      if (!isChunked(map)) return false;
      places.push({ map, at: at - start, depth });
      return true;
    };
    this.write(w, value, 0);
    encoding.omitEntries = null;
    return places;
  }

  /** Writes an entry of a Map at this depth. */
  writeEntry(w: Writer, key: unknown, value: unknown, depth: number): void {
    this.write(w, key, depth + 1);
    this.write(w, value, depth + 1);
  }

  private write(w: Writer, value: unknown, depth: number): void {
    try {
      encode(w, value, this.encoding, depth);
    } catch (error) {
      throw toCloneError(value, error);
    }
  }
}

/** Decodes the output of `writeRest`, inserting the Maps at their offsets. */
export function readRest(
  bytes: Uint8Array,
  places: readonly number[],
  maps: readonly Map<unknown, unknown>[],
): unknown {
  const reader = new Reader(bytes);
  reader.externalMaps = { places, maps, next: 0 };
  return readValue(reader);
}

/** Decodes a Map entry. */
export function readEntry(bytes: Uint8Array): [unknown, unknown] {
  const reader = new Reader(bytes);
  return [readValue(reader), readValue(reader)];
}
