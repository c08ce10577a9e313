/** Renders a stored value as text of bounded length, in a notation close to JavaScript's. */
import { objectKind } from "./kind.ts";

/** The size and layout of a preview. Field names are wire format. */
export interface PreviewOptions {
  readonly charactersMax: number;
  /** Puts each element of an object or collection on its own line. */
  readonly isIndented: boolean;
}

/** The beginning of a value's text. Field names are wire format. */
export interface Preview {
  readonly text: string;
  readonly isTruncated: boolean;
}

/** Bounds the work, whatever another process asks for. */
const CHARACTERS_MAX = 1024 * 1024;
/** Protects the stack: shared references can nest deeper than any stored value. */
const DEPTH_MAX = 100;
/** Converting a longer bigint to decimal would block the event loop. */
const DECIMAL_BIGINT_END = 1n << 65_536n;
const IDENTIFIER = /^[A-Za-z_$][\w$]*$/;

/**
 * Distinguishes every type that the value codec stores, which JSON does not. Stops at the limit,
 * so a value with many shared references is never expanded in full.
 */
export function previewOf(value: unknown, options: PreviewOptions): Preview {
  const charactersMax = Math.max(0, Math.min(options.charactersMax, CHARACTERS_MAX)) || 0;
  const writer = new PreviewWriter({ ...options, charactersMax });
  writer.value(value);
  const { text, isFull } = writer;
  if (!isFull) return { text, isTruncated: writer.isTooDeep };
  const kept = text.slice(0, charactersMax).replace(/[\ud800-\udbff]$/, "");
  return { text: kept, isTruncated: true };
}

class PreviewWriter {
  text = "";
  isTooDeep = false;
  private readonly options: PreviewOptions;
  private readonly ancestors = new Set<object>();

  constructor(options: PreviewOptions) {
    this.options = options;
  }

  get isFull(): boolean {
    return this.text.length > this.options.charactersMax;
  }

  value(value: unknown): void {
    if (typeof value === "string") this.text += this.quoted(value);
    else if (typeof value === "bigint") this.text += bigintText(value);
    else if (typeof value !== "object" || value === null) {
      this.text += Object.is(value, -0) ? "-0" : String(value);
    } else if (this.ancestors.has(value)) this.text += "<circular>";
    else if (this.ancestors.size >= DEPTH_MAX) {
      this.isTooDeep = true;
      this.text += "…";
    } else {
      this.ancestors.add(value);
      this.object(value);
      this.ancestors.delete(value);
    }
  }

  private object(value: object): void {
    const kind = objectKind(value);
    if (Array.isArray(value)) this.array(value);
    else if (kind === "map") {
      const map = value as Map<unknown, unknown>;
      this.list(`Map(${map.size}) {`, map, "}", ([key, part]) => {
        this.value(key);
        this.text += " => ";
        this.value(part);
      });
    } else if (kind === "set") {
      const set = value as Set<unknown>;
      this.list(`Set(${set.size}) {`, set, "}", (part) => this.value(part));
    } else if (kind === "date") {
      this.text += `Date(${(value as Date).toJSON() ?? "invalid"})`;
    } else if (kind === "regexp") {
      const { source, flags } = value as RegExp;
      this.text += `/${source.slice(0, this.options.charactersMax)}/${flags}`;
    } else if (kind === "error") this.error(value as Error);
    else if (kind === "boxed") {
      this.text += `${tagOf(value)}(`;
      this.value(value.valueOf());
      this.text += ")";
    } else if (kind === "arrayBuffer") this.bytes(value, new Uint8Array(value as ArrayBuffer));
    else if (kind === "bytes" || value instanceof DataView) {
      const { buffer, byteOffset, byteLength } = value as ArrayBufferView;
      this.bytes(value, new Uint8Array(buffer, byteOffset, byteLength));
    } else if (kind === "view") {
      const numbers = value as Float64Array;
      this.list(`${tagOf(value)}(${numbers.length}) [`, numbers, "]", (part) => this.value(part));
    } else this.properties(value, Object.keys(value));
  }

  private array(array: readonly unknown[]): void {
    this.list("[", array.keys(), "]", (at) => {
      if (at in array) this.value(array[at]);
      else this.text += "<empty>";
    });
  }

  private error(error: Error): void {
    this.text += `${String(error.name)}(${this.quoted(String(error.message))})`;
    const names = new Set(Object.keys(error));
    if (Object.hasOwn(error, "cause")) names.add("cause");
    if (names.size === 0) return;
    this.text += " ";
    this.properties(error, names);
  }

  private bytes(owner: object, bytes: Uint8Array): void {
    const shown = bytes.subarray(0, this.options.charactersMax);
    const digits = Array.from(shown, (byte) => byte.toString(16).padStart(2, "0"));
    const name = Buffer.isBuffer(owner) ? "Buffer" : tagOf(owner);
    this.text += `${name}(${bytes.length}) <${digits.join(" ")}>`;
  }

  private properties(object: object, names: Iterable<string>): void {
    this.list("{", names, "}", (name) => {
      const isBare = name.length <= this.options.charactersMax && IDENTIFIER.test(name);
      this.text += `${isBare ? name : this.quoted(name)}: `;
      this.value(Reflect.get(object, name));
    });
  }

  private list<T>(open: string, items: Iterable<T>, close: string, write: (item: T) => void): void {
    const { isIndented } = this.options;
    const margin = close === "}" ? " " : "";
    const newLine = (depth: number) => `\n${"  ".repeat(depth)}`;
    let isEmpty = true;
    this.text += open;
    for (const item of items) {
      if (this.isFull) return;
      if (!isEmpty) this.text += ",";
      if (isIndented) this.text += newLine(this.ancestors.size);
      else this.text += isEmpty ? margin : " ";
      isEmpty = false;
      write(item);
    }
    if (!isEmpty) this.text += isIndented ? newLine(this.ancestors.size - 1) : margin;
    this.text += close;
  }

  private quoted(text: string): string {
    return JSON.stringify(text.slice(0, this.options.charactersMax));
  }
}

function bigintText(value: bigint): string {
  const magnitude = value < 0n ? -value : value;
  if (magnitude < DECIMAL_BIGINT_END) return `${value}n`;
  return `${value < 0n ? "-" : ""}0x${magnitude.toString(16)}n`;
}

/** The name of a built-in class, such as `Float64Array`. */
function tagOf(value: object): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}
