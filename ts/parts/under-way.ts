/** The last work on each key that has not ended: later work on that key goes behind it. */

/** See the head of this file. */
export class UnderWay {
  private readonly byKey = new Map<string, Promise<unknown>>();

  /** `undefined`: nothing has to be waited for. */
  last(key: string): Promise<unknown> | undefined {
    return this.byKey.get(key);
  }

  /** Work has begun that does not end before the last one. */
  add(key: string, work: Promise<unknown>): void {
    const { byKey } = this;
    const forget = () => byKey.get(key) === work && byKey.delete(key);
    byKey.set(key, work);
    work.then(forget, forget);
  }
}
