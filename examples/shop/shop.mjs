// A shop on the plain store. Each function is one transaction, so a crash never leaves half of it.
//
//   ["users", user]                   { email }
//   ["balances", user]                number
//   ["articles", article]             { price, stock }
//   ["orders", id]                    Order
//   ["order-counts", user]            number
//   ["sold", article]                 number
//   ["receipts", id]                  text, written by the worker
import { RaftKVError } from "raft-kv";

/**
 * @typedef {import("raft-kv").Store} Store
 * @typedef {import("raft-kv/parts").Queue<{ order: string, user: string }>} Receipts
 * @typedef {{ price: number, stock: number }} Article
 * @typedef {{ user: string, number: number, article: string, price: number }} Order
 */

/** Pass these to `openStore`. An index holds only the values that have all its fields. */
export const indexes = { email: { fields: ["email"], unique: true }, orders: ["user", "number"] };

const WELCOME_CREDIT = 100;

/**
 * Creates a user, unless the name or the e-mail address is taken.
 * @param {Store} store @param {string} user @param {string} email
 */
export async function signUp(store, user, email) {
  try {
    const { ok } = await store
      .atomic()
      .check(["users", user], undefined)
      .set(["users", user], { email })
      .increment(["balances", user], WELCOME_CREDIT)
      .commit();
    return ok ? "welcome" : "name taken";
  } catch (error) {
    if (error instanceof RaftKVError && error.code === "UNIQUE_VIOLATION") return "address taken";
    throw error;
  }
}

/**
 * Moves money between users. Returns false if the sender has too little.
 * @param {Store} store @param {string} from @param {string} to @param {number} amount
 */
export async function transfer(store, from, to, amount) {
  if (!(amount > 0)) throw new RangeError("the amount must be positive");
  const { ok } = await store
    .atomic()
    .increment(["balances", from], -amount, { min: 0 })
    .increment(["balances", to], amount)
    .commit();
  return ok;
}

/**
 * Sells one article and adds the job for its receipt. The caller chooses the order's `id`, so it can
 * safely repeat the call.
 * @param {Store} store @param {Receipts} receipts
 * @param {string} id @param {string} user @param {string} article
 */
export function placeOrder(store, receipts, id, user, article) {
  return store.transaction(async (tx) => {
    if ((await tx.get(["orders", id])) !== undefined) return "placed";
    const item = /** @type {Article | undefined} */ (await tx.get(["articles", article]));
    if (item === undefined || item.stock === 0) return "sold out";
    const balance = Number((await tx.get(["balances", user])) ?? 0);
    if (balance < item.price) return "insufficient funds";

    await tx.set(["articles", article], { ...item, stock: item.stock - 1 });
    await tx.set(["balances", user], balance - item.price);
    const number = await tx.increment(["order-counts", user]);
    await tx.set(["orders", id], { user, number, article, price: item.price });
    await tx.enqueue(receipts, { order: id, user });
    tx.defer.increment(["sold", article]);
    return "placed";
  });
}

/**
 * Yields how many of each article are sold, and then the new number after sales in any process.
 * @param {Store} store
 */
export async function* sales(store) {
  for await (const { key, after } of store.watch({ prefix: ["sold"], present: true })) {
    yield { article: /** @type {string[]} */ (key)[1], sold: Number(after ?? 0) };
  }
}

/**
 * Returns a page of a user's orders, newest first, and a cursor if there may be more.
 * @param {Store} store @param {string} user @param {{ limit: number, cursor?: string | undefined }} page
 */
export async function ordersOf(store, user, page) {
  const { entries, cursor } = await store
    .index("orders")
    .list({ prefix: [user], reverse: true, ...page });
  return { orders: entries.map(({ value }) => /** @type {Order} */ (value)), cursor };
}
