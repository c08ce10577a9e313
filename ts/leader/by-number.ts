/**
 * What is kept for requests on one key, by their numbers. They come and go in any order, and the lowest counts.
 * A burst may leave a hundred thousand: a sorted array would move all of them for each.
 */

/** See the head of this file. */
export class ByNumber<T> {
  private readonly items = new Map<number, T>();
  /** A binary heap of their numbers. Below its top it may have some that are gone, or twice. */
  private heap: number[] = [];

  /** Are there none? */
  get isEmpty(): boolean {
    return this.items.size === 0;
  }

  /** The lowest number; without any, infinity. */
  get lowest(): number {
    return this.at(0);
  }

  /** What has that number. */
  get first(): T | undefined {
    return this.items.get(this.lowest);
  }

  /** Keeps something, unless its number is here. */
  add(number: number, item: T): void {
    if (this.items.has(number)) return;
    this.items.set(number, item);
    let place = this.heap.length;
    for (; place > 0 && this.at((place - 1) >> 1) > number; place = (place - 1) >> 1) {
      this.heap[place] = this.at((place - 1) >> 1);
    }
    this.heap[place] = number;
  }

  /** Takes a number out, if it is here. */
  delete(number: number): void {
    const { items, heap } = this;
    if (!items.delete(number)) return;
    while (heap.length > 0 && !items.has(this.lowest)) this.dropTop();
    if (heap.length > 2 * items.size) this.heap = [...items.keys()].sort((a, b) => a - b);
  }

  private dropTop(): void {
    const last = this.heap.pop() as number;
    for (let place = 0; place < this.heap.length; ) {
      const left = 2 * place + 1;
      const lower = this.at(left + 1) < this.at(left) ? left + 1 : left;
      this.heap[place] = Math.min(last, this.at(lower));
      if (last <= this.at(lower)) return;
      place = lower;
    }
  }

  private at(place: number): number {
    return this.heap[place] ?? Number.POSITIVE_INFINITY;
  }
}
