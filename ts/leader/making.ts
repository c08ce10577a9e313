/**
 * Has a node make few large Maps for queries in one turn of the event loop. Where the heap has no room for all that are
 * asked for, each query would make one, and hold the event loop for that. So further keys stand in line, and all who ask for
 * one of them are answered together.
 */
import { MADE_PIECES_MAX } from "../limits.ts";
import type { KeyIdentity } from "../shard/entry.ts";

/** A key that stands in line. */
interface Turn {
  readonly pieces: number;
  begin(): void;
}

/** What those wait for who ask for keys of one shard. */
export type Turns = Map<KeyIdentity, Promise<undefined>>;

/** See the head of this file. */
export class Making {
  private readonly line: Turn[] = [];
  /** Of the values of this turn. */
  private pieces = 0;

  /** May a value of so many pieces be made now? If not, its key is among `turns` until it may. */
  admits(pieces: number, identity: KeyIdentity, turns: Turns): boolean {
    if (pieces === 0) return true;
    if (this.pieces < MADE_PIECES_MAX) {
      this.count(pieces);
      return true;
    }
    const turn = new Promise<void>((begin) => this.line.push({ pieces, begin }));
    turns.set(
      identity,
      turn.then(() => void turns.delete(identity)),
    );
    return false;
  }

  private count(pieces: number): void {
    if (this.pieces === 0) setImmediate(() => this.goOn());
    this.pieces += pieces;
  }

  private goOn(): void {
    this.pieces = 0;
    while (this.pieces < MADE_PIECES_MAX && this.line.length > 0) {
      const { pieces, begin } = this.line.shift() as Turn;
      this.count(pieces);
      begin();
    }
  }
}
