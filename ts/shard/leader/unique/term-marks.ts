/** The terms that writes in flight on a shard's leader are about to gain or lose. */
import { type Key, type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import type { Gain, UniqueTerm } from "../../protocol/unique-terms.ts";
import { RecentLosses } from "./recent-losses.ts";

/** The terms that each key of an atomic write gives up. It lists keys that give up none too. */
export type Losses = ReadonlyMap<KeyIdentity, readonly UniqueTerm[]>;

export const NO_LOSSES: Losses = new Map();

/** One write's marks on this shard, from before its probes until it is applied or abandoned. */
export class Marks {
  /** Names the write on all shards, and ranks it. */
  readonly writer: string;
  readonly losses: Losses;
  /** The key that gains each marked term. */
  readonly keys = new Map<UniqueTerm, KeyIdentity>();
  /** Whether a term may pass between the write's keys, because its home shard checks their order. */
  isOrdered = false;
  private onReleased: Set<() => void> | null = null;
  private readonly forget: (marks: Marks) => void;

  constructor(writer: string, losses: Losses, forget: (marks: Marks) => void) {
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

/** A term has at most one mark on a shard, so a probe's work does not grow with its rivals. */
export class TermMarks {
  /** Losses are added with their marks and again at the release, since they apply in between. */
  readonly recentLosses: RecentLosses = new RecentLosses();
  private readonly byTerm = new Map<UniqueTerm, Marks>();
  private readonly byWriter = new Map<string, Marks>();

  /** Whether no term is marked. */
  get isEmpty(): boolean {
    return this.byTerm.size === 0;
  }

  /** Marks the gains whose terms have no mark yet. The writer's probes report the others. */
  add(writer: string, gains: readonly Gain[], losses: Losses): Marks {
    const marks = new Marks(writer, losses, this.forget);
    this.byWriter.set(writer, marks);
    this.addLosses(marks);
    for (const { term, key } of gains) {
      if (this.byTerm.has(term)) continue;
      this.byTerm.set(term, marks);
      marks.keys.set(term, keyIdentity(key));
    }
    return marks;
  }

  on(term: UniqueTerm): Marks | undefined {
    return this.byTerm.get(term);
  }

  /** The terms that a writer takes from a key, or `undefined` if it does not write the key. */
  lossesOf(writer: string, key: Key): readonly UniqueTerm[] | undefined {
    return this.byWriter.get(writer)?.losses.get(keyIdentity(key));
  }

  clear(): void {
    for (const marks of [...this.byWriter.values(), ...this.byTerm.values()]) marks.release();
    this.recentLosses.addAll();
  }

  private addLosses({ losses }: Marks): void {
    for (const terms of losses.values()) this.recentLosses.add(terms);
  }

  private readonly forget = (marks: Marks): void => {
    this.addLosses(marks);
    for (const term of marks.keys.keys()) this.byTerm.delete(term);
    if (this.byWriter.get(marks.writer) === marks) this.byWriter.delete(marks.writer);
  };
}
