/** Two stores that take part in the ledger's transactions: one with puts, and one with TTLs. */
import { openStore, type Store } from "../../../ts/index.ts";
import type { Snapshot } from "../../../ts/node/api/snapshot.ts";
import { storeModule } from "../../../ts/parts/store/module.ts";
import type { LedgerChecker, LedgerEntry, Transfer } from "../invariants/ledger.ts";
import type { Owner } from "../virtual-time.ts";
import type { TaskProcess, TaskRunner } from "./runner.ts";
import type { Program } from "./workers.ts";

export const COUPONS = "coupons";
export const CARTS = "carts";
/** About as long as the time between renewals, so that they race with the expiry. */
const CART_TTL_MS = 150;

/** The stores of one process. */
interface Stores {
  readonly coupons: Store<LedgerEntry[]>;
  readonly carts: Store<number>;
}

/** A transfer's command on one account. */
export type LedgerStep = readonly [keyspace: string, account: string, entry: LedgerEntry];

class Refused extends Error {}

/**
 * A coupon is an account of the ledger that takes one entry. Puts and transactions race for the
 * newest, so the ledger's invariants cover both. A cart expires unless a transaction renews it,
 * and once a call has found it gone, no later one may find it.
 */
export class Coupons {
  private readonly tasks: TaskRunner;
  private readonly ledger: LedgerChecker;
  private readonly opened = new WeakMap<Owner, Stores>();
  /** All coupons so far. Only the last may be free. */
  readonly names: string[] = ["coupon-0"];
  /** The newest cart whose creation was acknowledged. */
  private cart = 0;
  private carts = 0;
  private readonly gone = new Set([0]);

  constructor(tasks: TaskRunner, ledger: LedgerChecker) {
    this.tasks = tasks;
    this.ledger = ledger;
  }

  get newest(): string {
    return this.names.at(-1)!;
  }

  async bind({ kv }: Program): Promise<void> {
    for (const name of [COUPONS, CARTS]) await kv.bindKeyspace(name, storeModule);
  }

  async open({ kv, owner }: TaskProcess): Promise<void> {
    const coupons = await openStore<LedgerEntry[]>({ kv, name: COUPONS, ordered: true });
    this.opened.set(owner, { coupons, carts: await openStore({ kv, name: CARTS }) });
  }

  /** Takes the newest coupon with a put. */
  async put({ owner }: TaskProcess): Promise<void> {
    const coupon = this.newest;
    const transfer = this.ledger.begin(new Map([[coupon, 0]]));
    const { coupons } = this.opened.get(owner)!;
    const isTaken = await coupons.setIfAbsent(coupon, [[transfer.id, 0]]);
    this.settle(transfer, coupon, isTaken ? [] : null);
  }

  /** Runs a transfer that takes its coupon, or is refused, and renews the cart. */
  async redeem(
    site: TaskProcess,
    transfer: Transfer,
    coupon: string,
    steps: readonly LedgerStep[],
    options: { readonly timeout: number; readonly id?: string },
  ): Promise<void> {
    const { kv, owner } = site;
    const { coupons, carts } = this.opened.get(owner)!;
    const [cart, judge] = this.beginCartRead(transfer.id);
    const entries: LedgerEntry[] = [[transfer.id, 0]];
    const atomic = async () => {
      const operation = kv.atomic<unknown[]>();
      carts.atomic(operation).expire(cart, CART_TTL_MS);
      for (const step of steps) operation.command(...step);
      const taking = coupons.atomic(operation).check(coupon, undefined).set(coupon, entries);
      const outcome = await taking.commit(options);
      return outcome.ok ? (outcome.results as unknown[]) : null;
    };
    const callback = () =>
      kv
        .transaction(async (tx) => {
          const results: unknown[] = [await carts.in(tx).expire(cart, CART_TTL_MS)];
          for (const step of steps) results.push(await tx.command(...step));
          if ((await coupons.in(tx).get(coupon)) !== undefined) throw new Refused();
          await coupons.in(tx).set(coupon, entries);
          return results;
        }, options)
        .catch((error: unknown) => (error instanceof Refused ? null : Promise.reject(error)));
    const results = await (this.tasks.chance.chance(0.5) ? atomic() : callback());
    if (results !== null) judge(results[0] === true);
    const before = (at: number) => results?.[at + 1] as LedgerEntry[];
    this.settle(transfer, coupon, results && steps.map(([, account], at) => [account, before(at)]));
  }

  /** Renews the cart with a plain command, or replaces it if it is gone. */
  async keepCart({ owner }: TaskProcess): Promise<void> {
    const { carts } = this.opened.get(owner)!;
    const [cart, judge] = this.beginCartRead("a renewal");
    const exists = await carts.expire(cart, CART_TTL_MS);
    judge(exists);
    if (exists) return;
    const next = ++this.carts;
    // The simulated engine has no puts with a TTL.
    await carts.increment(next, 1, { ttl: CART_TTL_MS });
    this.cart = next;
  }

  /** Call before a snapshot. The returned function reads the cart, and returns its check. */
  beginSnapshot(): (view: Snapshot) => Promise<() => void> {
    const [cart, judge] = this.beginCartRead("a snapshot");
    return async (view) => {
      const found = await view.query(CARTS, cart, "get");
      return () => judge(found !== undefined);
    };
  }

  private beginCartRead(what: string): [cart: number, judge: (exists: boolean) => void] {
    const { cart, gone } = this;
    const wasGone = gone.has(cart);
    const judge = (exists: boolean) => {
      if (exists && wasGone) throw new Error(`${what} found cart ${cart}, which had expired`);
      if (!exists) gone.add(cart);
    };
    return [cart, judge];
  }

  /** Records the entries that preceded a transfer, or with `null` that its coupon was taken. */
  private settle(
    transfer: Transfer,
    coupon: string,
    before: (readonly [account: string, entries: LedgerEntry[]])[] | null,
  ): void {
    if (before === null) transfer.outcome = "not applied";
    else this.ledger.committed(transfer, new Map([...before, [coupon, []]]));
    if (coupon === this.newest) this.names.push(`coupon-${this.names.length}`);
  }
}
