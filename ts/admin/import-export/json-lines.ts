/** Reads records from a JSON Lines stream. */
import { constants } from "node:buffer";
import { getBOMEncoding } from "@exodus/bytes/encoding-browser.js";
import { RaftKVError } from "../../base/errors.ts";
import { decodeText } from "../input.ts";
import type { ImportSource, RecordSink } from "./import.ts";
import { checkRecordStart, parseRecord } from "./record.ts";

const LINE_FEED = 0x0a;
/** A line must fit in a string. */
const LINE_BYTES_MAX: number = constants.MAX_STRING_LENGTH;
/** The beginning of a longer line is checked before the rest is read. */
const LINE_START_BYTES: number = 256 * 1024;

/**
 * An import source for UTF-8 text, or UTF-16 text with a byte order mark. It accepts CRLF and blank
 * lines, holds one line at a time, and stops at the first invalid one.
 */
export class JsonLinesSource implements ImportSource {
  private readonly input: AsyncIterable<Buffer>;
  private readonly name: string;
  private readonly bytesTotal: number | undefined;
  private bytesRead = 0;
  /** The number of the line that is being read. */
  private line = 1;

  /** `name` stands for the input in errors. */
  constructor(input: AsyncIterable<Buffer>, name: string, bytesTotal?: number) {
    this.input = input;
    this.name = name;
    this.bytesTotal = bytesTotal;
  }

  get done(): number | undefined {
    return this.bytesTotal ? this.bytesRead / this.bytesTotal : undefined;
  }

  async *readInto(sink: RecordSink): AsyncGenerator<void, void, undefined> {
    let pending: Buffer[] = [];
    let pendingBytes = 0;
    for await (const bytes of this.asUtf8()) {
      let start = 0;
      for (let end = bytes.indexOf(LINE_FEED); end >= 0; end = bytes.indexOf(LINE_FEED, start)) {
        const tail = bytes.subarray(start, end);
        this.take(pendingBytes === 0 ? tail : Buffer.concat([...pending, tail]), sink);
        if (pending.length > 0) [pending, pendingBytes] = [[], 0];
        start = end + 1;
      }
      pending.push(bytes.subarray(start));
      const wasShort = pendingBytes <= LINE_START_BYTES;
      pendingBytes += bytes.length - start;
      if (wasShort && pendingBytes > LINE_START_BYTES) {
        this.atLine(() => checkRecordStart(Buffer.concat(pending).toString().trim()));
      }
      if (pendingBytes > LINE_BYTES_MAX) throw this.tooLong();
      yield;
    }
    this.take(Buffer.concat(pending), sink);
  }

  private take(bytes: Buffer, sink: RecordSink): void {
    if (bytes.length > LINE_BYTES_MAX) throw this.tooLong();
    this.atLine(() => {
      // This also drops a CR, and byte order marks, which concatenated files have on any line.
      const text = decodeText(bytes, "the text").trim();
      if (text !== "") sink(parseRecord(text, Date.now()));
    });
    this.line++;
  }

  /** Adds the position to the errors of `read`. */
  private atLine(read: () => void): void {
    try {
      read();
    } catch (error) {
      if (!(error instanceof RaftKVError)) throw error;
      const isEncoding = error.code === "DATA_CORRUPTED";
      throw this.invalid(isEncoding ? "$encoded is damaged: export the key again" : error.message);
    }
  }

  /**
   * Converts UTF-16, which is what `>` writes in Windows PowerShell. UTF-8 is decoded line by line,
   * so that an error names its line.
   */
  private async *asUtf8(): AsyncGenerator<Buffer, void, undefined> {
    let head: Buffer | null = Buffer.alloc(0);
    let decoder: InstanceType<typeof TextDecoder> | undefined;
    const convert = (bytes: Buffer, stream: boolean) => {
      try {
        return decoder === undefined ? bytes : Buffer.from(decoder.decode(bytes, { stream }));
      } catch {
        throw this.invalid("the text from here on is not valid UTF-16");
      }
    };
    for await (let bytes of this.input) {
      this.bytesRead += bytes.length;
      if (head !== null) {
        head = Buffer.concat([head, bytes]);
        if (head.length < 2) continue;
        const encoding = getBOMEncoding(head) ?? "utf-8";
        if (encoding !== "utf-8") decoder = new TextDecoder(encoding, { fatal: true });
        [bytes, head] = [head, null];
      }
      yield convert(bytes, true);
    }
    yield convert(head ?? Buffer.alloc(0), false);
  }

  private tooLong(): RaftKVError {
    return this.invalid(`the line is longer than ${LINE_BYTES_MAX} bytes`);
  }

  private invalid(problem: string): RaftKVError {
    return new RaftKVError("INVALID_ARGUMENT", `${this.name}, line ${this.line}: ${problem}`);
  }
}
