/**
 * Of the calls in this process that miss one entry, one at a time has the turn to get it; the others wait
 * here, and send nothing.
 */

/** What a call has that acts for the others. Only the first use of either function counts. */
export interface Turn {
  /** There is no entry yet: the call that has waited longest goes on, and the others wait for that one. */
  pass(): void;
  /** All that wait look for themselves. */
  end(): void;
}

type Line = Set<(turn: Turn | undefined) => void>;

/** See the head of this file. */
export class Turns {
  /** Who waits, by the keys of which a call has the turn. */
  private readonly lines = new Map<string, Line>();

  /** Gives the turn, unless another call has it. */
  take(key: string): Turn | undefined {
    if (this.lines.has(key)) return undefined;
    const line: Line = new Set();
    this.lines.set(key, line);
    return this.turnOf(key, line);
  }

  /** Resolves once another look is worth it: with the turn, if that was passed on. */
  wait(key: string): Promise<Turn | undefined> {
    return new Promise((resolve) => this.lines.get(key)?.add(resolve) ?? resolve(undefined));
  }

  private turnOf(key: string, line: Line): Turn {
    let isOver = false;
    const end = () => {
      if (isOver) return;
      isOver = true;
      this.lines.delete(key);
      for (const wake of line) wake(undefined);
    };
    const pass = () => {
      const [next] = line;
      if (isOver || next === undefined) return end();
      isOver = true;
      line.delete(next);
      next(this.turnOf(key, line));
    };
    return { pass, end };
  }
}
