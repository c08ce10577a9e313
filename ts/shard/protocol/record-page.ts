/** Reads the engine's page of a listing, which is also wire format (docs/internals/boundary.md). */
import { Reader } from "../../base/codec/reader.ts";
import { readValue } from "../../base/codec/value.ts";
import { readStored } from "../module/alarms.ts";
import { ALARM } from "../module/expiry.ts";

/** The length of a page without entries and without a bound at which to resume. */
export const EMPTY_PAGE_BYTES = 8;
/** An entry starts with the key's hash and fingerprint. */
const HASH_BYTES = 8;
const LENGTH_BYTES = 4;
/** Offsets in a record. */
const RECORD = { due: 16, value: 28 } as const;

/** Finds a page's entries by their position in it, and decodes only the parts that are asked for. */
export class RecordPage {
  readonly bytes: Buffer;
  /** The exclusive end of the hashes that the page covers. */
  readonly end: number;
  /** If more keys may follow, the bound that replaces the one at which the scan began. */
  readonly resume: string | null;
  private readonly view: DataView;
  private readonly reader: Reader;
  /** The offset of each entry's ordered key, key and record, all of which start with their length. */
  private readonly items: number[] = [];

  constructor(bytes: Buffer) {
    this.bytes = bytes;
    this.view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    this.reader = new Reader(bytes);
    this.end = this.view.getUint32(0, true);
    this.resume = this.text(LENGTH_BYTES) || null;
    for (let at = this.after(LENGTH_BYTES); at < bytes.length;) {
      const key = this.after(at + HASH_BYTES);
      const record = this.after(key);
      this.items.push(at + HASH_BYTES, key, record);
      at = this.after(record);
    }
  }

  get count(): number {
    return this.items.length / 3;
  }

  /** The ordered key, or the entry of a declared index. */
  ordered(entry: number): string {
    return this.text(this.item(entry, 0));
  }

  hash(entry: number): number {
    return this.view.getUint32(this.item(entry, 0) - HASH_BYTES, true);
  }

  fingerprint(entry: number): number {
    return this.view.getInt32(this.item(entry, 0) - HASH_BYTES / 2, true);
  }

  encodedKey(entry: number): Buffer {
    return this.slice(this.item(entry, 1));
  }

  /** It is empty if the value is chunked. */
  record(entry: number): Buffer {
    return this.slice(this.item(entry, 2));
  }

  /** The key as an application's own copy. */
  key(entry: number): unknown {
    this.reader.at = this.item(entry, 1) + LENGTH_BYTES;
    return readValue(this.reader);
  }

  /** The value, which must not be chunked. */
  value(entry: number): unknown {
    this.reader.at = this.item(entry, 2) + LENGTH_BYTES + RECORD.value;
    return readStored(this.reader).value;
  }

  /** Whether the page has every value, no alarm, and no key that expires by `time`. */
  isPlainUntil(time: number): boolean {
    for (let entry = 0; entry < this.count; entry++) {
      const at = this.item(entry, 2);
      if (this.view.getUint32(at, true) === 0) return false;
      const due = this.view.getFloat64(at + LENGTH_BYTES + RECORD.due, true);
      if (due !== 0 && (due <= time || due >= ALARM)) return false;
    }
    return true;
  }

  private item(entry: number, part: 0 | 1 | 2): number {
    return this.items[3 * entry + part] as number;
  }

  private after(item: number): number {
    return item + LENGTH_BYTES + this.view.getUint32(item, true);
  }

  private text(item: number): string {
    return this.bytes.toString("latin1", item + LENGTH_BYTES, this.after(item));
  }

  private slice(item: number): Buffer {
    return this.bytes.subarray(item + LENGTH_BYTES, this.after(item));
  }
}
