/** Isolation between successive keyspaces or groups of the same name. */
import type { Ids } from "../calls.ts";
import type { Owner } from "../virtual-time.ts";

/**
 * Checks that no data leaks between registrations, that a removed one is not seen after a later
 * one, and that only a missing one is reported missing. Ids start with the number of their target
 * registration.
 */
export class Registrations {
  /** The currently committed registration, or -1. */
  readonly present: () => number;
  /** The latest registration that has responded to a client. */
  private latest = 0;
  private readonly openings = new WeakMap<Owner, number>();
  private readonly acknowledged = new Map<string, string[]>();
  private readonly forgetful = new Set<number>();
  private readonly seen = new Set<string>();
  private readonly notApplied = new Set<string>();

  constructor(present: () => number) {
    this.present = present;
  }

  /** Call before a request. The returned function says whether "not found" is a valid result. */
  mayMiss(owner: Owner, known: number): () => boolean {
    const before = this.present();
    const isBehind = known !== before && this.openings.get(owner) !== before;
    return () => before < 0 || isBehind || this.present() !== before;
  }

  /** A process has opened this registration. */
  opened(owner: Owner, number: number): void {
    this.openings.set(owner, number);
  }

  /** Records that the current registration was in memory and all its nodes crashed. */
  lost(): void {
    this.forgetful.add(this.present());
  }

  /** Call before a removal, and call the returned function once it succeeds. */
  beginRemoval(): () => void {
    const before = this.present();
    return () => {
      if (before > 0 && this.present() === before) throw new Error(`${before} is not removed`);
    };
  }

  /** Sends a command and checks its outcome. */
  async command(key: string, id: string, call: () => Promise<unknown>): Promise<void> {
    const { latest } = this;
    try {
      await call();
    } catch (error) {
      if ((error as { outcome?: string }).outcome !== "not applied") throw error;
      if (this.seen.has(id)) throw new Error(`${id} was seen, and is reported as not applied`);
      this.notApplied.add(id);
      throw error;
    }
    const number = this.numberOf([id]);
    // A node that knew no registration has looked up the current one.
    if (number === 0) return;
    if (number < latest) throw new Error(`${id} is acknowledged behind a call of ${latest}`);
    this.latest = Math.max(this.latest, number);
    const name = `${number}/${key}`;
    this.acknowledged.set(name, [...(this.acknowledged.get(name) ?? []), id]);
  }

  /** Call before a query. The returned function checks its result. */
  beginQuery(key: string): (found: Ids) => void {
    const { latest } = this;
    const before = this.acknowledged.get(`${latest}/${key}`) ?? [];
    return (found) => {
      const number = this.observe(found);
      if (number !== 0 && number < latest) throw new Error(`${found} is seen behind ${latest}`);
      const missing = before.find((id) => !found.includes(id));
      const isSame = number === latest || this.present() === latest;
      if (isSame && !this.forgetful.has(latest) && missing !== undefined)
        throw new Error(`a query of ${key} missed ${missing}`);
      this.latest = Math.max(this.latest, number);
    };
  }

  /** Records ids that were observed together. Returns their registration, or 0. */
  observe(ids: Ids): number {
    for (const id of ids) {
      if (this.notApplied.has(id)) throw new Error(`${id} was reported as not applied`);
      this.seen.add(id);
    }
    return this.numberOf(ids);
  }

  /** The one registration that these ids or keys name, 0 if they name none. */
  numberOf(ids: Ids): number {
    const named = ids.filter((id) => /^\d+\//.test(id));
    const numbers = [...new Set(named.map((id) => Number.parseInt(id, 10)))];
    if (numbers.length > 1) throw new Error(`registrations ${numbers} are seen together: ${ids}`);
    return numbers[0] ?? 0;
  }
}
