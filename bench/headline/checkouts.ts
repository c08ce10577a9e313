/** The checkout: one transaction with an ID that takes stock, stores an order and adds a job. */
import { setTimeout as sleep } from "node:timers/promises";
import { runOperations, type Sample, type Window } from "./closed-loop.ts";
import { newValue } from "./data.ts";
import { checkReceipts, isAudited, type Receipts } from "./quotas.ts";
import type { CheckoutLoad } from "./scenarios.ts";

/** High enough that no checkout is refused. */
export const OPENING_STOCK = 1_000_000_000;
const DRAIN_TIMEOUT_MS = 60_000;
const DRAIN_POLL_MS = 50;

/** Only the queue of `receipts` has workers. */
export type QueueName = "receipts" | "backlog";

export interface Order {
  readonly id: string;
  readonly article: string;
  readonly text: string;
  readonly queue: QueueName;
}

/** A contender's side of the workload. */
export interface Shop {
  restock(article: string): Promise<unknown>;
  /** Resolves with the stock that is left. A repeated order gets its first result. */
  checkout(order: Order, form: CheckoutLoad["form"]): Promise<number>;
  stockOf(article: string): Promise<number | undefined>;
  textOf(orderId: string): Promise<unknown>;
  /** The number of jobs that wait in a queue without workers. */
  jobsIn(queue: QueueName): Promise<number>;
  /** Starts a worker that runs until the process exits. */
  work(queue: QueueName, handler: (orderId: string) => void): Promise<void>;
}

/** What one process's checkouts returned, and what its worker did. */
export interface Ledger {
  /** The units sold after each checkout, by audited article. */
  readonly receipts: Receipts;
  /** The number of jobs added to each queue. */
  readonly added: Record<QueueName, number>;
  /** The orders of audited articles since the last audit, with their results. */
  readonly orders: { order: Order; form: CheckoutLoad["form"]; left: number }[];
  /** The audited orders whose jobs ran since the last audit. */
  readonly processed: string[];
}

/** The callers and the worker of one process. */
export class Customers {
  private readonly ledger: Ledger = {
    receipts: new Map(),
    added: { receipts: 0, backlog: 0 },
    orders: [],
    processed: [],
  };
  private serial = 0;
  private isWorking = false;
  private jobs = 0;
  readonly shop: Shop;

  constructor(shop: Shop) {
    this.shop = shop;
  }

  /** Runs checkouts whose jobs have no workers. */
  run({ form, callers }: CheckoutLoad, nextArticle: () => string, window: Window): Promise<Sample> {
    return runOperations(
      (article) => this.buy(article, form, "backlog"),
      nextArticle,
      callers,
      window,
    );
  }

  /** Starts this process's worker for the receipts, unless it runs already. */
  async work(): Promise<void> {
    if (this.isWorking) return;
    this.isWorking = true;
    await this.shop.work("receipts", (orderId) => this.process(orderId));
  }

  /** The jobs that this process added for the workers, less those that its worker ran. */
  jobsOwed(): number {
    return this.ledger.added.receipts - this.jobs;
  }

  /** Returns the ledger, and forgets the orders and jobs in it. */
  takeLedger(): Ledger {
    const { orders, processed } = this.ledger;
    return { ...this.ledger, orders: orders.splice(0), processed: processed.splice(0) };
  }

  async buy(article: string, form: CheckoutLoad["form"], queue: QueueName): Promise<void> {
    const id = `${process.pid}-${this.serial++}-${article}`;
    const order = { id, article, text: newValue(article), queue };

    const left = await this.shop.checkout(order, form);
    if (!(left >= 0 && left < OPENING_STOCK)) throw new Error(`${order.id} returned ${left}`);
    const { added, orders, receipts } = this.ledger;
    added[order.queue]++;
    if (!isAudited(order.article)) return;
    orders.push({ order, form, left });
    receipts.getOrInsertComputed(order.article, () => []).push(OPENING_STOCK - left);
  }

  private process(orderId: string): void {
    this.jobs++;

    // An order's ID ends with its article.
    if (isAudited(orderId)) this.ledger.processed.push(orderId);
  }
}

/** Resolves once `difference` returns 0. Jobs enter their queue and run after the checkout. */
export async function waitForJobs(
  what: string,
  difference: () => Promise<number>,
  timeoutMs = DRAIN_TIMEOUT_MS,
): Promise<void> {
  const deadline = performance.now() + timeoutMs;
  for (let missing = await difference(); missing !== 0; missing = await difference()) {
    if (performance.now() > deadline) throw new Error(`${what} is off by ${-missing}`);
    await sleep(DRAIN_POLL_MS);
  }
}

/**
 * Throws unless each audited checkout took its stock once, stored its order, had its job run, and
 * returns the same result when it is repeated. The queue without workers must hold all its jobs.
 */
export async function auditCheckouts(
  shop: Shop,
  ledgers: readonly Ledger[],
  timeoutMs = DRAIN_TIMEOUT_MS,
): Promise<void> {
  const processed = new Set(ledgers.flatMap((ledger) => ledger.processed));
  const checks = ledgers
    .flatMap((ledger) => ledger.orders)
    .map(async ({ order, form, left }) => {
      if ((await shop.textOf(order.id)) !== order.text)
        throw new Error(`${order.id} is not stored`);
      if (order.queue === "receipts" && !processed.has(order.id)) {
        throw new Error(`the job of ${order.id} did not run`);
      }
      const repeated = await shop.checkout(order, form);
      if (repeated !== left) throw new Error(`${order.id} returned ${left}, and then ${repeated}`);
    });
  await Promise.all(checks);
  const read = async (article: string) => ({
    used: OPENING_STOCK - ((await shop.stockOf(article)) ?? 0),
    note: "",
  });
  await checkReceipts(
    { read },
    ledgers.map((ledger) => ledger.receipts),
  );
  const backlog = ledgers.reduce((sum, ledger) => sum + ledger.added.backlog, 0);
  const missing = async () => backlog - (await shop.jobsIn("backlog"));
  await waitForJobs("the number of waiting jobs", missing, timeoutMs);
}
