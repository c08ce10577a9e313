/** The transfers that one application process makes in a round. */
import { sharedNow, type Window } from "../headline/closed-loop.ts";
import { createHistogram, type Histogram, record } from "../headline/histogram.ts";
import { ACCOUNT_NAMES, ACCOUNTS, type Bank, type Method, type Transfer } from "./bank.ts";

const HOT_ACCOUNTS = 10;
const AMOUNT_MAX = 10;
const ACCOUNT_NUMBERS = new Map(ACCOUNT_NAMES.map((name, number) => [name, number]));

/** How the two accounts of a transfer are chosen, uniformly at random. */
export type Pairs = "any" | "hot" | "one shard" | "two shards";

export interface TransferLoad {
  readonly method: Method;
  readonly pairs: Pairs;
  readonly callers: number;
  readonly window: Window;
}

export interface TransferSample {
  /** Each caller's transfers that committed in the window. */
  readonly counts: readonly number[];
  /** Transfers that the contender gave up. */
  readonly abandoned: number;
  /** Of all calls that ended after the window began, including their retries. */
  readonly latencies: Histogram;
  readonly worstMs: number;
}

function drawOne<T>(items: readonly T[]): T {
  return items[Math.floor(Math.random() * items.length)] as T;
}

function drawTwo<T>(items: readonly T[]): [T, T] {
  const first = Math.floor(Math.random() * items.length);
  const second = (first + 1 + Math.floor(Math.random() * (items.length - 1))) % items.length;
  return [items[first] as T, items[second] as T];
}

/** Runs callers against a bank, and records the net effect of their acknowledged transfers. */
export class Tellers {
  readonly bank: Bank;
  /** The net change to each account. */
  readonly ledger = new Float64Array(ACCOUNTS);
  private shards: readonly (readonly string[])[] | undefined;

  constructor(bank: Bank) {
    this.bank = bank;
  }

  /** Rejects if a transfer fails with an unknown outcome. */
  async run({ method, pairs, callers, window }: TransferLoad): Promise<TransferSample> {
    const draw = await this.drawOf(pairs);
    const latencies = createHistogram();
    let [abandoned, worstMs] = [0, 0];
    const call = async (transfer: Transfer) => {
      let count = 0;
      for (let before = sharedNow(); before < window.to;) {
        const [from, to] = draw();
        const amount = 1 + Math.floor(Math.random() * AMOUNT_MAX);
        const isDone = await transfer(from, to, amount);
        const after = sharedNow();
        if (isDone) this.book(to, amount);
        if (isDone && method !== "deposit") this.book(from, -amount);
        if (after >= window.from) {
          record(latencies, after - before);
          worstMs = Math.max(worstMs, after - before);
          if (!isDone) abandoned++;
          else if (after < window.to) count++;
        }
        before = after;
      }
      return count;
    };
    const counts = await Promise.all(
      Array.from({ length: callers }, async (_, at) => call(await this.bank.teller(method, at))),
    );
    return { counts, abandoned, latencies, worstMs };
  }

  private book(account: string, amount: number): void {
    const number = ACCOUNT_NUMBERS.get(account) ?? 0;
    this.ledger[number] = (this.ledger[number] ?? 0) + amount;
  }

  private async drawOf(pairs: Pairs): Promise<() => [string, string]> {
    if (pairs === "any" || pairs === "hot") {
      const names = pairs === "any" ? ACCOUNT_NAMES : ACCOUNT_NAMES.slice(0, HOT_ACCOUNTS);
      return () => drawTwo(names);
    }
    this.shards ??= await this.bank.accountsByShard?.();
    const { shards } = this;
    if (shards === undefined) throw new Error("this contender has no shards");
    if (pairs === "one shard") return () => drawTwo(drawOne(shards));
    return () => {
      const [first, second] = drawTwo(shards);
      return [drawOne(first), drawOne(second)];
    };
  }
}
