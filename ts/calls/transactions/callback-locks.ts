/** Orders the callbacks of a reserved batch on the keys that they have in common. */
import type { PlannedKey } from "./plan.ts";

interface Request {
  readonly keys: readonly PlannedKey[];
  readonly grant: () => void;
}

/**
 * A callback takes its keys all at once, as soon as they are free, so those on other keys pass one
 * that waits. This only saves work: the commit checks that each started from its predecessor's draft.
 */
export class CallbackLocks<Owner> {
  private readonly owners = new Map<PlannedKey, Owner>();
  /** Oldest first. */
  private readonly waiting = new Map<Owner, Request>();

  /** Resolves when the owner has the keys or has left, or at once if waiting could deadlock. */
  acquire(owner: Owner, keys: readonly PlannedKey[]): Promise<void> {
    return new Promise((grant) => {
      if (this.waiting.has(owner)) return grant();
      this.waiting.set(owner, { keys, grant });
      this.grantIfFree(owner);
    });
  }

  /** Takes a further key, unless its owner is waiting too, perhaps for this one. */
  acquireFurther(owner: Owner, key: PlannedKey): Promise<void> | undefined {
    const other = this.owners.get(key);
    const mayWait = other === undefined || (other !== owner && !this.waiting.has(other));
    return mayWait ? this.acquire(owner, [key]) : undefined;
  }

  release(owner: Owner): void {
    this.waiting.get(owner)?.grant();
    this.waiting.delete(owner);
    for (const [key, other] of this.owners) if (other === owner) this.owners.delete(key);
    for (const other of this.waiting.keys()) this.grantIfFree(other);
  }

  private grantIfFree(owner: Owner): void {
    const { keys, grant } = this.waiting.get(owner) as Request;
    if (keys.some((key) => this.owners.has(key))) return;
    for (const key of keys) this.owners.set(key, owner);
    this.waiting.delete(owner);
    grant();
  }
}
