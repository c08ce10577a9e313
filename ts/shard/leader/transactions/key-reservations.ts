/** The keys that coordinators hold on a leader between their requests. */
import type { CachedKey } from "../../cache/cached-key.ts";
import type { KeyQueues } from "../write/key-queues.ts";

/** A reservation that is not renewed for this long has lost its coordinator. */
const RESERVATION_LEASE_MS = 1_000;

interface Reservation {
  readonly keys: Set<CachedKey>;
  /** When it began and when its lease ends, by `performance.now()`. */
  readonly since: number;
  until: number;
}

/**
 * Holds contended keys for a transaction. Commands and other transactions wait for a
 * reserved key, and queries do not. Reservations are not logged, and safety never depends on them:
 * losing one only costs an attempt.
 */
export class KeyReservations {
  private readonly queues: Pick<KeyQueues, "release">;
  private readonly byName = new Map<string, Reservation>();

  constructor(queues: Pick<KeyQueues, "release">) {
    this.queues = queues;
  }

  get isEmpty(): boolean {
    return this.byName.size === 0;
  }

  has(name: string): boolean {
    return this.byName.has(name);
  }

  /** Takes over held keys, and starts or renews the reservation. */
  keep(name: string, keys: Iterable<CachedKey>): void {
    const since = performance.now();
    const reservation = this.byName.get(name) ?? { keys: new Set(), since, until: 0 };
    this.byName.set(name, reservation);
    for (const key of keys) reservation.keys.add(key);
    this.renew(name);
  }

  renew(name: string): void {
    const reservation = this.byName.get(name);
    if (reservation !== undefined) reservation.until = performance.now() + RESERVATION_LEASE_MS;
  }

  /** Those of `keys` that the reservation does not hold. */
  missing(name: string, keys: readonly CachedKey[]): CachedKey[] {
    const reservation = this.byName.get(name);
    return keys.filter((key) => !reservation?.keys.has(key));
  }

  /** Hands over those of `keys` that are reserved. They stay held. */
  take(name: string, keys: readonly CachedKey[]): CachedKey[] {
    const reservation = this.byName.get(name);
    return reservation === undefined ? [] : keys.filter((key) => reservation.keys.delete(key));
  }

  end(name: string): void {
    const reservation = this.byName.get(name);
    this.byName.delete(name);
    if (reservation !== undefined) this.queues.release([...reservation.keys]);
  }

  /** Ends the reservations that have a key for which `isLost` holds. */
  endWith(isLost: (key: CachedKey) => boolean): void {
    for (const [name, { keys }] of this.byName) if ([...keys].some(isLost)) this.end(name);
  }

  expire(now: number): void {
    for (const [name, { until }] of this.byName) if (until <= now) this.end(name);
  }

  /** The keys of the reservations that began before `time`. */
  keysBefore(time: number): CachedKey[] {
    return [...this.byName.values()].flatMap(({ keys, since }) => (since < time ? [...keys] : []));
  }

  /** Forgets all reservations. The key cache resets the keys. */
  clear(): void {
    this.byName.clear();
  }
}
