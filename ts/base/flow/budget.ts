/** Limits on counts, bytes and time, and the error for exceeding one. */
import { type BudgetName, type ErrorDetails, RaftKVError } from "../errors.ts";
import { scheduler } from "./scheduler.ts";

/** A limited amount of a resource. The last user may overdraw it, so no item is too large. */
export class Budget {
  protected used = 0;
  private readonly limit: number;

  constructor(limit: number) {
    this.limit = limit;
  }

  get isExhausted(): boolean {
    return this.used >= this.limit;
  }

  spend(amount = 1): void {
    this.used += amount;
  }

  release(): void {
    this.used--;
  }

  reset(): void {
    this.used = 0;
  }
}

/** A budget that refills at the end of each event-loop turn. */
export class TurnBudget extends Budget {
  private readonly onRefill: (() => void) | undefined;

  /** `onRefill` is called after each turn that exhausted the budget. */
  constructor(limit: number, onRefill?: () => void) {
    super(limit);
    this.onRefill = onRefill;
  }

  override spend(amount = 1): void {
    if (this.used === 0 && amount > 0) scheduler.atTurnEnd(this.refill);
    super.spend(amount);
  }

  private readonly refill = (): void => {
    const { isExhausted } = this;
    this.reset();
    if (isExhausted) this.onRefill?.();
  };
}

/** The number of `OVERLOADED` errors raised on this thread, by budget. */
export const overloadCounts: Map<BudgetName, number> = new Map();

/** Creates and counts an `OVERLOADED` error. `advice` states the problem and its remedy. */
export function overloaded(
  budget: BudgetName,
  advice: string,
  details?: ErrorDetails,
): RaftKVError {
  overloadCounts.set(budget, (overloadCounts.get(budget) ?? 0) + 1);
  const message = `budget "${budget}" is exhausted: ${advice}`;
  return new RaftKVError("OVERLOADED", message, { outcome: "not applied", budget, ...details });
}
