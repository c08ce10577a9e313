/** Tracks visited objects, to preserve shared references and cycles. */

const LINEAR_SEARCH_MAX = 16;
const NOTHING: object = {};
const NONE: readonly object[] = new Array<object>(LINEAR_SEARCH_MAX).fill(NOTHING);

/** Numbers objects in visiting order. The first few are found by linear search, without a Map. */
export class SeenObjects {
  /** Whether any object was visited twice. */
  shared = false;
  private count = 0;
  private readonly first: object[] = NONE.slice();
  private rest: Map<object, number> | null = null;

  /** Returns the number of a previously visited object. Otherwise records it and returns -1. */
  visit(object: object): number {
    const count = this.count;
    const first = this.first;
    const few = Math.min(count, LINEAR_SEARCH_MAX);
    for (let i = 0; i < few; i++) {
      if (first[i] === object) return this.again(i);
    }
    if (count < LINEAR_SEARCH_MAX) {
      first[count] = object;
    } else {
      this.rest ??= new Map();
      const number = this.rest.get(object);
      if (number !== undefined) return this.again(number);
      this.rest.set(object, count);
    }
    this.count = count + 1;
    return -1;
  }

  /** Consumes a number for an object that is never referenced again. */
  skip(): void {
    this.count++;
  }

  /** Forgets all objects, and does not keep them alive. */
  clear(): void {
    const few = Math.min(this.count, LINEAR_SEARCH_MAX);
    for (let i = 0; i < few; i++) this.first[i] = NOTHING;
    this.count = 0;
    this.rest = null;
    this.shared = false;
  }

  private again(number: number): number {
    this.shared = true;
    return number;
  }
}
