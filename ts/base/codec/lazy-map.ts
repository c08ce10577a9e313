/**
 * A Map that copies its entries only when it has to. Copying at once makes a command on a Map of
 * 10,000 entries about 15 times as expensive, if its hook looks up one entry.
 */
import { RaftKVError } from "../errors.ts";
import { ignorePrivateFields } from "./private-state.ts";

/** The unchanging content of a `LazyMap`. */
export interface MapSource {
  readonly size: number;
  /** Whether lookups have by now cost as much as a copy. */
  readonly isSlow: boolean;
  /** An entry's value, or `undefined` if there is no such entry. */
  find(key: unknown): { readonly value: unknown } | undefined;
  entries(): Iterable<readonly [key: unknown, value: unknown]>;
}

/** Structured clone bypasses a Map's methods. It finds this entry instead of an empty Map. */
const PLACEHOLDER: object = {
  get notCopied(): never {
    throw new RaftKVError(
      "DATA_CLONE",
      "A large Map that a hook received has not been copied yet. Pass copyValue(value) instead of the value.",
    );
  },
};

/** Answers lookups from its source. Any other use first fills it, which makes it an ordinary Map. */
export class LazyMap extends Map<unknown, unknown> {
  #source: MapSource | null;

  static {
    ignorePrivateFields(LazyMap);
    const { prototype } = LazyMap;
    Object.defineProperty(prototype, "constructor", { value: Map, writable: true });
    // Node.js's inspection and deep comparison read the tag before they bypass the methods.
    Object.defineProperty(prototype, Symbol.toStringTag, {
      get(this: object): string {
        LazyMap.fill(this);
        return "Map";
      },
    });
    // By reflection, to include the methods of later Node.js versions.
    for (const name of Reflect.ownKeys(Map.prototype)) {
      if (Object.hasOwn(prototype, name)) continue;
      const method = Reflect.get(Map.prototype, name) as (...args: unknown[]) => unknown;
      Object.defineProperty(prototype, name, {
        writable: true,
        value(this: object, ...args: unknown[]): unknown {
          LazyMap.fill(this);
          return method.apply(this, args);
        },
      });
    }
  }

  constructor(source: MapSource) {
    super();
    this.#source = source;
    Map.prototype.set.call(this, PLACEHOLDER, PLACEHOLDER);
  }

  /** Must precede any access through `Map.prototype`. Does nothing for other objects. */
  static fill(map: object): void {
    if (!(#source in map) || map.#source === null) return;
    const entries = map.#source.entries();
    map.#source = null;
    Map.prototype.clear.call(map);
    for (const [key, value] of entries) Map.prototype.set.call(map, key, value);
  }

  override get size(): number {
    return this.#source?.size ?? super.size;
  }

  override has(key: unknown): boolean {
    const source = this.#sourceForLookup();
    return source === null ? super.has(key) : source.find(key) !== undefined;
  }

  override get(key: unknown): unknown {
    const source = this.#sourceForLookup();
    return source === null ? super.get(key) : source.find(key)?.value;
  }

  #sourceForLookup(): MapSource | null {
    if (this.#source?.isSlow) LazyMap.fill(this);
    return this.#source;
  }
}
