/** The accounts of the transaction benchmark, and what a contender must do with them. */

export const ACCOUNTS = 10_000;
/** High enough that no transfer is refused, although every contender checks the balance. */
export const OPENING_BALANCE = 1_000_000_000;

export const ACCOUNT_NAMES: readonly string[] = Array.from(
  { length: ACCOUNTS },
  (_, number) => `account-${String(number).padStart(4, "0")}`,
);

/** `deposit` is a single-key command that credits the second account only. */
export type Method = "atomic" | "transaction" | "deposit";

/** Resolves to `false` if the contender gave up and changed nothing. */
export type Transfer = (from: string, to: string, amount: number) => Promise<boolean>;

export interface Bank {
  /** Creates all accounts with the opening balance. */
  fill(): Promise<void>;
  /** The balances in the order of `ACCOUNT_NAMES`. */
  balances(): Promise<number[]>;
  /** The transfer function of one caller. Redis and etcd have only one method. */
  teller(method: Method, caller: number): Promise<Transfer>;
  /** The account names of each shard. */
  accountsByShard?(): Promise<string[][]>;
}

export function insufficientFunds(account: string): Error {
  return new Error(`${account} has insufficient funds, so an earlier transfer went wrong`);
}

/** Splits the account names into batches. */
export function accountBatches(size: number): string[][] {
  return Array.from({ length: Math.ceil(ACCOUNTS / size) }, (_, at) =>
    ACCOUNT_NAMES.slice(at * size, (at + 1) * size),
  );
}

/**
 * Throws unless every balance is exactly what the acknowledged transfers add up to. This implies
 * the right total, and also catches a whole transfer that was lost or repeated.
 *
 * @param ledgers - Each process's net change to each account.
 */
export function checkBalances(balances: readonly number[], ledgers: readonly Float64Array[]): void {
  for (const [at, name] of ACCOUNT_NAMES.entries()) {
    const expected = ledgers.reduce((sum, ledger) => sum + (ledger[at] ?? 0), OPENING_BALANCE);
    if (balances[at] !== expected) {
      throw new Error(`${name} holds ${balances[at]}, but its transfers add up to ${expected}`);
    }
  }
}
