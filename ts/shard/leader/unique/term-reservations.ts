/** The terms that writes in flight on a shard's leader are about to insert or give up. */
import { type Key, type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import type { TermInsertion, UniqueTerm } from "../../protocol/unique-terms.ts";
import { RecentLosses } from "./recent-losses.ts";

/** The terms that each key of an atomic write gives up. It lists keys that give up none too. */
export type Losses = ReadonlyMap<KeyIdentity, readonly UniqueTerm[]>;

export const NO_LOSSES: Losses = new Map();

/** One write's terms on this shard, from before its probes until it is applied or abandoned. */
export class TermReservation {
  /** Names the write on all shards, and is its priority. */
  readonly writer: string;
  readonly losses: Losses;
  /** The key that inserts each reserved term. */
  readonly keys = new Map<UniqueTerm, KeyIdentity>();
  /** Whether a term may pass between the write's keys, because its home shard checks their order. */
  isOrdered = false;
  private onReleased: Set<() => void> | null = null;
  private readonly forget: (reservation: TermReservation) => void;

  constructor(writer: string, losses: Losses, forget: (reservation: TermReservation) => void) {
    this.writer = writer;
    this.losses = losses;
    this.forget = forget;
  }

  /** Repeating it is harmless. */
  release(): void {
    this.forget(this);
    this.keys.clear();
    for (const callback of this.onReleased ?? []) callback();
    this.onReleased = null;
  }

  /** Resolves after the release, or after `milliseconds`. */
  released(milliseconds: number): Promise<void> {
    return new Promise((resolve) => {
      const end = () => {
        clearTimeout(timer);
        this.onReleased?.delete(end);
        resolve();
      };
      const timer = setTimeout(end, milliseconds).unref();
      this.onReleased ??= new Set();
      this.onReleased.add(end);
    });
  }
}

/** A shard reserves a term once, so a probe's work does not grow with the competing writes. */
export class TermReservations {
  /** Losses are added when reserving and again when releasing, since they apply in between. */
  readonly recentLosses: RecentLosses = new RecentLosses();
  private readonly byTerm = new Map<UniqueTerm, TermReservation>();
  private readonly byWriter = new Map<string, TermReservation>();

  /** Whether no term is reserved. */
  get isEmpty(): boolean {
    return this.byTerm.size === 0;
  }

  /** Reserves the terms that are not reserved yet. The writer's probes report the others. */
  add(writer: string, insertions: readonly TermInsertion[], losses: Losses): TermReservation {
    const reservation = new TermReservation(writer, losses, this.forget);
    this.byWriter.set(writer, reservation);
    this.addLosses(reservation);
    for (const { term, key } of insertions) {
      if (this.byTerm.has(term)) continue;
      this.byTerm.set(term, reservation);
      reservation.keys.set(term, keyIdentity(key));
    }
    return reservation;
  }

  on(term: UniqueTerm): TermReservation | undefined {
    return this.byTerm.get(term);
  }

  /** The terms that a writer takes from a key, or `undefined` if it does not write the key. */
  lossesOf(writer: string, key: Key): readonly UniqueTerm[] | undefined {
    return this.byWriter.get(writer)?.losses.get(keyIdentity(key));
  }

  clear(): void {
    for (const reservation of [...this.byWriter.values(), ...this.byTerm.values()])
      reservation.release();
    this.recentLosses.addAll();
  }

  private addLosses({ losses }: TermReservation): void {
    for (const terms of losses.values()) this.recentLosses.add(terms);
  }

  private readonly forget = (reservation: TermReservation): void => {
    this.addLosses(reservation);
    for (const term of reservation.keys.keys()) this.byTerm.delete(term);
    if (this.byWriter.get(reservation.writer) === reservation)
      this.byWriter.delete(reservation.writer);
  };
}
