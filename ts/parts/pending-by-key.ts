/** Per-key ordering of asynchronous operations. */

/** Tracks each key's last pending operation, so that the next one can wait for it. */
export class PendingByKey {
  private readonly byKey = new Map<string, Promise<unknown>>();

  /** Returns the key's last pending operation, if any. */
  last(key: string): Promise<unknown> | undefined {
    return this.byKey.get(key);
  }

  /** Resolves once the operations that are pending now have settled, if there are any. */
  all(): Promise<unknown> | undefined {
    return this.byKey.size === 0 ? undefined : Promise.allSettled(this.byKey.values());
  }

  /** Registers an operation, which must not settle before the previous one. */
  add(key: string, work: Promise<unknown>): void {
    const { byKey } = this;
    const forget = () => byKey.get(key) === work && byKey.delete(key);
    byKey.set(key, work);
    work.then(forget, forget);
  }
}
