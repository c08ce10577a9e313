/**
 * Of the calls in this process that miss one entry, one at a time has the turn to get it; the others wait
 * here, and send nothing.
 */

/** What a call has that acts for the others. Only the first use of either function counts. */
export interface Turn {
  /** There is no entry yet: the call that has waited longest goes on, and the others wait for that one. */
  pass(): void;
  /** All that wait look for themselves, or take what was computed. */
  end(computed?: Computed): void;
}

/** What a turn came to. */
export interface Computed {
  readonly value: unknown;
}

type Line = Set<(outcome: Turn | Computed | undefined) => void>;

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

  /**
   * Resolves once another look is worth it: with the turn, if that was passed on. Who `hasWaited` for an earlier turn
   * was there before this one began, and gets a copy of what it comes to, whether that can be kept or not.
   */
  wait(key: string, hasWaited: boolean): Promise<Turn | Computed | undefined> {
    return new Promise((resolve) => {
      const wake = (outcome: Turn | Computed | undefined) => {
        if (outcome === undefined || "pass" in outcome) resolve(outcome);
        else resolve(hasWaited ? copyOf(outcome) : undefined);
      };
      this.lines.get(key)?.add(wake) ?? resolve(undefined);
    });
  }

  private turnOf(key: string, line: Line): Turn {
    let isOver = false;
    const end = (computed?: Computed) => {
      if (isOver) return;
      isOver = true;
      this.lines.delete(key);
      for (const wake of line) wake(computed);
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

function copyOf(computed: Computed): Computed | undefined {
  try {
    return structuredClone(computed);
  } catch {
    // Its own turn tells the caller what is wrong.
    return undefined;
  }
}
